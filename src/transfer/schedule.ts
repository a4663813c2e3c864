/**
 * Which member gets a session next, and on which lane of the data plane. Sessions with different members run side by
 * side, so a checkpoint that output waits for never queues behind an initial sync or a verification.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Session } from './source-session.js';
import type { PeerFacts, TransferOptions, TransferReason } from './types.js';

/** As kLanes in native/plane/transfer.h. Verifications, and peers of an older protocol, use the first only. */
export const lanes = [0, 1, 2] as const;

/** A request replaces one of the same weight or less: that session makes a checkpoint too. */
const weights: Readonly<Record<TransferReason, number>> = {
  turn: 0,
  fill: 1,
  diverged: 1,
  asked: 1,
  checked: 2,
  mended: 3,
};

export type Slot = Pick<Session, 'peer' | 'lane' | 'reason'>;

/** A client or an operator waits for it. */
export function isAwaited(reason: TransferReason): boolean {
  return reason === 'asked' || reason === 'checked' || reason === 'mended';
}

export class Schedule {
  readonly requests = new Map<NodeId, TransferReason>();
  private readonly options: TransferOptions;
  /** A guest that diverges again as soon as it is resynced rests until then. */
  private readonly restUntil = new Map<NodeId, Milliseconds>();
  private readonly begunAt = new Map<NodeId, Milliseconds>();
  private readonly backOff = new Map<NodeId, { until: Milliseconds; ms: Milliseconds }>();
  /** When the first and the last of a row of checkpoints failed. */
  private readonly failures = new Map<NodeId, { first: Milliseconds; last: Milliseconds }>();

  constructor(options: TransferOptions) {
    this.options = options;
  }

  request(peer: NodeId, reason: TransferReason): void {
    if (weights[reason] >= weights[this.requests.get(peer) ?? 'turn']) this.requests.set(peer, reason);
    if (isAwaited(reason)) this.backOff.delete(peer);
  }

  /** Picks the session to begin now beside those that are `running`; null: none. */
  next(now: Milliseconds, peers: readonly PeerFacts[], running: readonly Slot[]): Slot | null {
    const due = peers.filter(
      (peer) => this.isDue(peer, now) && !running.some((one) => one.peer === peer.node),
    );
    // In turn: one that is asked for all the time does not keep others from their initial sync.
    const begunAt = ({ node }: PeerFacts): number => this.begunAt.get(node) ?? 0;
    const last = ({ node }: PeerFacts): number => Number(this.requests.get(node) === 'turn');
    for (const peer of due.sort((a, b) => last(a) - last(b) || begunAt(a) - begunAt(b))) {
      const reason = this.requests.get(peer.node) ?? 'fill';
      // Two initial syncs would share the link, and the VM would wait twice as long for its first backup.
      if (!isAwaited(reason) && running.some((one) => !isAwaited(one.reason))) continue;
      const free = freeLanes(peer, running);
      const lane = reason === 'asked' ? free[0] : free.at(-1);
      if (lane === undefined) continue;
      this.begunAt.set(peer.node, now);
      return { peer: peer.node, lane, reason };
    }
    return null;
  }

  succeeded({ peer, reason }: Slot, now: Milliseconds): void {
    const done = Math.max(weights[reason], weights.asked);
    if (weights[this.requests.get(peer) ?? 'turn'] <= done) this.requests.delete(peer);
    this.backOff.delete(peer);
    this.failures.delete(peer);
    this.restUntil.set(peer, now + this.options.healEveryMs);
  }

  failed({ peer, reason }: Slot, now: Milliseconds): void {
    const once = reason === 'turn' || reason === 'checked';
    if (once && this.requests.get(peer) === reason) this.requests.delete(peer);
    if (!once) this.failures.set(peer, { first: this.failures.get(peer)?.first ?? now, last: now });
    const { backOffMinMs, backOffMaxMs } = this.options;
    const ms = Math.min(Math.max(2 * (this.backOff.get(peer)?.ms ?? 0), backOffMinMs), backOffMaxMs);
    this.backOff.set(peer, { until: now + ms, ms });
  }

  keepsFailing(peer: NodeId): boolean {
    const row = this.failures.get(peer);
    return row !== undefined && row.last - row.first >= this.options.failingMs;
  }

  private isDue(peer: PeerFacts, now: Milliseconds): boolean {
    if (
      !peer.reachable ||
      peer.booting ||
      peer.blocked === true ||
      (this.backOff.get(peer.node)?.until ?? 0) > now
    )
      return false;
    const reason = this.requests.get(peer.node);
    if (peer.reserved) return reason !== undefined && isAwaited(reason);
    if (!peer.whole) return true;
    return reason !== undefined && (reason !== 'diverged' || (this.restUntil.get(peer.node) ?? 0) <= now);
  }
}

export function freeLanes({ anyLane }: PeerFacts, running: readonly Slot[]): number[] {
  return lanes.filter((lane) => (anyLane || lane === 0) && !running.some((one) => one.lane === lane));
}
