/** Membership in a simulated world: what hosts store, what the handshake does with it, and the admin requests. */
import { type MemberChange, memberNamed, seatsOf } from '../../src/consensus/membership.js';
import { quorumSize } from '../../src/consensus/quorum.js';
import type { MemberOutcome } from '../../src/engine/vm/member-changes.js';
import { assert } from '../../src/lib/assert.js';
import { compareVersions, firstVersion, type Member, type Membership } from '../../src/wire/membership.js';
import type { SimNode, World, WorldOptions } from './world.js';

/** What one host has on disk of the membership. */
export interface Seat {
  /** An operator counts it as a member. A removed host may run on without being one. */
  taken: boolean;
  name: string;
  membership: Membership;
  /** No membership can be stored there now. */
  readOnly: boolean;
}

export function firstSeat({ members, founders = members, witness }: WorldOptions, id: number): Seat {
  const founder = (at: number): Member => ({
    id: at,
    name: `h${at}`,
    incarnation: 1,
    role: 'voter',
    witness: witness && at === members - 1,
    host: {},
  });
  const membership = { ...firstVersion, retired: 0, members: [...Array(founders).keys()].map(founder) };
  return { taken: id < founders, name: `h${id}`, membership, readOnly: false };
}

export function keepMembership(world: World, node: SimNode, membership: Membership): void {
  if (node.seat.readOnly) throw new Error('EROFS');
  node.seat.membership = membership;
  world.judge(() => checkMajorities(world));
}

/** As the bootstrap does it. Returns whether the two go on to compare their settings. */
export function shakeHands(low: SimNode, high: SimNode): boolean {
  const [ours, theirs] = [low.seat.membership, high.seat.membership];
  if (memberNamed(theirs, low.seat.name)?.id !== low.id) return false;
  if (compareVersions(ours, theirs) === 0) return memberNamed(ours, high.seat.name)?.id === high.id;
  low.engine?.membership.learn(theirs);
  high.engine?.membership.learn(ours);
  return false;
}

export function changeMembers(primary: SimNode, change: MemberChange): Promise<MemberOutcome> {
  const { engine } = primary;
  assert(engine !== null, `${primary.id} is not running`);
  return engine.vm.admin.changeMembers(change);
}

/** Prepares an empty host for the member that the primary has admitted. */
export function seatMember(world: World, primary: SimNode, name: string): SimNode {
  const { membership } = primary.seat;
  const node = world.nodes[memberNamed(membership, name)!.id]!;
  if (node.alive) world.kill(node, true);
  world.replace(node, primary);
  node.seat = { taken: true, name, membership, readOnly: false };
  return node;
}

/** Judged from the hosts' disks alone: of all memberships that could elect a primary, no two may have disjoint majorities. */
function checkMajorities({ nodes }: World): void {
  const stored = nodes.filter(({ started }) => started).map(({ seat }) => seat);
  const voters = (membership: Membership): string[] =>
    membership.members.filter(({ role }) => role === 'voter').map(({ name }) => name);
  const couldElect = (membership: Membership): boolean => {
    const willing = stored.filter(
      (seat) => voters(membership).includes(seat.name) && compareVersions(seat.membership, membership) <= 0,
    );
    return willing.length >= quorumSize(seatsOf(membership).members.length);
  };
  const active = stored.map(({ membership }) => membership).filter(couldElect);
  for (const one of active) {
    for (const other of active.filter(({ recoveries }) => recoveries === one.recoveries)) {
      const [a, b] = [voters(one), voters(other)];
      assert(
        quorumSize(a.length) + quorumSize(b.length) > new Set([...a, ...b]).size,
        `${a.join(' ')} and ${b.join(' ')} could each elect a primary, with disjoint majorities`,
      );
    }
  }
}
