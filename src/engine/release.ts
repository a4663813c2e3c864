/**
 * When output may leave that another guest might have said otherwise (`output.release: synchronised`).
 *
 * What the primary's guest says waits until f others, or as many as have a guest, are copies of a state that covers it. A state
 * transfer makes them that: one is asked for as soon as something waits. The members that are relied on are the in-sync set; a
 * change of it is an entry of the log, committed before anything leaves that relies on it. The others are made copies in their turn,
 * and when nothing waits all copies are in the set. Only failures make the set smaller (src/guest/backup-plan.ts).
 */
import type { CoreOptions, Milliseconds, NodeId } from '../consensus/types.js';
import type { BackupPlan } from '../guest/backup-plan.js';
import { backupsWanted } from '../guest/member-changes.js';
import { bounds } from '../lib/bounds.js';
import type { DataPlane, PlaneProgress } from '../ports/data-plane.js';
import type { SourceStatus } from '../transfer/source-session.js';
import type { PeerFacts } from '../transfer/types.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op, View } from '../wire/viewstamp.js';
import { CopyRequests } from './copy-requests.js';
import type { InSyncSet } from '../guest/in-sync.js';
import { SetEntries } from './set-entries.js';
import type { EnginePorts } from './types.js';

export interface ReleasePorts {
  readonly plane: DataPlane;
  readonly log: EnginePorts['log'];
  /** Makes the member a copy: output waits for it, or it is its turn. */
  sync(peer: NodeId, reason: 'asked' | 'turn'): void;
}

export interface ReleaseFacts {
  readonly now: Milliseconds;
  readonly view: View;
  /** This replica leads it. */
  readonly leads: boolean;
  readonly progress: Pick<
    PlaneProgress,
    'gate' | 'heldSince' | 'heldRule' | 'heldUnsaid' | 'heldDiffering' | 'stream'
  >;
  readonly peers: readonly PeerFacts[];
  /** Members that have shown a sign of life too lately for anybody to have been elected for want of it. */
  readonly lively: readonly NodeId[];
  readonly plan: BackupPlan;
  /** The state transfers that run. */
  readonly sessions: readonly Pick<SourceStatus, 'session' | 'peer' | 'reason' | 'startedAt'>[];
}

/** The guest here stands behind a vm-sync, and its state is about to go to a peer. */
export interface Capture {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly op: Op;
  /** The peer joins the checkpoint stream with it. */
  readonly passive?: boolean;
}

/** Decides when output may leave, and asks for copies. */
export interface ReleasePolicy {
  readonly entries: SetEntries;
  /** From here on output waits for the copy. */
  captures(capture: Capture): void;
  /** The member is a copy of a state that covers output up to `until`. */
  copied(capture: Capture, until: number): void;
  tick(facts: ReleaseFacts): void;
}

/** Checkpoints that should be done soon. Beside one that takes long, another member is tried. */
export function promising({ now, sessions }: ReleaseFacts): ReleaseFacts['sessions'] {
  return sessions.filter(
    ({ reason, startedAt }) =>
      (reason === 'asked' || reason === 'turn') && now - startedAt < bounds.releaseAloneMs,
  );
}

/** Those that a checkpoint could begin with now. A session that is made in its turn can become one. */
export function idle(peers: readonly NodeId[], { sessions }: ReleaseFacts): NodeId[] {
  return peers.filter((node) => !sessions.some(({ peer, reason }) => peer === node && reason !== 'turn'));
}

export class Release implements ReleasePolicy {
  private readonly options: Pick<CoreOptions, 'self' | 'members'>;
  private readonly ports: ReleasePorts;
  private readonly set: InSyncSet;
  private view: View = 0;
  readonly entries: SetEntries;
  /** Up to which output each member's guest is a copy. */
  private readonly covered = new Map<NodeId, number>();
  /** What has been let go: up to a number, or everything as it comes. */
  private released = 0;
  private free = false;
  /** The session that captured a state for each peer last, unless more has left since than it covers. */
  private readonly capturedIn = new Map<NodeId, SessionId>();
  private readonly requests: CopyRequests;
  /** When a member had its turn last, and when each was made a copy, or was to be. */
  private turnAt: Milliseconds = 0;
  private readonly copiedAt = new Map<NodeId, Milliseconds>();
  private now: Milliseconds = 0;

  constructor(options: Pick<CoreOptions, 'self' | 'members'>, set: InSyncSet, ports: ReleasePorts) {
    this.options = options;
    this.set = set;
    this.ports = ports;
    this.entries = new SetEntries(set, ports);
    this.requests = new CopyRequests((peer, reason) => ports.sync(peer, reason));
  }

  captures({ session, peer }: Capture): void {
    this.capturedIn.set(peer, session);
    this.free = false;
  }

  copied({ peer, session }: Capture, until: number): void {
    this.requests.copied(peer);
    this.copiedAt.set(peer, this.now);
    if (session === this.capturedIn.get(peer)) this.covered.set(peer, until);
  }

