/**
 * Unpacks compressed files and archives. The tools only ever write to a pipe, and this module creates the files.
 * So no name, link or permission in an archive can take effect outside the folder that the caller names.
 */
import { closeSync, ftruncateSync, openSync, realpathSync, statfsSync, writeSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { mebibyte } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import type { ArchiveFormat, Compression } from '../lib/file-kinds.js';
import { onExit } from '../lib/on-exit.js';
import { formatBytes } from '../lib/units.js';
import type { Progress } from '../lib/progress.js';
import { refuse } from './refusal.js';
import { runTool, streamTool, type ToolCall } from './tools.js';

/** A file, and what messages call it. `path` is absolute. */
export interface NamedFile {
  readonly path: string;
  readonly label: string;
}

interface Member {
  readonly name: string;
  /** Selects it on the tool's command line. */
  readonly selector: string;
  readonly bytes: number;
}

const blockBytes = 64 * 1024;
const zeros = Buffer.alloc(blockBytes);
const spaceCheckBytes = 16 * mebibyte;

/** Both limit the decoder's memory to 2 GiB. */
const decoderOptions: Partial<Record<Compression, readonly string[]>> = {
  xz: ['--memlimit-decompress=2GiB'],
  zstd: ['--long=31'],
};

/** Writes the content into `folder`. Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function decompress(
  file: NamedFile,
  format: Compression,
  folder: string,
  progress: Progress,
): Promise<NamedFile> {
  const path = join(folder, 'content');
  // zstd skips a symbolic link, and with --force all of them would pass damaged input through.
  const args = ['--decompress', '--stdout', ...(decoderOptions[format] ?? []), realpathSync(file.path)];
  await save({ program: format, args }, { path, label: file.label }, null, progress);
  return { path, label: file.label };
}

/**
 * Writes the regular files of an archive into `folder`, under their base names.
 * Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED.
 */
export async function extract(
  archive: NamedFile,
  format: ArchiveFormat,
  folder: string,
  progress: Progress,
): Promise<NamedFile[]> {
  const members = await listMembers(archive, format, progress);
  const files: NamedFile[] = [];
  for (const { name, selector, bytes } of members) {
    const file = { path: join(folder, basename(name)), label: `${basename(name)} in ${archive.label}` };
    const args =
      format === 'tar'
        ? [
            '--extract',
            '--to-stdout',
            '--occurrence',
            '--no-wildcards',
            '--file',
            archive.path,
            '--',
            selector,
          ]
        : ['-p', '-P', '', zipPattern(archive.path), selector];
    const saved = await save(archiveTool(format, args), file, bytes, progress);
    if (saved !== bytes) refuse(`${file.label} is damaged: it has ${saved} of ${bytes} bytes`);
    files.push(file);
  }
  return files;
}

function archiveTool(format: ArchiveFormat, args: readonly string[]): Omit<ToolCall, 'status'> {
  return { program: format === 'tar' ? 'tar' : 'unzip', args, memoryBytes: bounds.tarMemoryBytes };
}

async function listMembers(archive: NamedFile, format: ArchiveFormat, progress: Progress): Promise<Member[]> {
  const args =
    format === 'tar'
      ? ['--list', '--verbose', '--numeric-owner', '--file', archive.path]
      : ['-Z', '-T', zipPattern(archive.path)];
  const { code, complaint, output } = await runTool(
    { ...archiveTool(format, args), status: () => `reading ${archive.label}` },
    progress,
  );
  if (code !== 0) refuse(`${archive.label} is damaged or incomplete: ${complaint}`);
  const members = output
    .split('\n')
    .flatMap((line) => (format === 'tar' ? tarMember(line) : zipMember(line)))
    // macOS adds a resource fork for each file.
    .filter(({ name }) => !basename(name).startsWith('._'));
  if (members.length > bounds.importMembersMax)
    refuse(
      `${archive.label} holds more than ${bounds.importMembersMax} files, so it is not a packed disk image`,
    );
  if (members.reduce((sum, { bytes }) => sum + bytes, 0) > bounds.importDiskMaxBytes)
    refuse(`${archive.label} unpacks to more than the largest disk`);
  const seen = new Set<string>();
  for (const { name } of members) {
    if (name.split(/[/\\]/).includes('..')) refuse(`${archive.label} holds a path that leaves it: ${name}`);
    if (seen.has(basename(name))) refuse(`${archive.label} holds two files named ${basename(name)}`);
    seen.add(basename(name));
  }
  return members;
}

/** tar escapes names in its listing, and takes them back in that form. */
function tarMember(line: string): Member[] {
  const [, bytes, name] = /^-\S{9} \S+ +(\d+) \S+ \S+ +(.+)$/.exec(line) ?? [];
  return name === undefined ? [] : [{ name, selector: name, bytes: Number(bytes) }];
}

/** unzip takes patterns, and may list a name in another character set than it matches. */
function zipMember(line: string): Member[] {
  const [, bytes, name] = /^[-?]\S{6,9} +\S+ +\S+ +(\d+) \S\S \S+ \d{8}\.\d{6} (.*[^/])$/.exec(line) ?? [];
  if (name === undefined) return [];
  const selector = name.replaceAll(/^-|[[\]*\\]/g, '?').replaceAll(/[^\x20-\x7e]+/g, '*');
  return [{ name, selector, bytes: Number(bytes) }];
}

/** The archive's own path is a pattern too. */
function zipPattern(path: string): string {
  return path.replaceAll(/[[*?]/g, '[$&]');
}

/** Stores a tool's output as a sparse file, and returns its size. `listedBytes`: its size by the archive's index, if any. */
async function save(
  call: Omit<ToolCall, 'status'>,
  target: NamedFile,
  listedBytes: number | null,
  progress: Progress,
): Promise<number> {
  let [size, unchecked] = [0, spaceCheckBytes];
  const status = (): string => `unpacking ${target.label}: ${formatBytes(size)}`;
  const file = writing(target, () => openSync(target.path, 'wx', 0o600));
  const consume = (chunk: Buffer): void => {
    if (size > bounds.importDiskMaxBytes) refuse(`${target.label} is larger than the largest disk`);
    if (listedBytes !== null && size + chunk.length > listedBytes)
      refuse(`${target.label} is damaged: it has more than the ${listedBytes} bytes that are listed`);
    for (let at = 0; at < chunk.length; at += blockBytes) {
      const block = chunk.subarray(at, at + blockBytes);
      if (block.equals(zeros.subarray(0, block.length))) continue;
      if (unchecked >= spaceCheckBytes) {
        requireSpace(target);
        unchecked = 0;
      }
      unchecked += block.length;
      writing(target, () => writeAll(file, block, size + at));
    }
    size += chunk.length;
  };
  using _ = onExit(() => closeSync(file));
  const { code, complaint } = await streamTool({ ...call, status }, progress, consume);
  if (code !== 0) refuse(`${target.label} is damaged or incomplete: ${complaint}`);
  writing(target, () => ftruncateSync(file, size));
  return size;
}

function writeAll(file: number, block: Buffer, position: number): void {
  for (let done = 0; done < block.length;)
    done += writeSync(file, block, done, block.length - done, position + done);
}

/** Running replicas may keep their logs on the same file system, so it must never fill up. */
function requireSpace({ path, label }: NamedFile): void {
  const { bavail, bsize } = statfsSync(path);
  if (bavail * bsize >= bounds.importReserveBytes) return;
  throw new FalconError(
    'DISK_FAILED',
    `no room to unpack ${label}: less than ${bounds.importReserveBytes / mebibyte} MiB are free in ${dirname(path)}`,
  );
}

function writing<T>({ label }: NamedFile, action: () => T): T {
  try {
    return action();
  } catch (error) {
    throw new FalconError('DISK_FAILED', `unpacking ${label}: ${messageOf(error)}`, { cause: error });
  }
}
