/**
 * What the engine knows about the other members outside consensus: their connections, why those failed, and
 * their last reports.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { PlaneProgress } from '../../ports/data-plane.js';
import { type GuestReport, noGuest } from '../../wire/engine-mail.js';
import type { Op } from '../../wire/viewstamp.js';

/** Why a peer's connection, or log replication to it, failed or was refused. */
export interface PeerFailure {
  readonly code: string;
  readonly detail: string;
  readonly at: Milliseconds;
}

export interface PeerLinkState {
  readonly trouble: PeerFailure | null;
  readonly breaks: number;
}

/**
 * The state of a suspected peer: one whose control connection was lost, and whose fabric activity is watched.
 */
export interface Suspicion {
  /** When the wait for the peer's activity began. */
  since: Milliseconds;
  /** Whether the peer is alive; null: not known yet. */
  isAlive: boolean | null;
}

export type LinkProgress = Pick<PlaneProgress, 'heard' | 'acked' | 'wordsAt' | 'commitOp'>;

export class Peers {
  readonly connected = new Set<NodeId>();
  readonly reports = new Map<NodeId, GuestReport>();
  /** Connections made to each peer, counted as the data plane counts them. */
  private readonly generations = new Map<NodeId, number>();
  /**
   * When each peer's last control message arrived (`messageAt`), and its last other activity (`activityAt`).
   */
  private readonly messageAt = new Map<NodeId, Milliseconds>();
  private readonly activityAt = new Map<NodeId, Milliseconds>();
  /** When each backup's log last grew, or last had all committed entries. */
  private readonly caughtUpAt = new Map<NodeId, Milliseconds>();
  private readonly ackedOp = new Map<NodeId, Op | null>();
  private watchedAt: Milliseconds = 0;
  /** When this process last resumed after a stall. */
  private resumedAt: Milliseconds = 0;
  private readonly links = new Map<NodeId, PeerLinkState>();
  private readonly suspicions = new Map<NodeId, Suspicion>();
  private settledAt: Milliseconds = 0;
  /** When each peer last reported a running guest. */
  readonly guestRanAt = new Map<NodeId, Milliseconds>();

  up(peer: NodeId, now: Milliseconds): void {
    this.suspicions.delete(peer);
    this.messageAt.set(peer, now);
    this.activityAt.set(peer, now);
    this.caughtUpAt.set(peer, now);
    this.generations.set(peer, (this.generations.get(peer) ?? 0) + 1);
    // The peer may be a new process, so its last report is void.
    this.reports.delete(peer);
    this.connected.add(peer);
  }

  down(peer: NodeId, trouble: PeerFailure): void {
    // The failure of a peer that was found silent has been recorded already.
    const wasReachable = this.reaches(peer);
    this.connected.delete(peer);
    if (wasReachable) this.note(peer, trouble, true);
    this.reports.delete(peer);
    this.suspicions.delete(peer);
  }

  /** Records that the peer is silent although still connected. Its last report is void. */
  silence(peer: NodeId, trouble: PeerFailure): void {
    this.note(peer, trouble, true);
    this.reports.delete(peer);
  }

  /** Whether the peer is connected, and has not been found silent. */
  reaches(peer: NodeId): boolean {
    return this.connected.has(peer) && this.suspicions.get(peer)?.isAlive !== false;
  }

  /** Whether the peer is connected, and not suspected. */
  isTrusted(peer: NodeId): boolean {
    return this.connected.has(peer) && !this.suspicions.has(peer);
  }

  /** Whether the peer is reachable, and has shown activity after `since`. */
  isActiveSince(peer: NodeId, since: Milliseconds): boolean {
    return this.reaches(peer) && this.activeAt(peer) > since;
  }

  /** When the peer last showed activity; 0: never. */
  activeAt(peer: NodeId): Milliseconds {
    return Math.max(this.activityAt.get(peer) ?? 0, this.messageAt.get(peer) ?? 0);
  }

  /**
   * Records the activity that the data plane has seen. Call it before using `isActiveSince` between two ticks,
   * which may be far apart.
   */
  recordActivity({ heard, wordsAt }: LinkProgress): void {
    if (heard !== null)
      this.activityAt.set(heard.from, Math.max(heard.at, this.activityAt.get(heard.from) ?? 0));
    for (const peer of this.connected)
      this.activityAt.set(peer, Math.max(wordsAt[peer] ?? 0, this.activityAt.get(peer) ?? 0));
  }

  /**
   * Marks the peer as suspected, and starts to watch the fabric for its activity. Returns false if the peer
   * is not connected.
   */
  suspect(peer: NodeId, now: Milliseconds): boolean {
    if (this.connected.has(peer)) this.suspicions.set(peer, { since: now, isAlive: null });
    return this.connected.has(peer);
  }