  tick(facts: ReleaseFacts): void {
    const { now, view, leads, progress, plan, sessions } = facts;
    const serves = leads && progress.gate === 'open';
    const waitsSince = progress.heldSince;
    this.now = now;
    // One that is being made a copy once more is still what it was, or will soon be better.
    const isGuest = ({ node, reachable, ready }: PeerFacts): boolean =>
      reachable &&
      !plan.spared.includes(node) &&
      (ready || (sessions.some(({ peer }) => peer === node) && this.covered.has(node)));
    const guests = facts.peers.filter(isGuest).map(({ node }) => node);
    if (view !== this.view || !serves) this.begin(view, now);
    if (!serves) return;
    const { members, self } = this.options;
    // Whoever is a copy of less than clients have heard is none.
    for (const [peer, until] of this.covered)
      if (!guests.includes(peer) || until < this.released) this.covered.delete(peer);
    const { current } = this.set;
    if (current?.members.some((node) => node !== self && !guests.includes(node)) === true)
      this.entries.isAway();
    const needed = Math.max(plan.least, Math.min(backupsWanted(members.length), guests.length));
    const coveredBy = (peer: NodeId): number => this.covered.get(peer) ?? 0;
    const copies = [...this.covered.keys()].sort((a, b) => coveredBy(b) - coveredBy(a)).slice(0, needed);
    const waitsLong = waitsSince !== null && now - waitsSince > bounds.releaseAloneMs;
    // Fewer will do when nothing has left for too long.
    const newer = copies.filter((peer) => coveredBy(peer) > this.released);
    const enough = waitsLong && newer.length >= plan.least ? newer : copies.length === needed ? copies : [];
    // All that has left is in the state of each of them. Fewer than are needed are better than none.
    const all = waitsSince === null && (this.covered.size >= needed || this.isAlone());
    const relied = all ? [...this.covered.keys()] : enough;
    if (relied.length > 0) {
      if (this.entries.become([self, ...relied], now)) this.release(Math.min(...relied.map(coveredBy)));
    } else if (
      plan.least === 0 &&
      !this.isCapturing(facts) &&
      (waitsLong || (this.isAlone() && copies.length === 0))
    ) {
      if (this.entries.become([self], now)) this.releaseAll();
    }
    const usual = copies.length === needed ? copies : guests.filter((peer) => !copies.includes(peer));
    this.sync(facts, guests, waitsLong ? guests : usual);
  }

  private begin(view: View, now: Milliseconds): void {
    this.view = view;
    this.entries.begin(view);
    this.covered.clear();
    this.released = 0;
    this.free = false;
    this.capturedIn.clear();
    this.turnAt = now;
    this.requests.forget();
  }

  /** Who is a copy will soon be known, and may be told of what waits. */
  private isCapturing({ sessions, plan }: ReleaseFacts): boolean {
    return sessions.some(
      ({ peer, session }) => session === this.capturedIn.get(peer) && plan.healthy.includes(peer),
    );
  }

  private isAlone(): boolean {
    return this.entries.has([this.options.self]);
  }

  private release(until: number): void {
    if (until <= this.released) return;
    this.released = until;
    this.ports.plane.releaseOutput(this.view, until);
  }

  private releaseAll(): void {
    if (this.free) return;
    this.free = true;
    this.covered.clear();
    this.capturedIn.clear();
    this.ports.plane.releaseOutput(this.view, null);
  }

  /** A member that lacks what has left is made a copy, though the others will do. */
  private takesTurn(guests: readonly NodeId[], now: Milliseconds): boolean {
    if (this.free || this.covered.size === 0 || now - this.turnAt < bounds.releaseTurnMs) return false;
    const copiedAt = (peer: NodeId): number => this.copiedAt.get(peer) ?? 0;
    const [next] = guests.filter((peer) => !this.covered.has(peer)).sort((a, b) => copiedAt(a) - copiedAt(b));
    if (next === undefined) return false;
    this.turnAt = now;
    this.copiedAt.set(next, now);
    this.ports.sync(next, 'turn');
    return true;
  }

  /** One that is relied on already needs the least. */
  private sync(facts: ReleaseFacts, guests: readonly NodeId[], candidates: readonly NodeId[]): void {
    const { now, progress, sessions, plan } = facts;
    const waitsMs = progress.heldSince === null ? 0 : now - progress.heldSince;
    const yields = waitsMs > bounds.releaseYieldMs;
    if (promising(facts).some(({ reason }) => reason !== 'turn' || !yields) || !this.requests.isDue(now))
      return;
    if (sessions.length === 0 && this.takesTurn(guests, now)) return;
    const inSet = (peer: NodeId): number => (this.set.current?.members.includes(peer) === true ? 0 : 1);
    const covered = (peer: NodeId): number => this.covered.get(peer) ?? 0;
    const lacks =
      this.covered.size < plan.least && (this.isAlone() || plan.spared.some((peer) => inSet(peer) === 0));
    if (progress.heldSince === null && !this.free && !lacks) return;
    this.requests.ask(idle(candidates, facts), now, (a, b) => inSet(a) - inSet(b) || covered(a) - covered(b));
  }
}
