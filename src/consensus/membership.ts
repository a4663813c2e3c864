/**
 * Changes of the membership. Each adds or removes at most one voter, so majorities before and after it overlap.
 *
 * A membership takes effect on a member when that member learns that it is committed, so some may lag. Before
 * a primary proposes a change, the present membership must be *confirmed*: it was proposed in this primary's
 * view, and a majority of its voters have stored it while in that view. Voters refuse candidates with an
 * older membership, so from then on no older membership can win an election. docs/internals/consensus.md
 * gives the reasons in full.
 */
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import { compareVersions, type Member, type Membership, type MembershipVersion } from '../wire/membership.js';
import type { View } from '../wire/viewstamp.js';
import { isQuorum } from './quorum.js';
import type { NodeId, Seats } from './types.js';

export type NewMember = Pick<Member, 'name' | 'witness' | 'host'>;

export type MemberChange =
  | { readonly type: 'add'; readonly member: NewMember }
  | { readonly type: 'promote' | 'remove'; readonly name: string };

/** A peer's stored membership, and its view when it reported that. */
export interface Stored {
  readonly membership: Membership;
  readonly view: View;
}

export function seatsOf({ members }: Membership): Seats {
  const ids = (is: (member: Member) => boolean): NodeId[] => members.filter(is).map(({ id }) => id);
  return {
    members: ids(({ role }) => role === 'voter'),
    learners: ids(({ role }) => role === 'learner'),
    witnesses: ids(({ witness }) => witness),
  };
}

export function memberNamed({ members }: Membership, name: string): Member | undefined {
  return members.find((member) => member.name === name);
}

/**
 * Whether `self` adopts `next`. A member ignores a membership that omits it: lagging is always safe, and an
 * unconfirmed removal may be superseded. A recovery excludes all members that took no part in it.
 */
export function adopts(self: Member, current: MembershipVersion, next: Membership): boolean {
  const seat = memberNamed(next, self.name);
  const included = seat?.id === self.id && seat.incarnation <= self.incarnation;
  return included && next.recoveries === current.recoveries && compareVersions(next, current) > 0;
}

/** Whether `current` is confirmed, as seen by `self`, the primary of `view`. */
export function isConfirmed(
  current: Membership,
  self: NodeId,
  view: View,
  peers: ReadonlyMap<NodeId, Stored>,
): boolean {
  const stored = [...peers].filter(
    ([, peer]) => peer.view === view && compareVersions(peer.membership, current) === 0,
  );
  return (
    current.view === view &&
    isQuorum(new Set([self, ...stored.map(([node]) => node)]), seatsOf(current).members)
  );
}

export function isMade(current: Membership, change: MemberChange): boolean {
  if (change.type === 'add') return memberNamed(current, change.member.name) !== undefined;
  const role = memberNamed(current, change.name)?.role;
  return change.type === 'remove' ? role === undefined : role !== 'learner';
}

/** Why the primary `self` must reject the change instead of waiting; null: it is allowed. */
export function refusalOf(current: Membership, self: NodeId, change: MemberChange): string | null {
  if (isMade(current, change)) return null;
  if (change.type !== 'add')
    return memberNamed(current, change.name)?.id === self ? `${change.name} is the primary` : null;
  const learner = current.members.find(({ role }) => role === 'learner');
  if (learner !== undefined) return `${learner.name} is still joining: finish that, or remove it`;
  return current.members.length < bounds.nodesMax ? null : `a cluster has at most ${bounds.nodesMax} members`;
}

/** The same members under the primary's own view. It supersedes whatever earlier primaries have left unconfirmed. */
export function restated(current: Membership, view: View): Membership {
  assert(view >= current.view, 'a primary knows no membership of a later view');
  return { ...current, view, count: current.count + 1 };
}

/** `replaced`: the highest incarnation that `falcon member replace` has assigned. */
export function changed(current: Membership, change: MemberChange, replaced: number): Membership {
  assert(!isMade(current, change), 'a change changes something');
  const next = restated(current, current.view);
  const { members, retired } = current;
  if (change.type === 'add') {
    const free = members.findIndex(({ id }, at) => id !== at);
    const id = free < 0 ? members.length : free;
    const incarnation = 1 + Math.max(retired, replaced);
    return {
      ...next,
      members: members.toSpliced(id, 0, { ...change.member, id, incarnation, role: 'learner' }),
    };
  }
  const member = memberNamed(current, change.name)!;
  const at = members.indexOf(member);
  if (change.type === 'promote') return { ...next, members: members.with(at, { ...member, role: 'voter' }) };
  return { ...next, members: members.toSpliced(at, 1), retired: Math.max(retired, member.incarnation) };
}

/** A membership of the survivor alone. No majority approves it: an operator asserts that the others are gone. */
export function recovered(current: Membership, self: Member): Membership {
  const retired = Math.max(current.retired, ...current.members.map(({ incarnation }) => incarnation));
  return {
    recoveries: current.recoveries + 1,
    view: 0,
    count: 0,
    retired,
    members: [{ ...self, role: 'voter' }],
  };
}
