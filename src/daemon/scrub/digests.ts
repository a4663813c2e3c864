/** Digests of extents, and the records in which the servers store those that they have agreed on. */
import { hash } from 'node:crypto';

import { commonGeneration } from '../../guest/generations.js';
import { digestBytes, unreadable } from '../../ports/scrub-files.js';
import type { Branch } from '../../wire/disk-history.js';

/** The id of a branch and a generation on it, as little-endian doubles, and the digest. It divides a sector, so none is torn. */
export const recordBytes = 16 + digestBytes;

/** Generation 0 is in no lineage. */
export const voidRecord = new Uint8Array(recordBytes).fill(1, 16);

const unreadableBytes = Buffer.from(unreadable, 'hex');

/** In hexadecimal. */
export function splitDigests(digests: Uint8Array): string[] {
  const text = digests.toHex();
  const length = 2 * digestBytes;
  return Array.from({ length: text.length / length }, (_unused, at) =>
    text.slice(at * length, (at + 1) * length),
  );
}

/** `unreadable` if any page is. */
export function extentDigest(pages: Uint8Array): string {
  if (Buffer.from(pages).includes(unreadableBytes)) return unreadable;
  return hash('sha256', pages).slice(0, 2 * digestBytes);
}

/**
 * The record for a digest that was read after the last generation of `lineage`. `stamp`: the extent's, after that read. The record
 * names the generation `shared`, which all servers have, if it can: it then outlasts a failover. null: the extent is being written.
 */
export function recordOf(
  digest: string,
  stamp: number,
  lineage: readonly Branch[],
  shared: number,
): Uint8Array | null {
  const generation = shared > 0 && stamp <= shared ? shared : (lineage.at(-1)?.[2] ?? 0);
  const branch = lineage.find(([, first, last]) => first <= generation && generation <= last);
  if (branch === undefined || stamp > generation) return null;
  const record = Buffer.alloc(recordBytes);
  record.writeDoubleLE(branch[0], 0);
  record.writeDoubleLE(generation, 8);
  record.write(digest, 16, 'hex');
  return record;
}

/** What an extent with this stamp must still contain; null: the guest may have written it since the record. */
export function recordedDigest(record: Uint8Array, stamp: number, lineage: readonly Branch[]): string | null {
  const bytes = Buffer.from(record);
  const [id, generation] = [bytes.readDoubleLE(0), bytes.readDoubleLE(8)];
  const holds = stamp <= generation && commonGeneration([[id, generation, generation]], lineage) > 0;
  return holds ? bytes.toString('hex', 16) : null;
}
