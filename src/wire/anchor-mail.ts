/**
 * Sent by a primary to its passive backups: at this epoch of the stream, the disks are at the last generation
 * of `lineage`.
 */
import { pack, unpack } from 'msgpackr';

import { areCounts, areTriples, type Branch } from './disk-history.js';
import { mailTags } from './engine-mail.js';

export interface Anchor {
  readonly branch: number;
  readonly epoch: number;
  readonly lineage: readonly Branch[];
}

export function encodeAnchor({ branch, epoch, lineage }: Anchor): Uint8Array {
  return Uint8Array.of(mailTags.anchor, ...pack([[branch, epoch], lineage]));
}

/** null: malformed. */
export function decodeAnchor(bytes: Uint8Array): Anchor | null {
  try {
    const [place, lineage] = unpack(bytes.subarray(1)) as unknown[];
    if (!areCounts(place) || place.length !== 2 || !areTriples(lineage)) return null;
    return { branch: place[0]!, epoch: place[1]!, lineage };
  } catch {
    return null;
  }
}
