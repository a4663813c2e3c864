/**
 * The membership, as encoded in the log, in control messages, in hellos and on disk. The rules for changing
 * it are in src/consensus/membership.ts.
 */
import * as z from 'zod';

import { bounds } from '../lib/bounds.js';

export interface Member {
  /** Indexes rings and bit masks. A later member may get the id of a removed one. */
  readonly id: number;
  readonly name: string;
  readonly incarnation: number;
  /** A learner receives the log. It counts towards no majority, and gets no checkpoint. */
  readonly role: 'voter' | 'learner';
  readonly witness: boolean;
  /** The rest of its node in falcon.json, for members that do not know it yet. */
  readonly host: Readonly<Record<string, unknown>>;
}

/** Ordered by these fields in turn. All are 0 until the first change. */
export interface MembershipVersion {
  /** How often `falcon recover` has replaced the membership without a majority. */
  readonly recoveries: number;
  /** The view of the primary that proposed it. */
  readonly view: number;
  readonly count: number;
}

export interface Membership extends MembershipVersion {
  /** In the order of their ids. */
  readonly members: readonly Member[];
  /**
   * The highest incarnation that was removed. New members get a higher one, so no removed host can be
   * mistaken for them.
   */
  readonly retired: number;
}

export const firstVersion: MembershipVersion = { recoveries: 0, view: 0, count: 0 };

/** Positive: `one` is newer. */
export function compareVersions(one: MembershipVersion, other: MembershipVersion): number {
  return one.recoveries - other.recoveries || one.view - other.view || one.count - other.count;
}

export function hasChanged(version: MembershipVersion): boolean {
  return compareVersions(version, firstVersion) > 0;
}

const count = z.int().min(0);
const memberSchema = z.object({
  id: count.lt(bounds.nodesMax),
  name: z.string(),
  incarnation: count,
  role: z.enum(['voter', 'learner']),
  witness: z.boolean(),
  host: z.looseObject({}),
});

export const membershipSchema: z.ZodType<Membership> = z.object({
  recoveries: count,
  view: count,
  count,
  retired: count,
  members: z
    .array(memberSchema)
    .refine((members) => members.every(({ id }, at) => id > (members[at - 1]?.id ?? -1)))
    .refine((members) => members.some(({ role }) => role === 'voter')),
});

export function isMembership(value: unknown): value is Membership {
  return membershipSchema.safeParse(value).success;
}
