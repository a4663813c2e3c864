/** What a change of the membership means for protection. */
import type { NodeId } from '../consensus/types.js';
import { majorityOf } from './protection.js';
import type { MemberVerdict, Verdict } from './verdict.js';

export interface Transition {
  /** The voters of other memberships that may be in force after a failover: a proposed one, and those of members that lag. */
  readonly electorates: readonly (readonly NodeId[])[];
  /** Learners that could vote now. */
  readonly caughtUp: readonly NodeId[];
}

/** The verdict promises only what holds under each of the memberships. */
export function throughout(verdict: Verdict<NodeId>, self: NodeId, change: Transition): Verdict<NodeId> {
  const under = (voters: readonly NodeId[]): number => {
    const members = verdict.members.filter(({ node }) => voters.includes(node));
    const votes = votesOf(members) + change.caughtUp.filter((node) => voters.includes(node)).length;
    return Math.max(0, Math.min(votes - majorityOf(voters.length), backupsOf(members, self)));
  };
  const tolerated = Math.min(...change.electorates.map(under));
  return tolerated < verdict.tolerated ? { ...verdict, tolerated, membershipChanging: true } : verdict;
}

/** Why the primary `self` cannot do without the voter `node` now; null: it can. */
export function removalObstacle(
  { members }: Verdict<NodeId>,
  self: NodeId,
  node: NodeId,
  witnesses: readonly NodeId[],
): string | null {
  const rest = members.filter((member) => member.node !== node);
  if (votesOf(rest) < majorityOf(rest.length))
    return 'too few of the remaining members are reachable for a majority';
  const hosts = rest.filter((member) => !witnesses.includes(member.node)).length;
  const wanted = Math.min(backupsOf(members, self), backupsWanted(rest.length), hosts - 1);
  return backupsOf(rest, self) < wanted ? 'too few of the remaining backups are in sync' : null;
}

/** f of 2f+1 voters. An even number keeps the backups of the next odd one. */
export function backupsWanted(voters: number): number {
  return majorityOf(voters) - 1;
}

function votesOf(members: readonly MemberVerdict<NodeId>[]): number {
  return members.filter(({ votes }) => votes).length;
}

function backupsOf(members: readonly MemberVerdict<NodeId>[], self: NodeId): number {
  return members.filter(({ node, standing }) => node !== self && standing === 'in-sync').length;
}
