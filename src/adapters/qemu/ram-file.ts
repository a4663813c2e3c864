/**
 * The file that holds a guest's memory, for QEMU and falcond to map. Each guest has a new one under a new
 * name, so that a stale mapping never shows the new guest. This process holds it by a descriptor. If its file
 * system is full, or the file was removed, the name is a link to that descriptor.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  close,
  closeSync,
  fstatSync,
  ftruncateSync,
  mkdirSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs';
import { type FileHandle, open, rm, stat, statfs, truncate } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';

import { bounds } from '../../lib/bounds.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { whyNotPrivate } from '../../lib/private.js';
import { loadNative } from '../addon/native.js';

export interface RamFileOptions {
  /** On a memory file system. */
  readonly directory: string;
  /** No other guest of the directory has it. */
  readonly name: string;
  readonly bytes: number;
}

const copyBytes = 64 * 1024;
/** Well within the time that a source waits for its offer to be accepted. */
const copySeconds = 10;
const suffix = /^-[0-9a-f]{16}\.ram$/;
/** The descriptors, by their paths. */
const held = new Map<string, number>();

export function ramDescriptor(path: string): number {
  const fd = held.get(path);
  if (fd === undefined) throw new FalconError('QEMU_FAILED', `${path} is not the memory of a guest`);
  return fd;
}

function reach(path: string): string {
  return held.has(path) ? `/proc/self/fd/${ramDescriptor(path)}` : path;
}

function isRamName(entry: string, name: string): boolean {
  return entry.startsWith(name) && suffix.test(entry.slice(name.length));
}

/** Takes the descriptor of an orphan's memory, whose file was called `entry`. Returns its path; null: it is not such a file. */
export function adoptRamFile(
  { directory, name, bytes }: RamFileOptions,
  entry: string,
  fd: number,
): string | null {
  if (!isRamName(entry, name) || fstatSync(fd).size !== bytes + bounds.ramTrailerBytes) return null;
  held.set(join(directory, entry), fd);
  return join(directory, entry);
}

/** Closes this process's descriptor of a memory that its QEMU keeps. */
export function forgetRamFile(path: string): void {
  const fd = held.get(path);
  held.delete(path);
  if (fd !== undefined) closeSync(fd);
}

/** For those who open it by name: the data plane, and peers on the fabric `shm`. Errors: those of the file system. */
export function restoreRamName(path: string): void {
  const fd = ramDescriptor(path);
  const [own, named] = [fstatSync(fd), statSync(path, { throwIfNoEntry: false })];
  if (named?.dev === own.dev && named.ino === own.ino) return;
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  requirePrivate(dirname(path));
  rmSync(path, { force: true });
  symlinkSync(`/proc/${process.pid}/fd/${fd}`, path);
}

/** After a cleanup of /dev/shm another user could have made it. */
function requirePrivate(directory: string): void {
  const why = whyNotPrivate(directory);
  if (why !== null) throw new FalconError('NOT_PRIVATE', why);
}

/** Makes a new sparse file of `bytes` and a trailer. Errors: QEMU_FAILED. */
export function makeRamFile({ directory, name, bytes }: RamFileOptions): string {
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const size = bytes + bounds.ramTrailerBytes;
    const path = join(directory, `${name}-${randomBytes(8).toString('hex')}.ram`);
    const file = loadNative().makeMemoryFile(path, size);
    try {
      ftruncateSync(file, size);
      loadNative().exemptFromNumaBalancing(file, size);
      held.set(path, file);
    } finally {
      if (!held.has(path)) closeSync(file);
    }
    return path;
  } catch (error) {
    throw new FalconError('QEMU_FAILED', messageOf(error), { cause: error });
  }
}

/**
 * Allocates the entire file, since a page fault on a full file system would kill QEMU with SIGBUS. Untouched
 * pages still count as holes for SEEK_DATA. It runs in a child process, because it takes 0.3 s per GiB.
 * Errors: QEMU_FAILED.
 */
export async function reserveRamFile(path: string): Promise<void> {
  try {
    await using file = await open(reach(path), 'r+');
    const [{ size }, { blocks }] = await Promise.all([file.stat(), statfs(reach(path))]);
    await (blocks === 0 ? allocateAnonymous(file.fd, size) : allocate(file.fd, size));
  } catch (error) {
    throw new FalconError('QEMU_FAILED', `cannot reserve the guest's memory, ${path}: ${messageOf(error)}`, {
      cause: error,
    });
  }
}

