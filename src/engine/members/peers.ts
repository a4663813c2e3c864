/** What an engine knows of the other members beside consensus: connections, what broke them, and their guests. */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { PlaneProgress } from '../../ports/data-plane.js';
import { noGuest } from '../../wire/engine-mail.js';
import type { GuestReport } from '../../wire/engine-mail.js';
import type { Op } from '../../wire/viewstamp.js';

/** Why a peer's connection, or its feed, came to an end. */
export interface PeerTrouble {
  readonly code: string;
  readonly detail: string;
  readonly at: Milliseconds;
}

export interface PeerLinkState {
  readonly trouble: PeerTrouble | null;
  readonly breaks: number;
}

/** What the fabric says of a peer whose bootstrap connection has ended. */
export interface Doubt {
  /** From here on it is waited for. */
  since: Milliseconds;
  /** null: it is not known yet. */
  lives: boolean | null;
}

export type LinkProgress = Pick<PlaneProgress, 'heard' | 'acked' | 'wordsAt' | 'commitOp'>;

export class Peers {
  readonly connected = new Set<NodeId>();
  readonly reports = new Map<NodeId, GuestReport>();
  /** Connections made to each peer, counted as the data plane counts them. */
  private readonly generations = new Map<NodeId, number>();
  /** When a peer's mail came last, and when anything else showed that it lives. */
  private readonly mailAt = new Map<NodeId, Milliseconds>();
  private readonly lifeAt = new Map<NodeId, Milliseconds>();
  /** When a follower's log had all that is committed, or grew, last. */
  private readonly levelAt = new Map<NodeId, Milliseconds>();
  private readonly ackedOp = new Map<NodeId, Op | null>();
  private watchedAt: Milliseconds = 0;
  private readonly links = new Map<NodeId, PeerLinkState>();
  private readonly doubts = new Map<NodeId, Doubt>();
  private settledAt: Milliseconds = 0;
  /** When each peer's guest was whole last, by its own word. */
  readonly wholeAt = new Map<NodeId, Milliseconds>();

  up(peer: NodeId, now: Milliseconds): void {
    this.doubts.delete(peer);
    this.mailAt.set(peer, now);
    this.lifeAt.set(peer, now);
    this.levelAt.set(peer, now);
    this.generations.set(peer, (this.generations.get(peer) ?? 0) + 1);
    // Whoever is there now has not said how its guest is.
    this.reports.delete(peer);
    this.connected.add(peer);
  }

  down(peer: NodeId, trouble: PeerTrouble): void {
    // Why a silent one broke has been noted already.
    const news = this.reaches(peer);
    this.connected.delete(peer);
    if (news) this.note(peer, trouble, true);
    this.reports.delete(peer);
    this.doubts.delete(peer);
  }

  /** It is connected still, and says nothing: what it said of its guest holds no more. */
  silence(peer: NodeId, trouble: PeerTrouble): void {
    this.note(peer, trouble, true);
    this.reports.delete(peer);
  }

  /** Connected, and not found silent. */
  reaches(peer: NodeId): boolean {
    return this.connected.has(peer) && this.doubts.get(peer)?.lives !== false;
  }

  /** Connected, and not in doubt. */
  isTrusted(peer: NodeId): boolean {
    return this.connected.has(peer) && !this.doubts.has(peer);
  }

  /** It is reached, and has shown a sign of life after `since`. */
  isHeard(peer: NodeId, since: Milliseconds): boolean {
    return this.reaches(peer) && Math.max(this.lifeAt.get(peer) ?? 0, this.mailAt.get(peer) ?? 0) > since;
  }

  /** Before `isHeard` is asked between two ticks, which may be far apart. */
  noteLife({ heard, wordsAt }: LinkProgress): void {
    if (heard !== null) this.lifeAt.set(heard.from, Math.max(heard.at, this.lifeAt.get(heard.from) ?? 0));
    for (const peer of this.connected)
      this.lifeAt.set(peer, Math.max(wordsAt[peer] ?? 0, this.lifeAt.get(peer) ?? 0));
  }

  /** The peer may have ended: from now on the fabric is watched for signs of its life. False: it is not connected. */
  doubt(peer: NodeId, now: Milliseconds): boolean {
    if (this.connected.has(peer)) this.doubts.set(peer, { since: now, lives: null });
    return this.connected.has(peer);
  }

