/**
 * The checksums of a backup's file. The manifest's SHA-256 of the whole file decides whether it is intact. Those of its parts let it
 * be verified over several runs, and locate damage.
 */
import { createHash } from 'node:crypto';
import { readSync, statSync } from 'node:fs';

import type { Range } from '../../adapters/archive/archive-filter.js';
import { type Advance, overlap } from '../../adapters/archive/qcow2-chain.js';
import type { FileDigest } from '../../api/archive/manifest.js';
import { mebibyte } from '../../lib/disks.js';
import { errnoOf } from '../../lib/errors.js';
import { openFile } from '../../lib/open-file.js';

/** These are part of the stored format. */
const partMinBytes = 64 * 1024;
const partsMax = 1024;
const partDigestChars = 16;

export interface Digests extends FileDigest {
  readonly parts: readonly string[];
}

export interface Contents {
  readonly path: string;
  readonly bytes: number;
  /** These ranges count as zeros. */
  readonly trimmed?: { readonly ranges: readonly Range[] };
}

export function partRanges(bytes: number): Range[] {
  const size = Math.max(Math.ceil(bytes / partsMax / partMinBytes), 1) * partMinBytes;
  return Array.from({ length: Math.ceil(bytes / size) }, (_, index) => ({
    start: index * size,
    length: Math.min(size, bytes - index * size),
  }));
}

export function wholeFile(path: string): Contents {
  return { path, bytes: statSync(path).size };
}

/** Errors: those of the file system. */
export async function digestsOf(file: Contents, advance: Advance): Promise<Digests> {
  const whole = createHash('sha256');
  const parts: string[] = [];
  for (const range of partRanges(file.bytes))
    parts.push(await partDigest(file, range, advance, (chunk) => whole.update(chunk)));
  return { bytes: file.bytes, sha256: whole.digest('hex'), parts };
}

/** Errors: those of the file system. */
export async function partDigest(
  { path, trimmed }: Contents,
  { start, length }: Range,
  advance: Advance,
  onChunk?: (chunk: Buffer) => void,
): Promise<string> {
  const hash = createHash('sha256');
  const buffer = Buffer.allocUnsafe(Math.min(length, mebibyte));
  using file = openFile(path, 'r');
  for (let at = start, count = -1; at < start + length && count !== 0; at += count) {
    count = readSync(file.fd, buffer, 0, Math.min(buffer.length, start + length - at), at);
    const chunk = buffer.subarray(0, count);
    for (const hole of trimmed?.ranges ?? [])
      if (overlap(hole, { start: at, length: count }))
        chunk.fill(0, Math.max(hole.start - at, 0), Math.min(hole.start + hole.length - at, count));
    hash.update(chunk);
    onChunk?.(chunk);
    await advance(count);
  }
  return hash.digest('hex').slice(0, partDigestChars);
}

/** null: the file system could not deliver the data. */
export function unlessUnreadable<T>(reading: Promise<T>): Promise<T | null> {
  return reading.catch((error: unknown) => {
    const isOfSystem = error instanceof Error && 'syscall' in error;
    if (isOfSystem && !['EMFILE', 'ENFILE', 'ENOMEM'].includes(errnoOf(error) ?? '')) return null;
    throw error;
  });
}