/** Uses the descriptor, so that a file that is removed meanwhile is not recreated. */
function allocate(fd: number, bytes: number, offset = 0): Promise<void> {
  return runOn([fd], 'fallocate', ['--offset', String(offset), '--length', String(bytes), '/proc/self/fd/3']);
}

/** No file system limits a memfd. VMs that start together would otherwise take memory until the OOM killer ends one that runs. */
async function allocateAnonymous(fd: number, bytes: number): Promise<void> {
  const stepBytes = 256 << 20;
  for (let offset = 0; offset < bytes; offset += stepBytes) {
    if (loadNative().spareMemoryBytes() < bytes - offset) throw new Error('the host has too little memory');
    await allocate(fd, Math.min(stepBytes, bytes - offset), offset);
  }
}

/** Keeps a guest's memory beyond its file's removal, for `inheritRam`. null: there is no room for a second one. */
export async function holdRamFile(path: string): Promise<FileHandle | null> {
  const [{ size }, { bavail, bsize }] = await Promise.all([stat(reach(path)), statfs(reach(path))]);
  return bavail * bsize < size ? null : open(reach(path), 'r');
}

/** Copies the first `bytes` of `old`, whole MiB, into an empty file. Zeros stay holes. What it has no time or room for is sent again. */
export async function inheritRam(path: string, old: FileHandle, bytes: number): Promise<void> {
  await using file = await open(reach(path), 'r+');
  const ends = ['if=/proc/self/fd/3', 'of=/proc/self/fd/4'];
  const copy = ['dd', ...ends, `bs=${copyBytes}`, `count=${bytes / copyBytes}`, 'conv=sparse,notrunc'];
  await runOn([old.fd, file.fd], 'timeout', [String(copySeconds), ...copy]).catch(() => undefined);
}

/** The program has `fds` from descriptor 3 on. */
function runOn(fds: readonly number[], program: string, args: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = spawn(program, args, {
      stdio: ['ignore', 'ignore', 'pipe', ...fds],
      env: { ...process.env, LC_ALL: 'C' },
    });
    let stderr = '';
    child.stderr?.setEncoding('utf8').on('data', (text: string) => (stderr = (stderr + text).slice(-1000)));
    child.once('error', reject);
    child.once('close', (code, signal) => {
      if (code === 0) resolve();
      else
        reject(new Error(stderr.trim() === '' ? `${program} ended with ${code ?? signal}` : stderr.trim()));
    });
  });
}

/**
 * Existing mappings stay valid. Memory is always freed off the event loop, since the kernel takes 70 ms per
 * GiB. A file that cannot be removed is left to removeRamFiles.
 */
export async function removeRamFile(path: string): Promise<void> {
  await remove(path).catch(() => undefined);
}

async function remove(path: string): Promise<void> {
  const fd = held.get(path);
  held.delete(path);
  await rm(path, { force: true }).finally(() => (fd === undefined ? null : promisify(close)(fd)));
}

/**
 * Zeroes the file and makes it sparse. The memory must not be accessed meanwhile, since the file is briefly
 * empty.
 */
export async function clearRamFile(path: string): Promise<void> {
  const { size } = await stat(reach(path));
  await truncate(reach(path), 0);
  await truncate(reach(path), size);
}

/** For a guest that waits for its state: empty, or a copy of `old`, and with all its room. Errors: QEMU_FAILED. */
export async function renewRamFile(path: string, old: FileHandle | null, bytes: number): Promise<void> {
  await clearRamFile(path);
  if (old !== null) await inheritRam(path, old, bytes);
  await reserveRamFile(path);
}

/** What earlier guests of that name have left. Errors: QEMU_FAILED. */
export async function removeRamFiles(directory: string, name: string): Promise<void> {
  try {
    for (const entry of list(directory)) {
      if (isRamName(entry, name)) await remove(join(directory, entry));
    }
  } catch (error) {
    throw new FalconError('QEMU_FAILED', messageOf(error), { cause: error });
  }
}

function list(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return [];
    throw error;
  }
}
