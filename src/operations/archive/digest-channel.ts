/** The way back from a repository to the sender of a backup, for the digests that deltas need (archive-stream.ts). */
import * as z from 'zod';

import type { ChunkDigests } from '../../adapters/archive/delta-reference.js';
import { Work } from './work.js';

export const digestsSchema = z.object({
  bytes: z.int().nonnegative(),
  digests: z.string().transform((text) => Buffer.from(text, 'base64')),
});

export function digestsAsJson({ bytes, digests }: ChunkDigests): z.input<typeof digestsSchema> {
  return { bytes, digests: digests.toString('base64') };
}

/** From lines of JSON. */
export async function* parseDigests(lines: AsyncIterator<string>): AsyncGenerator<ChunkDigests> {
  for (let line = await lines.next(); line.done !== true; line = await lines.next())
    yield digestsSchema.parse(JSON.parse(line.value));
}

/** A sender reads a chunk when it has its digests, so this limits its reads, which its short stream would not. `rate`: in MiB/s. */
export async function* paced(
  answers: AsyncIterable<ChunkDigests>,
  rate: number | null,
): AsyncGenerator<ChunkDigests> {
  const advance = new Work(() => undefined, rate).step('reading');
  for await (const answer of answers) {
    yield answer;
    await advance(answer.bytes);
  }
}
