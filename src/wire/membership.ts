/**
 * The membership, as encoded in the log, in control messages, in hellos and on disk. The rules for changing
 * it are in src/consensus/membership.ts.
 */
import { bounds } from '../lib/bounds.js';
import { areCounts } from './disk-history.js';
import { fieldsOf } from './unpacked.js';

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

export function isMembership(value: unknown): value is Membership {
  const { recoveries, view, count, retired, members } = fieldsOf<Membership>(value);
  return (
    areCounts([recoveries, view, count, retired]) &&
    Array.isArray(members) &&
    members.every(isMember) &&
    members.every(({ id }, at) => id > (members[at - 1]?.id ?? -1)) &&
    members.some(({ role }) => role === 'voter')
  );
}

function isMember(value: unknown): value is Member {
  const { id, name, incarnation, role, witness, host } = fieldsOf<Member>(value);
  return (
    areCounts([id, incarnation]) &&
    Number(id) < bounds.nodesMax &&
    typeof name === 'string' &&
    (role === 'voter' || role === 'learner') &&
    typeof witness === 'boolean' &&
    typeof host === 'object' &&
    host !== null
  );
}
