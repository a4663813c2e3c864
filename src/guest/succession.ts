/**
 * Succession: the primary's decision about where the VM continues. Falcon never reverts to an older state on
 * its own:
 *
 *   1. A guest of the in-sync set serves. src/health decides which one.
 *   2. While an unreachable member may have such a guest, the VM waits for that member.
 *   3. If no such guest is left, a VM with disks boots from disks that hold every acknowledged write
 *      (disk-origin.ts), or waits for them. If such disks are available, the wait of rule 2 times out,
 *      unless the member's host still shows its guest (shown-guests.ts).
 *   4. A VM without disks boots empty only when no guest at all is left. An operator decides whether to
 *      continue with a stale guest.
 */
import type { NodeId } from '../consensus/types.js';
import { leastImpaired } from '../health/compare.js';
import { faultsOf } from '../health/faults.js';
import { assert } from '../lib/assert.js';
import type { DiskOrigin } from './disk-origin.js';
import { isInSync, type RankedMember } from './rank.js';
import type { GuestState } from './state.js';

export interface SuccessionFacts {
  readonly self: NodeId;
  readonly own: GuestState;
  readonly members: readonly RankedMember[];
  /** Whose disks a cold boot would use; null: the VM has no disks. */
  readonly origin: DiskOrigin | null;
  /** The guest has no state worth keeping. */
  readonly expendable: boolean;
}

export type Succession =
  /** The VM continues with the guest of member `node`. */
  | { readonly type: 'guest'; readonly node: NodeId }
  | { readonly type: 'pending' }
  /** The VM cold-boots on member `node`, which stops all stale guests. */
  | { readonly type: 'boot'; readonly node: NodeId }
  /**
   * The VM waits for `members`. `stale` lists the members whose guests an operator may choose instead, the
   * newest first. If it is empty, the operator's alternative is a boot.
   */
  | { readonly type: 'wait'; readonly members: readonly NodeId[]; readonly stale: readonly NodeId[] };

export function decideSuccession(facts: SuccessionFacts): Succession {
  const { self, own, members } = facts;
  const inSync = members.filter(isInSync).map(({ node, report }) => ({ node, faults: faultsOf(report!) }));
  // A reset or power-off of the primary's guest is the VM's, and no reason to fail over.
  if (own.phase === 'halted' && own.as === 'primary' && nodesOf(inSync).includes(self))
    return { type: 'guest', node: self };
  const best = nodesOf(leastImpaired(inSync));
  if (best.length > 0) return { type: 'guest', node: best.includes(self) ? self : best[0]! };
  if (members.some(({ rank }) => rank === 'pending')) return { type: 'pending' };
  if (facts.expendable) return { type: 'boot', node: self };
  return facts.origin === null ? withoutDisks(self, members) : fromDisks(facts.origin, members);
}

function fromDisks(origin: DiskOrigin, members: readonly RankedMember[]): Succession {
  assert(origin.member === null || origin.awaited.length === 0, 'disks that are proven wait for nobody');
  const mayBeInSync = ({ rank, set, guestOverdue }: RankedMember): boolean =>
    rank === 'unknown' && set !== 'out' && !(guestOverdue && origin.member !== null);
  const awaited = members.filter(
    (member) => (mayBeInSync(member) && !origin.chosen) || origin.awaited.includes(member.node),
  );
  if (origin.member !== null && awaited.length === 0) return { type: 'boot', node: origin.member };
  // The disks that served last hold newer state than any stale guest, so none is offered if they are
  // available.
  return { type: 'wait', members: nodesOf(awaited), stale: origin.member === null ? staleOf(members) : [] };
}

function withoutDisks(self: NodeId, members: readonly RankedMember[]): Succession {
  const stale = staleOf(members);
  const unknown = nodesOf(members.filter(({ rank }) => rank === 'unknown'));
  if (unknown.length > 0) return { type: 'wait', members: unknown, stale };
  if (stale.length === 0) return { type: 'boot', node: self };
  const lost = nodesOf(
    members.filter(({ rank, set, witness }) => rank === 'none' && set !== 'out' && !witness),
  );
  return { type: 'wait', members: lost.length > 0 ? lost : stale, stale };
}

function staleOf(members: readonly RankedMember[]): NodeId[] {
  const syncOp = ({ report }: RankedMember): number => report?.syncOp ?? 0;
  return nodesOf(members.filter(({ rank }) => rank === 'stale').sort((a, b) => syncOp(b) - syncOp(a)));
}

function nodesOf(members: readonly Pick<RankedMember, 'node'>[]): NodeId[] {
  return members.map(({ node }) => node);
}
