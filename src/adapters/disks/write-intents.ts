/** Creates and reads the write-intent files of disks. native/vm/rings/intent_layout.h defines them; QEMU and the data plane write them. */
import { readFileSync, statSync } from 'node:fs';

import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { replaceFile, writeForced } from '../../lib/forced-file.js';
import type { ExtentRun } from '../../wire/disk-history.js';

const slots = 8192;
const slotBytes = 8;
const fileBytes = slots * slotBytes;

export function intentsOf({ beside }: Pick<DiskPlace, 'beside'>): string {
  return `${beside}.intents`;
}

/**
 * The disk must have no writer. Its times may be those of an earlier boot of the host. Errors: those of the
 * file system.
 */
export function resetIntents(path: string): void {
  const empty = new Uint8Array(fileBytes);
  if (statSync(path, { throwIfNoEntry: false })?.size === fileBytes) writeForced(path, empty, 'r+');
  else replaceFile(path, empty);
}

/** The extents, numbered through all disks, in which a write may have begun at or after `atMs`; null: a file is void or unreadable. */
export function intendedSince(
  paths: readonly string[],
  sizesMiB: readonly number[],
  atMs: number,
): ExtentRun[] | null {
  const runs: ExtentRun[] = [];
  const since = BigInt(Math.floor(atMs));
  let first = 0;
  for (const [disk, size] of sizesMiB.entries()) {
    const times = readSlots(paths[disk]!);
    if (times === null) return null;
    const extents = regionBytes(size * mebibyte) / mebibyte;
    for (let at = 0; at < size; at += extents) {
      const until = times.readBigUInt64LE((at / extents) * slotBytes);
      if (until > 0n && until >= since) runs.push([first + at, Math.min(extents, size - at)]);
    }
    first += size;
  }
  return runs;
}

function regionBytes(diskBytes: number): number {
  let bytes = mebibyte;
  while (diskBytes > slots * bytes) bytes *= 2;
  return bytes;
}

function readSlots(path: string): Buffer | null {
  try {
    const bytes = readFileSync(path);
    return bytes.length === fileBytes ? bytes : null;
  } catch {
    return null;
  }
}
