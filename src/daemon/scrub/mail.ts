/** The scrub's control messages: a tag byte, and a msgpack map. Each is a few KiB, and may be lost. */
import { pack, unpack } from 'msgpackr';
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { mailTags } from '../../wire/engine-mail.js';
import { stateSchema } from '../../state/scrub-state.js';

const count = z.int().nonnegative();
const bytes = z.instanceof(Uint8Array);
const lineage = z.array(z.tuple([count, count, count]).readonly()).readonly();

const question = z.object({
  /** Of the primary's disks, in MiB. */
  sizes: z.array(count).readonly(),
  /** Extents of one disk, numbered through all disks. */
  first: count,
  count: count.min(1).max(bounds.scrubBatchExtents),
  /** A digest for each page, not for each extent. */
  byPage: z.boolean(),
  /** The pause after each MiB that was read. */
  restMs: z.number().nonnegative(),
  /** When this changes, a passive member first writes the checkpoints that it has to its images. */
  barrier: count,
  /** The answer's `isUnchanged` refers to the last generation of this; empty: it is not needed. */
  lineage,
});

const answer = z.object({
  digests: bytes,
  lineage,
  /** The member's own guest has not written the first extent. */
  isUnchanged: z.boolean(),
  /** Its images have only writes that checkpoints have reported to the primary. */
  isPassive: z.boolean(),
  /** With `byPage`: the record that it has stored for the extent. */
  record: bytes,
  /** As in verdict.ts. */
  equalAt: count,
  copiedAt: count,
});

const message = z.discriminatedUnion('type', [
  z.object({ type: z.literal('question'), id: count, question }),
  /** null: the member cannot read its disks now. */
  z.object({ type: z.literal('answer'), id: count, answer: answer.nullable() }),
  /** Records of zeros leave the stored ones as they are. */
  z.object({ type: z.literal('digests'), sizes: z.array(count).readonly(), first: count, records: bytes }),
  z.object({ type: z.literal('state'), state: stateSchema }),
]);

export type Question = z.infer<typeof question>;
export type Answer = z.infer<typeof answer>;
export type ScrubMessage = z.infer<typeof message>;

export function encodeScrubMail(sent: ScrubMessage): Uint8Array {
  return Buffer.concat([Buffer.of(mailTags.scrub), pack(sent)]);
}

/** Throws if it is malformed. */
export function decodeScrubMail(received: Uint8Array): ScrubMessage {
  return message.parse(unpack(received.subarray(1)));
}
