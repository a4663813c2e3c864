/** The history of a member's disks (src/guest/generations.ts), as checkpoints carry it and as it is stored. */
import * as z from 'zod';

import { isCount } from './unpacked.js';

export type Branch = readonly [id: number, first: number, last: number];
/** Adjacent extents of 1 MiB, numbered across all disks. */
export type ExtentRun = readonly [first: number, count: number];
/** Adjacent extents of 1 MiB that last changed in one generation. */
export type StampRun = readonly [first: number, count: number, generation: number];

export interface DiskHistory {
  /** The size of each disk, in MiB. */
  readonly sizes: readonly number[];
  /** Oldest first; empty: nothing is known. */
  readonly lineage: readonly Branch[];
  /** Extents that `runs` omits have not changed after this generation. */
  readonly since: number;
  readonly runs: readonly StampRun[];
}

const count = z.int().min(0);
const triples = z.array(z.tuple([count, count, count]));

export const historySchema: z.ZodType<DiskHistory> = z.object({
  sizes: z.array(count),
  lineage: triples,
  since: count,
  runs: triples,
});

export function isDiskHistory(value: unknown): value is DiskHistory {
  return historySchema.safeParse(value).success;
}

export function areTriples(value: unknown): value is readonly Branch[] {
  return Array.isArray(value) && value.every((one) => areCounts(one) && one.length === 3);
}

export function areCounts(value: unknown): value is readonly number[] {
  return Array.isArray(value) && value.every(isCount);
}