  /**
   * Stops suspecting the peer of failure, because the control connection is back and will signal the next
   * failure. Returns whether the peer was suspected.
   */
  clearSuspicion(peer: NodeId): boolean {
    return this.suspicions.delete(peer);
  }

  /**
   * Returns the suspected peers that were newly found alive (true) or dead (false). Call it after
   * `findStuck`, which records their activity.
   * `proofMs`: activity within this time after the suspicion proves nothing, as it may have been in flight.
   * `silenceMs`: a live peer shows activity at least this often.
   */
  resolveSuspicions(now: Milliseconds, proofMs: Milliseconds, silenceMs: Milliseconds): [NodeId, boolean][] {
    const settled: [NodeId, boolean][] = [];
    // After a stall of this process, restart the wait: what arrived meanwhile has not been read yet.
    const stalled = now - this.settledAt > silenceMs / 4;
    this.settledAt = now;
    for (const [peer, suspicion] of this.suspicions) {
      if (stalled) suspicion.since = now;
      const activeAt = this.activeAt(peer);
      const silent = now - Math.max(activeAt, suspicion.since) > silenceMs;
      const active = activeAt > suspicion.since + proofMs;
      if ((!silent && !active) || suspicion.isAlive === !silent) continue;
      suspicion.isAlive = !silent;
      settled.push([peer, !silent]);
    }
    return settled;
  }

  /** Returns the connected members that are not suspected, and have shown activity within the last `ms`. */
  recentlyActive(now: Milliseconds, ms: Milliseconds): NodeId[] {
    const isLively = (peer: NodeId): boolean =>
      !this.suspicions.has(peer) && now - (this.activityAt.get(peer) ?? -Infinity) < ms;
    return [...this.connected].filter(isLively);
  }

  reported(peer: NodeId, report: GuestReport, now: Milliseconds): void {
    this.reports.set(peer, report);
    if (report.phase === 'running') this.guestRanAt.set(peer, now);
  }

  /**
   * Records a refused connection. Refusals repeat, so only the first with each code is kept, with its time.
   */
  refused(peer: NodeId, trouble: PeerFailure): void {
    if (this.link(peer).trouble?.code !== trouble.code) this.note(peer, trouble, false);
  }

  recordMessage(peer: NodeId, now: Milliseconds): void {
    this.messageAt.set(peer, now);
  }

  /**
   * When the peer's last control message arrived; null: it has never been connected. All members send
   * messages at short intervals.
   */
  lastMessageAt(peer: NodeId): Milliseconds | null {
    return this.messageAt.get(peer) ?? null;
  }

  /**
   * Returns the members that are alive, but whose connection is stuck. Either no control message has arrived
   * for `silenceMs`, although all members send them at short intervals, or the member has acknowledged none
   * of the committed entries that it lacks for `ackMs`.
   *
   * This happens when a record in a ring is damaged, for example by a late write of an earlier connection.
   * The reader would wait for that record for ever, and only a new connection ends the wait.
   */
  findStuck(now: Milliseconds, silenceMs: Milliseconds, progress: LinkProgress, ackMs = silenceMs): NodeId[] {
    const { acked, commitOp } = progress;
    this.recordActivity(progress);
    // After a stall of this process, restart the waits: what arrived meanwhile has not been read yet.
    if (now - this.watchedAt > silenceMs / 4) this.resumedAt = now;
    this.watchedAt = now;
    for (const peer of this.connected) {
      const op = acked[peer] ?? null;
      const moved = op !== this.ackedOp.get(peer);
      if (op !== null && moved) this.activityAt.set(peer, now);
      if (op === null || op >= commitOp || moved) this.caughtUpAt.set(peer, now);
      this.ackedOp.set(peer, op);
    }
    const since = (at: Milliseconds | undefined): Milliseconds => Math.max(at ?? 0, this.resumedAt);
    return [...this.connected].filter(
      (peer) =>
        (this.activityAt.get(peer) ?? 0) - since(this.messageAt.get(peer)) > silenceMs ||
        // The peer's messages show that it is alive. A paused peer sends none, and so passes neither test.
        (this.messageAt.get(peer) ?? 0) - since(this.caughtUpAt.get(peer)) > ackMs,
    );
  }

  /** Whether `generation` is the peer's current connection. Messages from an earlier one must be ignored. */
  isCurrent(peer: NodeId, generation: number): boolean {
    return generation === this.generations.get(peer);
  }

  note(peer: NodeId, trouble: PeerFailure, broke: boolean): void {
    this.links.set(peer, { trouble, breaks: this.link(peer).breaks + (broke ? 1 : 0) });
  }

  link(peer: NodeId): PeerLinkState {
    return this.links.get(peer) ?? { trouble: null, breaks: 0 };
  }

  report(peer: NodeId): GuestReport {
    return this.reports.get(peer) ?? noGuest;
  }
}
