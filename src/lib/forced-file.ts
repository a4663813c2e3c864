/** Small files that are on disk when the call returns, and records that are kept in them. */
import {
  existsSync,
  fsyncSync,
  readFileSync,
  renameSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { open, rename, rm, stat, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';

import { errnoOf, FalconError, messageOf } from './errors.js';
import { openFile } from './open-file.js';

/** `flags`: `wx` for a file that must be new. Errors: those of the file system. */
export function writeForced(path: string, text: string | Uint8Array, flags: 'w' | 'wx' | 'r+'): void {
  using file = openFile(path, flags, 0o600);
  writeFileSync(file.fd, text);
  fsyncSync(file.fd);
}

/**
 * The file is the old one or the new one at any instant, also if several processes write it at once. Errors: those of the file
 * system.
 */
export function replaceFile(path: string, text: string | Uint8Array): void {
  const unfinished = `${path}.new-${process.pid}`;
  try {
    writeForced(unfinished, text, 'w');
    renameSync(unfinished, path);
  } catch (error) {
    if (existsSync(unfinished)) unlinkSync(unfinished);
    throw error;
  }
  syncDirectory(dirname(path));
}

/** As `replaceFile`, off the event loop. A process replaces each file once at a time. */
export async function replaceFileAsync(path: string, text: string | Uint8Array): Promise<void> {
  const unfinished = `${path}.new-${process.pid}`;
  try {
    await writeFile(unfinished, text, { mode: 0o600, flush: true });
    await rename(unfinished, path);
  } catch (error) {
    await rm(unfinished, { force: true });
    throw error;
  }
  await forceFile(dirname(path), 'r');
}

/** The names in it, and their absence, survive a power cut. */
export function syncDirectory(path: string): void {
  using directory = openFile(path, 'r');
  fsyncSync(directory.fd);
}

const sectorBytes = 512;

/**
 * Like `replaceFile`, for a line of text that has to be stored even when the file system is full. The file is padded to
 * one sector, which needs no room to be overwritten, and which a disk writes whole or not at all.
 */
export function replaceSector(path: string, line: string): void {
  const bytes = sectorOf(line);
  try {
    replaceFile(path, bytes);
  } catch (error) {
    const full = errnoOf(error) === 'ENOSPC' || errnoOf(error) === 'EDQUOT';
    const size = statSync(path, { throwIfNoEntry: false })?.size;
    if (!full || bytes.length !== sectorBytes || size !== sectorBytes) throw error;
    writeForced(path, bytes, 'r+');
  }
}

/** As `replaceSector`, off the event loop. It overwrites in place whenever it can, which takes one fsync instead of two. */
export async function replaceSectorAsync(path: string, line: string): Promise<void> {
  const bytes = sectorOf(line);
  const before = await stat(path).catch(() => null);
  if (bytes.length !== sectorBytes || before?.size !== sectorBytes) return replaceFileAsync(path, bytes);
  await writeFile(path, bytes, { flag: 'r+', flush: true });
}

function sectorOf(line: string): Buffer {
  const padding = ' '.repeat(Math.max(0, sectorBytes - 1 - Buffer.byteLength(line)));
  return Buffer.from(`${line}${padding}\n`);
}

/** What others have written to the file is on disk then. `flags`: `r` for a directory. */
export async function forceFile(path: string, flags: 'r' | 'r+' = 'r+'): Promise<void> {
  await using file = await open(path, flags);
  await file.sync();
}

/** null: there is no such file. Errors: CONFIG_UNREADABLE. */
export function readText(path: string): string | null {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') return null;
    throw new FalconError('CONFIG_UNREADABLE', messageOf(error), { cause: error });
  }
}

/** A record in JSON; null: there is no such file. Errors: CONFIG_UNREADABLE, also if it is none by `isRecord`. */
export function readRecord<T>(path: string, isRecord: (value: unknown) => value is T): T | null {
  const text = readText(path);
  if (text === null) return null;
  const value = parsed(text);
  if (!isRecord(value)) throw new FalconError('CONFIG_UNREADABLE', `${path} is damaged`);
  return value;
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
