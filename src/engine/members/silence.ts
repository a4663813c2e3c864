/**
 * The primary's failure detector for its backups. A member is silent if it has not answered a heartbeat, and
 * a majority has answered one that was sent an election timeout later. So a stall of this host, or the loss of
 * all its links, makes no member silent.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';

export interface SilenceFacts {
  /** When the newest heartbeat was sent that a majority has answered. */
  readonly answeredAt: Milliseconds;
  readonly timeoutMs: Milliseconds;
  /** A member that is reconnecting, or has not promised this view yet, answers no heartbeat. */
  readonly follows: boolean;
  readonly isInSync: boolean;
}

interface Missed {
  /** The member's last sign of life. */
  readonly activeAt: Milliseconds;
  /** When its timeout began. */
  readonly since: Milliseconds;
  readonly wasInSync: boolean;
  isSilent: boolean;
}

export class Silence {
  private readonly missed = new Map<NodeId, Missed>();
  /** The last answer of each member that came over the side channel. */
  private readonly beatAt = new Map<NodeId, Milliseconds>();
  /** For each member, the last silence in which its connection moved to another path. */
  private readonly rerouting = new Map<NodeId, { activeAt: Milliseconds; until: Milliseconds }>();
  private readonly activeOnFabricAt: (peer: NodeId) => Milliseconds;
  private readonly reportTimeoutMs: Milliseconds;

  constructor(activeOnFabricAt: (peer: NodeId) => Milliseconds, reportTimeoutMs: Milliseconds) {
    this.activeOnFabricAt = activeOnFabricAt;
    this.reportTimeoutMs = reportTimeoutMs;
  }

  has(peer: NodeId): boolean {
    const missed = this.missed.get(peer);
    return missed?.isSilent === true && missed.activeAt === this.activeAt(peer);
  }

  /** Whether the member has missed heartbeats for `ms`, and is not silent yet. */
  isLate(peer: NodeId, answeredAt: Milliseconds, ms: Milliseconds): boolean {
    const missed = this.missed.get(peer);
    return missed?.isSilent === false && answeredAt - missed.activeAt >= ms;
  }

  /**
   * On every tick of a primary. After a false alarm, returns when the member was active before it. That is an
   * in-sync member that was silent, and is back without a restart or a new connection.
   */
  watch(peer: NodeId, { answeredAt, timeoutMs, follows, isInSync }: SilenceFacts): Milliseconds | null {
    const activeAt = this.activeAt(peer);
    const before = this.missed.get(peer);
    if (before?.activeAt === activeAt) {
      const isRerouting = answeredAt < (this.rerouting.get(peer)?.until ?? 0);
      before.isSilent ||= answeredAt - before.since >= timeoutMs && !isRerouting;
      return null;
    }
    this.missed.delete(peer);
    if (answeredAt - activeAt > (follows ? 0 : this.reportTimeoutMs))
      this.missed.set(peer, { activeAt, since: answeredAt, wasInSync: isInSync, isSilent: false });
    return before?.isSilent === true && before.wasInSync && follows ? before.activeAt : null;
  }

  /** This replica was elected. `silent`: the former primary, if it has shown no sign of life `since` then. */
  elected(silent: NodeId | null, since: Milliseconds): void {
    this.missed.clear();
    if (silent === null || this.activeAt(silent) > since) return;
    this.missed.set(silent, { activeAt: this.activeAt(silent), since, wasInSync: false, isSilent: true });
  }

  onBeat(peer: NodeId, now: Milliseconds): void {
    this.beatAt.set(peer, now);
  }

  /** The member's connection is moving to another path. That counts once in each silence. */
  onRerouting(peer: NodeId, until: Milliseconds): void {
    const activeAt = this.activeAt(peer);
    if (this.rerouting.get(peer)?.activeAt !== activeAt) this.rerouting.set(peer, { activeAt, until });
  }

  private activeAt(peer: NodeId): Milliseconds {
    return Math.max(this.activeOnFabricAt(peer), this.beatAt.get(peer) ?? 0);
  }
}
