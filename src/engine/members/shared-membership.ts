/**
 * Replicates the membership (src/consensus/membership.ts). A member learns it from the log, from a control
 * message or from a handshake. The member stores it, and passes it to the core and the data plane, before it
 * reports it to any peer.
 *
 * Nothing is stored or sent until the first change.
 */
import { recovered, seatsOf, type Stored } from '../../consensus/membership.js';
import type { CoreOptions, Event, Milliseconds, NodeId, Seats } from '../../consensus/types.js';
import { maskOf } from '../../guest/in-sync.js';
import { type DataPlane, entryKinds } from '../../ports/data-plane.js';
import { firstVersion, hasChanged, type Member, type Membership } from '../../wire/membership.js';
import type { View } from '../../wire/viewstamp.js';
import type { EngineOptions, EnginePorts } from '../types.js';
import { encodeControlEntry, membershipRule } from './control-rules.js';
import { ReplicatedValue, type ValuePorts } from './replicated-value.js';

export interface MembershipPorts extends ValuePorts, Pick<EnginePorts, 'keepMembership'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail' | 'setMembers'>;
  step(event: Event): void;
  /** Called when a member has been removed: its connection must be dropped, and its guest disregarded. */
  left(member: NodeId): void;
}

export class SharedMembership {
  seats: Seats;
  private readonly self: Member;
  private readonly ports: MembershipPorts;
  private readonly intervalMs: Milliseconds;
  /** A committed membership takes effect once it is stored. */
  private readonly value: ReplicatedValue<Membership>;

  constructor({ core, membership, reportIntervalMs }: EngineOptions, ports: MembershipPorts) {
    const stored = membership ?? unnamed(core);
    this.seats = seatsOf(stored);
    this.self = stored.members.find(({ id }) => id === core.self)!;
    this.ports = ports;
    this.intervalMs = reportIntervalMs;
    this.value = new ReplicatedValue(stored, membershipRule(this.self), ports, {
      keep: (next) => ports.keepMembership(next),
      onStored: (before) => this.apply(before, this.current.view),
      onReport: (peer) => this.informCoreOf(peer),
    });
    if (hasChanged(stored)) this.updatePlane();
  }

  get current(): Membership {
    return this.value.stored;
  }

  /** The membership that each peer has stored, as reported over its current connection. */
  get stored(): ReadonlyMap<NodeId, Stored> {
    return new Map(
      [...this.value.reports].map(([peer, { value, view }]) => [peer, { membership: value, view }]),
    );
  }

  /**
   * Returns `core` with `members`, `learners` and `witnesses` as getters that track the current membership.
   */
  follow(core: CoreOptions): CoreOptions {
    const live = (key: keyof Seats): PropertyDescriptor => ({ enumerable: true, get: () => this.seats[key] });
    return Object.defineProperties(
      { ...core },
      { members: live('members'), learners: live('learners'), witnesses: live('witnesses') },
    );
  }

  /** Proposes the membership as a log entry. A full log drops it, so the caller must repeat it. */
  propose(membership: Membership): void {
    this.ports.plane.propose(entryKinds.safety, encodeControlEntry({ type: 'membership', membership }));
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    this.value.onMessage(from, bytes);
  }

  /** The handshake admits a peer only if it has the same version of the membership. */
  onPeerUp(peer: NodeId): void {
    this.value.reports.set(peer, { value: this.current, view: 0 });
    this.informCoreOf(peer);
  }

  /** Stores and adopts `next`, which must be committed, unless it is outdated. */
  learn(next: Membership): void {
    this.value.learn(next);
  }

  /**
   * Makes this member the only one, in a view above `view` (`falcon recover`). A failed write is not retried
   * automatically, because a majority may return meanwhile. Only the operator's command repeats it.
   */
  recover(view: View): void {
    this.value.overwrite(recovered(this.current, this.self), (before) => this.apply(before, view));
  }

  get isStoring(): boolean {
    return this.value.job.busy;
  }

  /** Resolves when nothing is being stored. */
  idle(): Promise<void> {
    return this.value.job.idle();
  }

  /**
   * `leads`: the view that this replica leads; null: none. Messages may be lost, so peers that have not
   * confirmed the current membership are asked again.
   */
  tick(now: Milliseconds, leads: View | null): void {
    const { value, current } = this;
    value.store();
    if (!hasChanged(current) || !value.isRetryDue(now, this.intervalMs)) return;
    const needsView = (peer: NodeId): boolean =>
      leads === current.view && (value.reports.get(peer)?.view ?? 0) !== leads;
    value.resend((peer) => !value.isConfirmedBy(peer) || needsView(peer));
  }

  private apply(before: Membership, view: View): void {
    const next = this.current;
    this.seats = seatsOf(next);
    this.ports.log('info', 'the membership has changed', { members: this.seats.members, count: next.count });
    for (const { id, name } of before.members) {
      if (next.members.some((member) => member.id === id && member.name === name)) continue;
      this.value.reports.delete(id);
      this.ports.left(id);
    }
    // Inform the core first: a primary that must resign does so before the data plane counts the new voters.
    const now = this.ports.clock.now();
    this.ports.step({
      type: 'members',
      now,
      seats: this.seats,
      view,
      recovered: next.recoveries > before.recoveries,
    });
    this.updatePlane();
    for (const peer of this.value.reports.keys()) this.informCoreOf(peer);
    for (const peer of this.ports.peers.connected) this.value.send(peer, false);
  }

  private informCoreOf(node: NodeId): void {
    if (!hasChanged(this.current)) return;
    const outdated = !this.value.isConfirmedBy(node);
    this.ports.step({ type: 'peer-membership', now: this.ports.clock.now(), node, outdated });
  }

  private updatePlane(): void {
    this.ports.plane.setMembers(this.current.members.at(-1)!.id + 1, maskOf(this.seats.members));
  }
}

function unnamed({ members, witnesses }: CoreOptions): Membership {
  const memberOf = (id: NodeId): Member => ({
    id,
    name: `replica ${id}`,
    incarnation: 1,
    role: 'voter',
    witness: witnesses.includes(id),
    host: {},
  });
  return { ...firstVersion, retired: 0, members: members.map(memberOf) };
}
