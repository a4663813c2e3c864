/** What a change of the membership means for protection. */
import type { NodeId } from '../consensus/types.js';
import { majorityOf } from './protection.js';
import type { MemberVerdict, Verdict } from './verdict.js';

export interface Transition {
  /**
   * The voters of each other membership that may be in effect after a failover: a proposed membership, and
   * the older ones that lagging members still have.
   */
  readonly electorates: readonly (readonly NodeId[])[];
  /** The learners that have caught up, and so could vote now. */
  readonly caughtUp: readonly NodeId[];
}

/** Lowers the number of tolerated failures to what holds under every membership of the change. */
export function verdictDuringChange(
  verdict: Verdict<NodeId>,
  self: NodeId,
  change: Transition,
): Verdict<NodeId> {
  const toleratedUnder = (voters: readonly NodeId[]): number => {
    const members = verdict.members.filter(({ node }) => voters.includes(node));
    const votes = votesOf(members) + change.caughtUp.filter((node) => voters.includes(node)).length;
    return Math.max(0, Math.min(votes - majorityOf(voters.length), backupsOf(members, self)));
  };
  const tolerated = Math.min(...change.electorates.map(toleratedUnder));
  return tolerated < verdict.tolerated ? { ...verdict, tolerated, membershipChanging: true } : verdict;
}

/** Returns why the primary `self` cannot remove the voter `node` now, or null if it can. */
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

/**
 * The number of backups that full protection needs: f, for 2f+1 voters. An even number of voters needs as
 * many as the next higher odd number.
 */
export function backupsWanted(voters: number): number {
  return majorityOf(voters) - 1;
}

function votesOf(members: readonly MemberVerdict<NodeId>[]): number {
  return members.filter(({ votes }) => votes).length;
}

function backupsOf(members: readonly MemberVerdict<NodeId>[], self: NodeId): number {
  return members.filter(({ node, standing }) => node !== self && standing === 'in-sync').length;
}
