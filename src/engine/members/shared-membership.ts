/**
 * Replicates the membership (src/consensus/membership.ts). A member learns it from the log, from a control
 * message or from a handshake. The member stores it, and passes it to the core and the data plane, before it
 * reports it to any peer.
 *
 * Nothing is stored or sent until the first change. The entries have the kind `safety`, like those of the
 * cluster record.
 */
import { pack } from 'msgpackr';

import { adopts, recovered, seatsOf } from '../../consensus/membership.js';
import type { Stored } from '../../consensus/membership.js';
import type { CoreOptions, Event, Milliseconds, NodeId, Seats } from '../../consensus/types.js';
import { maskOf } from '../../guest/in-sync.js';
import { entryKinds } from '../../ports/data-plane.js';
import type { DataPlane } from '../../ports/data-plane.js';
import { areCounts } from '../../wire/disk-history.js';
import { mailTags } from '../../wire/engine-mail.js';
import { compareVersions, firstVersion, hasChanged, isMembership } from '../../wire/membership.js';
import type { Member, Membership } from '../../wire/membership.js';
import { unpacked } from '../../wire/unpacked.js';
import type { View } from '../../wire/viewstamp.js';
import type { Peers } from './peers.js';
import { StoreJob } from '../store-job.js';
import type { StoreJobPorts } from '../store-job.js';
import type { EngineOptions, EnginePorts } from '../types.js';

export interface MembershipPorts extends StoreJobPorts, Pick<EnginePorts, 'keepMembership'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail' | 'setMembers'>;
  readonly peers: Pick<Peers, 'connected'>;
  step(event: Event): void;
  view(): View;
  /** Called when a member has been removed: its connection must be dropped, and its guest disregarded. */
  left(member: NodeId): void;
}

export class SharedMembership {
  current: Membership;
  seats: Seats;
  /** The membership that each peer has stored, as reported over its current connection. */
  readonly stored = new Map<NodeId, Stored>();
  private readonly self: Member;
  private readonly ports: MembershipPorts;
  private readonly intervalMs: Milliseconds;
  private readonly job: StoreJob;
  /** A committed membership that is being stored. It takes effect once it is on disk. */
  private pending: { readonly next: Membership; readonly view: View } | null = null;
  private nextAt: Milliseconds = 0;

  constructor({ core, membership, reportIntervalMs }: EngineOptions, ports: MembershipPorts) {
    this.current = membership ?? unnamed(core);
    this.seats = seatsOf(this.current);
    this.self = this.current.members.find(({ id }) => id === core.self)!;
    this.ports = ports;
    this.job = new StoreJob('CHANGE_REFUSED: the membership cannot be stored', ports);
    this.intervalMs = reportIntervalMs;
    if (hasChanged(this.current)) this.updatePlane();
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
    this.ports.plane.propose(entryKinds.safety, pack({ membership }));
  }

  onEntry(payload: Uint8Array): void {
    const { membership } = (unpacked(payload) ?? {}) as { membership?: unknown };
    if (isMembership(membership)) this.learn(membership);
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    const value = unpacked(bytes.subarray(1));
    const [view, wantsAnswer, membership] = Array.isArray(value) ? (value as unknown[]) : [];
    if (!areCounts([view]) || !isMembership(membership))
      return this.ports.log('warn', 'malformed control message', { from });
    this.recordPeer(from, { membership, view: Number(view) });
    this.learn(membership);
    if (wantsAnswer === true && this.ports.peers.connected.has(from)) this.sendMembership(from, false);
  }

  /** The handshake admits a peer only if it has the same version of the membership. */
  onPeerUp(peer: NodeId): void {
    this.recordPeer(peer, { membership: this.current, view: 0 });
  }

  /** Stores and adopts `next`, which must be committed, unless it is outdated. */
  learn(next: Membership): void {
    if (!adopts(this.self, this.pending?.next ?? this.current, next)) return;
    this.pending = { next, view: next.view };
    this.store();
  }

  /**
   * Makes this member the only one, in a view above `view` (`falcon recover`). A failed write is not retried
   * automatically, because a majority may return meanwhile. Only the operator's command repeats it.
   */
  recover(view: View): void {
    const next = recovered(this.current, this.self);
    this.job.attempt(
      () => this.ports.keepMembership(next),
      () => {
        this.pending = null;
        this.apply(next, view);
      },
    );
  }

  get isStoring(): boolean {
    return this.job.busy;
  }

  /** Resolves when nothing is being stored. */
  idle(): Promise<void> {
    return this.job.idle();
  }

  /**
   * `leads`: the view that this replica leads; null: none. Messages may be lost, so peers that have not
   * confirmed the current membership are asked again.
   */
  tick(now: Milliseconds, leads: View | null): void {
    this.store();
    if (now < this.nextAt || !hasChanged(this.current)) return;
    this.nextAt = now + this.intervalMs;
    for (const peer of this.ports.peers.connected) {
      const { membership = firstVersion, view = 0 } = this.stored.get(peer) ?? {};
      const unconfirmed = leads === this.current.view && view !== leads;
      if (compareVersions(membership, this.current) < 0 || unconfirmed) this.sendMembership(peer, true);
    }
  }

  private store(): void {
    const { pending } = this;
    if (pending === null) return;
    this.job.attempt(
      () => this.ports.keepMembership(pending.next),
      () => {
        if (this.pending === pending) this.pending = null;
        this.apply(pending.next, pending.view);
        this.store();
      },
    );
  }

  private apply(next: Membership, view: View): void {
    const before = this.current;
    this.current = next;
    this.seats = seatsOf(next);
    this.ports.log('info', 'the membership has changed', { members: this.seats.members, count: next.count });
    for (const { id, name } of before.members) {
      if (next.members.some((member) => member.id === id && member.name === name)) continue;
      this.stored.delete(id);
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
    for (const [peer, stored] of this.stored) this.recordPeer(peer, stored);
    for (const peer of this.ports.peers.connected) this.sendMembership(peer, false);
  }

  private recordPeer(node: NodeId, stored: Stored): void {
    this.stored.set(node, stored);
    if (!hasChanged(this.current)) return;
    const outdated = compareVersions(stored.membership, this.current) < 0;
    this.ports.step({ type: 'peer-membership', now: this.ports.clock.now(), node, outdated });
  }

  private updatePlane(): void {
    this.ports.plane.setMembers(this.current.members.at(-1)!.id + 1, maskOf(this.seats.members));
  }

  private sendMembership(peer: NodeId, wantsAnswer: boolean): void {
    const body = pack([this.ports.view(), wantsAnswer, this.current]);
    this.ports.plane.sendMail(peer, Uint8Array.of(mailTags.membership, ...body));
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