  /** It has been met again: the bootstrap will tell when it ends. Returns whether it was in doubt. */
  trust(peer: NodeId): boolean {
    return this.doubts.delete(peer);
  }

  /**
   * Those in doubt of whom it is known now, or known otherwise than before, whether they live. To be called behind `silent`, which
   * notes the signs. `proofMs`: what was on its way when the doubt began has come by then. `silenceMs`: who lives is heard within it.
   */
  settleDoubts(now: Milliseconds, proofMs: Milliseconds, silenceMs: Milliseconds): [NodeId, boolean][] {
    const settled: [NodeId, boolean][] = [];
    // What came while this process stood still has not been read yet.
    const stood = now - this.settledAt > silenceMs / 4;
    this.settledAt = now;
    for (const [peer, doubt] of this.doubts) {
      if (stood) doubt.since = now;
      const heardAt = Math.max(this.lifeAt.get(peer) ?? 0, this.mailAt.get(peer) ?? 0);
      const silent = now - Math.max(heardAt, doubt.since) > silenceMs;
      const heard = heardAt > doubt.since + proofMs;
      if ((!silent && !heard) || doubt.lives === !silent) continue;
      doubt.lives = !silent;
      settled.push([peer, !silent]);
    }
    return settled;
  }

  /** Connected members that have shown a sign of life within `ms`, and nothing else since. */
  lively(now: Milliseconds, ms: Milliseconds): NodeId[] {
    const isLively = (peer: NodeId): boolean =>
      !this.doubts.has(peer) && now - (this.lifeAt.get(peer) ?? -Infinity) < ms;
    return [...this.connected].filter(isLively);
  }

  reported(peer: NodeId, report: GuestReport, now: Milliseconds): void {
    this.reports.set(peer, report);
    if (report.phase === 'running') this.wholeAt.set(peer, now);
  }

  /** Refusals repeat themselves: since when counts. */
  refused(peer: NodeId, trouble: PeerTrouble): void {
    if (this.link(peer).trouble?.code !== trouble.code) this.note(peer, trouble, false);
  }

  mail(peer: NodeId, now: Milliseconds): void {
    this.mailAt.set(peer, now);
  }

  /** All members send mail at short intervals. null: it has not come to that yet. */
  heardAt(peer: NodeId): Milliseconds | null {
    return this.mailAt.get(peer) ?? null;
  }

  /**
   * Connected members that live and to whom, or from whom, something does not get through for longer than `silenceMs`:
   * mail, which all send at short intervals, or committed entries (`ackMs`). A record that was damaged in a ring, by a late write
   * of an earlier connection say, is waited for for ever: only a new connection has an end of it.
   */
  silent(now: Milliseconds, silenceMs: Milliseconds, progress: LinkProgress, ackMs = silenceMs): NodeId[] {
    const { acked, commitOp } = progress;
    this.noteLife(progress);
    for (const peer of this.connected) {
      const op = acked[peer] ?? null;
      const moved = op !== this.ackedOp.get(peer);
      if (op !== null && moved) this.lifeAt.set(peer, now);
      if (op === null || op >= commitOp || moved) this.levelAt.set(peer, now);
      this.ackedOp.set(peer, op);
      // What came while this process stood still has not been read yet.
      if (now - this.watchedAt > silenceMs / 4) {
        this.mailAt.set(peer, now);
        this.levelAt.set(peer, now);
      }
    }
    this.watchedAt = now;
    return [...this.connected].filter(
      (peer) =>
        (this.lifeAt.get(peer) ?? 0) - (this.mailAt.get(peer) ?? 0) > silenceMs ||
        // By its mail it lives; one that is paused is none of this.
        (this.mailAt.get(peer) ?? 0) - (this.levelAt.get(peer) ?? 0) > ackMs,
    );
  }

  /** What an earlier incarnation of the peer said must not be taken for this one's word. */
  isCurrent(peer: NodeId, generation: number): boolean {
    return generation === this.generations.get(peer);
  }

  note(peer: NodeId, trouble: PeerTrouble, broke: boolean): void {
    this.links.set(peer, { trouble, breaks: this.link(peer).breaks + (broke ? 1 : 0) });
  }

  link(peer: NodeId): PeerLinkState {
    return this.links.get(peer) ?? { trouble: null, breaks: 0 };
  }

  report(peer: NodeId): GuestReport {
    return this.reports.get(peer) ?? noGuest;
  }
}
