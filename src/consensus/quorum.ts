/** Majority quorums. Safety rests on the fact that any two of them intersect. */
import { assert } from '../lib/assert.js';
import type { NodeId } from './types.js';

/** The size of a majority: f+1 of 2f+1 members. */
export function quorumSize(memberCount: number): number {
  assert(memberCount >= 1, 'a cluster has members');
  return Math.floor(memberCount / 2) + 1;
}

/** True if `nodes` holds a majority of `members`; nodes that are not members do not count. */
export function isQuorum(nodes: ReadonlySet<NodeId>, members: readonly NodeId[]): boolean {
  let count = 0;
  for (const member of members) if (nodes.has(member)) count++;
  return count >= quorumSize(members.length);
}
