/** Recovery from the redo journal of a passive backup's disks. native/pages/disk_journal.h writes it and defines its layout. */
import { spawnSync } from 'node:child_process';
import { existsSync, fsyncSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { access, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

import type { DiskPlace } from '../../lib/disks.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { forceFile } from '../../lib/forced-file.js';
import { openFile } from '../../lib/open-file.js';
import { crc32c } from '../../wire/crc32c.js';

/** By magic. Releases up to 0.4.0 wrote a single record without a lap, and the first kind also without ranges. */
const layouts = new Map([
  [0x314a4c46, { hasRanges: false, hasLap: false }],
  [0x324a4c46, { hasRanges: true, hasLap: false }],
  [0x334a4c46, { hasRanges: true, hasLap: true }],
]);
const zerosBytes = 1024 * 1024;
const checkedFrom = 8;
const headerBytes = 16;
const wordBytes = 8;
const pageBytes = 4096;

export type PageWrite = { readonly offset: number } & (
  { readonly content: Uint8Array } | { readonly zeros: number }
);

/** The writes of all batches in their order, for each disk that the VM had then. Those to the UEFI variables may follow. */
export type JournalRecord = readonly (readonly PageWrite[])[];

/** null: no complete record, so the images hold no part of an atomic batch. Errors: DISK_FAILED. */
export function readJournal(firstDisk: DiskPlace): JournalRecord | null {
  const path = journalOf(firstDisk);
  return existsSync(path) ? decode(withFile(path, 'r', (file) => readFileSync(file))) : null;
}

/** Idempotent, and durable when it returns. Errors: DISK_FAILED. */
export function replayWrites(
  disk: Pick<DiskPlace, 'path'>,
  writes: Iterable<PageWrite>,
  beforeWrite: () => void,
): void {
  withFile(disk.path, 'r+', (file) => {
    for (const write of writes) {
      beforeWrite();
      if ('content' in write) writeWhole(file, write.content, write.offset);
      else zero(file, write.offset, write.zeros, beforeWrite);
    }
    fsyncSync(file);
  });
}

function writeWhole(file: number, bytes: Uint8Array, offset: number): void {
  if (writeSync(file, bytes, 0, bytes.length, offset) !== bytes.length)
    throw new FalconError('DISK_FAILED', `short write at byte ${offset}`);
}

/** As a hole, where the file system can. */
function zero(file: number, offset: number, bytes: number, beforeWrite: () => void): void {
  const words = ['--punch-hole', '--offset', String(offset), '--length', String(bytes), '/proc/self/fd/3'];
  if (spawnSync('fallocate', words, { stdio: ['ignore', 'ignore', 'ignore', file] }).status === 0) return;
  const zeros = Buffer.alloc(zerosBytes);
  for (let done = 0; done < bytes; done += zerosBytes) {
    beforeWrite();
    writeWhole(file, zeros.subarray(0, bytes - done), offset + done);
  }
}

/** Durable when it returns. Any of the disks may once have been the first. Errors: DISK_FAILED. */
export function removeJournal(disks: readonly DiskPlace[]): void {
  for (const path of disks.map(journalOf).filter((one) => existsSync(one))) {
    withFile(dirname(path), 'r', (directory) => {
      rmSync(path);
      fsyncSync(directory);
    });
  }
}

/** As `removeJournal`, off the event loop. Errors: those of the file system. */
export async function removeJournalAsync(disks: readonly DiskPlace[]): Promise<void> {
  for (const path of disks.map(journalOf)) {
    try {
      // Unlike a removal, this does not wait for a frozen file system.
      await access(path);
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') continue;
      throw error;
    }
    await rm(path);
    await forceFile(dirname(path), 'r');
  }
}

function journalOf({ beside }: DiskPlace): string {
  return `${beside}.journal`;
}

function decode(bytes: Buffer): JournalRecord | null {
  const first = decodeBatch(bytes);
  if (first === null) return null;
  const batches = [first.writes];
  for (let at = first.bytes; first.lap !== null;) {
    const next = decodeBatch(bytes.subarray(at));
    if (next?.lap !== first.lap) break;
    batches.push(next.writes);
    at += next.bytes;
  }
  return first.writes.map((_, disk) => batches.flatMap((writes) => writes[disk]!));
}

function decodeBatch(bytes: Buffer): { writes: JournalRecord; lap: bigint | null; bytes: number } | null {
  const layout = bytes.length < headerBytes ? undefined : layouts.get(bytes.readUInt32LE(0));
  if (layout === undefined) return null;
  const { hasRanges, hasLap } = layout;
  const [disks, pages] = [bytes.readUInt32LE(8), bytes.readUInt32LE(12)];
  const word = (index: number): number => Number(bytes.readBigUInt64LE(headerBytes + index * wordBytes));
  const rangesAt = disks + pages + Number(hasRanges);
  if (headerBytes + rangesAt * wordBytes > bytes.length) return null;
  const ranges = hasRanges ? word(rangesAt - 1) : 0;
  const lapAt = headerBytes + (rangesAt + 2 * ranges) * wordBytes;
  const contentsAt = hasLap ? Math.ceil((lapAt + wordBytes) / pageBytes) * pageBytes : lapAt;
  const end = contentsAt + pages * pageBytes;
  if (end > bytes.length || crc32c(bytes.subarray(checkedFrom, end)) !== bytes.readUInt32LE(4)) return null;
  const record = Array.from({ length: disks }, (): PageWrite[] => []);
  for (let index = 0; index < ranges; index++) {
    const [first, count] = [word(rangesAt + 2 * index), word(rangesAt + 2 * index + 1)];
    for (let disk = 0, base = 0; disk < disks; base += word(disk++)) {
      const [from, to] = [Math.max(first - base, 0), Math.min(first + count - base, word(disk))];
      if (from < to) record[disk]!.push({ offset: from * pageBytes, zeros: (to - from) * pageBytes });
    }
  }
  for (let index = 0; index < pages; index++) {
    let page = word(disks + index);
    let disk = 0;
    while (page >= word(disk)) page -= word(disk++);
    const at = contentsAt + index * pageBytes;
    record[disk]!.push({ offset: page * pageBytes, content: bytes.subarray(at, at + pageBytes) });
  }
  return { writes: record, lap: hasLap ? bytes.readBigUInt64LE(lapAt) : null, bytes: end };
}

function withFile<T>(path: string, flags: 'r' | 'r+', work: (file: number) => T): T {
  try {
    using file = openFile(path, flags);
    return work(file.fd);
  } catch (error) {
    throw new FalconError('DISK_FAILED', `${path}: ${messageOf(error)}`, { cause: error });
  }
}
