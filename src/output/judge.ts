/**
 * Decides whose output on one TCP connection is correct, and who must be resynced. The basis is an output
 * check: a log entry with hashes of the primary's output, which each member compares with its own guest's.
 */
import type { Member } from './types.js';

export interface Opinions {
  /** The primary that logged its output hashes. Its output is what clients have received. */
  readonly proposer: Member;
  /** The members whose output matches that of the primary that logged the hashes. */
  readonly agreed: readonly Member[];
  /** The members whose output differs. Those with equal `hash` agree with each other. */
  readonly diverged: readonly { readonly member: Member; readonly hash: string }[];
  /**
   * The current primary has succeeded another one, so the clients' earlier responses came from another guest.
   */
  readonly newcomer: boolean;
}

export interface Judgement {
  /** The members whose guests differ from the primary's, and may be resynced from it. */
  readonly heal: readonly Member[];
  /** The members of a majority that agrees on an output other than the primary's; empty: there is none. */
  readonly majority: readonly Member[];
  /**
   * The members whose guests match what clients received while the primary's guest does not. The primary must
   * not overwrite them by a resync.
   */
  readonly right: readonly Member[];
}

/** `self` is the current primary. The output hashes may have been logged by an earlier one. */
export function judge(self: Member, { proposer, agreed, diverged, newcomer }: Opinions): Judgement {
  if (diverged.length === 0) return { heal: [], majority: [], right: [] };
  const withProposer = [...new Set([proposer, ...agreed])];
  const groups = new Map<string, Member[]>([['', withProposer]]);
  for (const { member, hash } of diverged) groups.set(hash, [...(groups.get(hash) ?? []), member]);
  const all = [...groups.values()];
  const voters = all.reduce((sum, group) => sum + group.length, 0);
  const own = all.find((group) => group.includes(self)) ?? [];
  const others = all.filter((group) => group !== own);
  const majority = others.find((group) => group.length * 2 > voters) ?? [];
  if (own.length === 0) return { heal: [], majority, right: [] };
  // This guest's output differs from what clients received from an earlier primary, and has no majority. If
  // no other member matches that primary either, the response was random or that primary was wrong, so no
  // member counts as right.
  if (own !== withProposer && own.length * 2 <= voters)
    return { heal: [], majority, right: withProposer.length > 1 ? withProposer : [] };
  // If a majority contradicts a new primary, it is the majority that has the state that clients saw before
  // the failover.
  if (newcomer && own === withProposer && majority.length > 0) return { heal: [], majority, right: majority };
  return { heal: others.flat(), majority, right: [] };
}
