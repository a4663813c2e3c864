/** Recovery from the redo journal of a passive backup's disks. native/pages/disk_journal.h writes it and defines its layout. */
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { dirname } from 'node:path';

import type { DiskPlace } from '../lib/disks.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { crc32c } from '../wire/crc32c.js';

const magic = 0x314a4c46;
const checkedFrom = 8;
const headerBytes = 16;
const wordBytes = 8;
const pageBytes = 4096;

export interface PageWrite {
  readonly offset: number;
  readonly content: Uint8Array;
}

/** The writes of one batch, for each disk that the VM had then. */
export type JournalRecord = readonly (readonly PageWrite[])[];

/** null: no complete record, so the images are not torn. Errors: DISK_FAILED. */
export function readJournal(firstDisk: DiskPlace): JournalRecord | null {
  const path = journalOf(firstDisk);
  return existsSync(path) ? decode(withFile(path, 'r', (file) => readFileSync(file))) : null;
}

/** Idempotent, and durable when it returns. Errors: DISK_FAILED. */
export function replayWrites(disk: DiskPlace, writes: readonly PageWrite[], beforeWrite: () => void): void {
  withFile(disk.path, 'r+', (file) => {
    for (const { offset, content } of writes) {
      beforeWrite();
      if (writeSync(file, content, 0, pageBytes, offset) !== pageBytes)
        throw new FalconError('DISK_FAILED', `short write at byte ${offset}`);
    }
    fsyncSync(file);
  });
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

function journalOf({ beside }: DiskPlace): string {
  return `${beside}.journal`;
}

function decode(bytes: Buffer): JournalRecord | null {
  if (bytes.length < headerBytes || bytes.readUInt32LE(0) !== magic) return null;
  const [disks, pages] = [bytes.readUInt32LE(8), bytes.readUInt32LE(12)];
  const contentsAt = headerBytes + (disks + pages) * wordBytes;
  const end = contentsAt + pages * pageBytes;
  if (end > bytes.length || crc32c(bytes.subarray(checkedFrom, end)) !== bytes.readUInt32LE(4)) return null;
  const word = (index: number): number => Number(bytes.readBigUInt64LE(headerBytes + index * wordBytes));
  const record = Array.from({ length: disks }, (): PageWrite[] => []);
  for (let index = 0; index < pages; index++) {
    let page = word(disks + index);
    let disk = 0;
    while (page >= word(disk)) page -= word(disk++);
    const at = contentsAt + index * pageBytes;
    record[disk]!.push({ offset: page * pageBytes, content: bytes.subarray(at, at + pageBytes) });
  }
  return record;
}

function withFile<T>(path: string, flags: 'r' | 'r+', work: (file: number) => T): T {
  let file: number | null = null;
  try {
    file = openSync(path, flags);
    return work(file);
  } catch (error) {
    throw new FalconError('DISK_FAILED', `${path}: ${messageOf(error)}`, { cause: error });
  } finally {
    if (file !== null) closeSync(file);
  }
}
