/**
 * Decides which member gets a session (a resync or verification) next, and in which of the data plane's
 * session slots (lanes). Every session starts through this queue. Sessions of different members run
 * concurrently, so a resync that output waits for never queues behind an initial sync or a verification.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { isSlow } from './lag.js';
import type { Cause, PeerFacts, TransferReason } from './types.js';

export interface QueueOptions {
  /** The delay after a failed resync. It doubles with each failure, up to `backOffMaxMs`. */
  readonly backOffMinMs: Milliseconds;
  readonly backOffMaxMs: Milliseconds;
  /** The minimum time between a member's last resync and one that is due to divergence. */
  readonly divergedResyncEveryMs: Milliseconds;
  /** A target counts as failed if its sessions fail, or it does not respond, for this long. */
  readonly failingMs: Milliseconds;
}

/**
 * The data plane's session slots (`kLanes` in native/plane/transfer/transfer.h). Verifications use only lane 0.
 */
export const lanes = [0, 1, 2] as const;

/**
 * A member has at most one pending resync request. A new request replaces one of the same or a lower weight.
 * Nothing is lost by that, because every kind of resync delivers a checkpoint.
 */
const weights: Readonly<Record<TransferReason, number>> = {
  turn: 0,
  fill: 1,
  diverged: 1,
  asked: 1,
  checked: 2,
  mended: 3,
};

export interface Slot {
  readonly peer: NodeId;
  readonly lane: number;
  readonly reason: TransferReason;
}

/**
 * A request for a verification, or for the final disk resync after a shutdown. It waits until no resync uses
 * session slot (lane) 0 or has the same peer. A verification that still waits at `until` is refused.
 */
export interface FirstLaneRequest {
  readonly kind: 'verify' | 'last-sync';
  readonly peer: NodeId;
  readonly until: Milliseconds;
}

export function isBlocked({ peer }: FirstLaneRequest, resyncs: readonly Slot[]): boolean {
  return resyncs.some((one) => one.lane === 0 || one.peer === peer);
}

export interface Pace {
  /** The time per page that the pre-copy rounds examined, whether or not the page was sent. */
  readonly pageMs: Milliseconds;
  /** The time from the guest's pause at the `vm-sync` log entry to the end of the resync. */
  readonly closingMs: Milliseconds;
}

/** Whether a client or an operator waits for a resync of this class. */
export function isUrgent(reason: TransferReason): boolean {
  return reason === 'asked' || reason === 'checked' || reason === 'mended';
}

export function reasonOf(cause: Cause): TransferReason {
  if (cause === 'output' || cause === 'operator' || cause === 'console' || cause === 'handover')
    return 'asked';
  return cause === 'spare' || cause === 'mode' ? 'turn' : cause;
}

/** Whether a resync of this class normally sends only the changes since a recent common checkpoint. */
export function isBrief(reason: TransferReason): boolean {
  return reason === 'asked' || reason === 'turn';
}

export function freeLanes(running: readonly Slot[]): number[] {
  return lanes.filter((lane) => !running.some((one) => one.lane === lane));
}

/**
 * Whether a resync of class `reason` may start now. An urgent one always may. Initial syncs run concurrently,
 * but leave one session slot free for a checkpoint that output waits for. Other non-urgent resyncs run one at
 * a time.
 */
function mayRunBeside(reason: TransferReason, running: readonly Slot[]): boolean {
  const slow = running.filter((one) => !isUrgent(one.reason));
  if (isUrgent(reason) || slow.length === 0) return true;
  return (
    slow.length < lanes.length - 1 &&
    [reason, ...slow.map((one) => one.reason)].every((one) => one === 'fill')
  );
}

/** What the queue keeps about one member as a target of resyncs. */
class Target {
  /** The cause of the pending resync request; null: there is none. */
  cause: Cause | null = null;
  /** Only held output waits for the pending request, so a resync of another member would do as well. */
  forOutput = false;
  /** The time per page in the member's last large pre-copy round; 0: there was none. */
  pageMs: Milliseconds = 0;
  /** The speed of the member's last successful resync, not counting initial syncs. */
  pace: Pace = { pageMs: 0, closingMs: 0 };
  /** The last resync of this member that output waited for was slow, or a later resync was. */
  wasSlow = false;
  /** How often a resync was requested because the member was out of sync, since its last successful one. */
  attempts = 0;
  begunAt: Milliseconds = 0;
  syncedAt: Milliseconds = -Infinity;
  /**
   * After a failure, no resync begins before `until`. After a success, `until` delays only the resyncs that
   * nobody waits for: each resync pauses the guest, and a client may be able to make the guests diverge again
   * at once.
   */
  backOff = { failed: false, until: 0, ms: 0 };
  /** The times of the first and the last failure in the current series of failed resyncs. */
  failures: { readonly first: Milliseconds; readonly last: Milliseconds } | null = null;

  get request(): TransferReason | null {
    return this.cause && reasonOf(this.cause);
  }
}

export class SessionQueue {
  private readonly options: QueueOptions;
  private readonly targets = new Map<NodeId, Target>();
  private firstLane: FirstLaneRequest[] = [];
  private chosenAt: Milliseconds = -Infinity;

  constructor(options: QueueOptions) {
    this.options = options;
  }

  get requests(): Map<NodeId, TransferReason> {
    return new Map(
      [...this.targets].flatMap(([peer, { request }]) => (request === null ? [] : [[peer, request]])),
    );
  }

  /** Discards all resync requests and measurements, which are valid for one view only. */
  beginView(): void {
    this.targets.clear();
    this.chosenAt = -Infinity;
  }

  requestFirstLane(request: FirstLaneRequest): void {
    this.firstLane.push(request);
  }

  /**
   * Returns the verifications and post-shutdown resyncs that will start at the next tick. No other resync may
   * take their session slot (lane 0) or their peer.
   */
  unblocked(resyncs: readonly Slot[]): FirstLaneRequest[] {
    return this.firstLane.filter((one) => !isBlocked(one, resyncs));
  }

  /** Removes and returns the verifications and post-shutdown resyncs that start or are refused now. */
  takeFirstLane(now: Milliseconds, resyncs: readonly Slot[]): FirstLaneRequest[] {
    const due = this.firstLane.filter((one) => !isBlocked(one, resyncs) || now >= one.until);
    this.firstLane = this.firstLane.filter((one) => !due.includes(one));
    return due;
  }

  request(peer: NodeId, cause: Cause): void {
    const target = this.of(peer);
    const reason = reasonOf(cause);
    if (reason !== 'turn')
      target.forOutput = cause === 'output' && (target.forOutput || (target.request ?? 'turn') === 'turn');
    // If the pending request has the same scheduling class, it keeps its original cause.
    if (reason !== target.request && weights[reason] >= weights[target.request ?? 'turn'])
      target.cause = cause;
    if (cause === 'output' || cause === 'spare' || cause === 'diverged') target.attempts++;
    if (isUrgent(reason) && target.backOff.failed) target.backOff = { failed: false, until: 0, ms: 0 };
  }

  /** Withdraws the member's pending resync request, if that has the scheduling class `reason`. */
  cancel(peer: NodeId, reason: TransferReason): void {
    if (this.of(peer).request === reason) this.of(peer).cause = null;
  }

  /** Records the time per page of a large pre-copy round. */
  measured(peer: NodeId, pageMs: Milliseconds): void {
    const target = this.of(peer);
    target.pageMs = pageMs;
    target.pace = { ...target.pace, pageMs };
  }

  wasSlow(peer: NodeId): boolean {
    return this.of(peer).wasSlow;
  }

  /**
   * Records the lag of a resync that has succeeded, or that another has overtaken. A fast resync that nobody
   * waited for proves nothing, so it does not clear `wasSlow`.
   */
  lagged({ peer, reason }: Slot, lagMs: Milliseconds): void {
    if (isSlow(lagMs) || reason === 'asked') this.of(peer).wasSlow = isSlow(lagMs);
  }

  /** Estimates how long a resync of `pages` pages to this peer would take. */
  expectedMs(peer: NodeId, pages: number): Milliseconds {
    const { pageMs, pace } = this.of(peer);
    // A short resync overstates the cost of a page, so the last large round is used if it was faster.
    return pages * Math.min(pace.pageMs, pageMs || Infinity) + pace.closingMs;
  }

  /**
   * Turns a request that only held output waits for into a background request. Returns false if the member
   * has no such request.
   */
  demote(peer: NodeId): boolean {
    const target = this.of(peer);
    if (target.request !== 'asked' || !target.forOutput) return false;
    target.cause = 'spare';
    return true;
  }

  /**
   * Picks the candidate for which to request a resync, or null if none is due yet. Members that were slow, or
   * whose earlier requests have not succeeded, go last. Among equals the most recently resynced one wins,
   * because it needs the least data.
   */
  choose(candidates: readonly NodeId[], cause: 'output' | 'spare', now: Milliseconds): NodeId | null {
    if (now - this.chosenAt < bounds.releaseRetryMs) return null;
    const due = candidates.filter((peer) => cause === 'output' || this.of(peer).backOff.until <= now);
    const isNewer = (a: NodeId, b: NodeId): number => Number(this.of(a).syncedAt > this.of(b).syncedAt);
    const penalty = (peer: NodeId): number => this.of(peer).attempts + Number(this.wasSlow(peer));
    const [next = null] = due.sort((a, b) => penalty(a) - penalty(b) || isNewer(b, a) - isNewer(a, b));
    if (next !== null) this.chosenAt = now;
    return next;
  }

  /** Returns the earliest time at which a diverged member may be resynced. */
  divergedDueAt(peer: NodeId): Milliseconds {
    const { backOff, syncedAt } = this.of(peer);
    return Math.max(backOff.until, syncedAt + this.options.divergedResyncEveryMs);
  }

  /** Picks the resync to start now in addition to those in `running`, or null if there is none. */
  next(
    now: Milliseconds,
    peers: readonly PeerFacts[],
    running: readonly Slot[],
  ): (Slot & { readonly cause: Cause }) | null {
    const due = peers.filter(
      (peer) => this.isDue(peer, now) && !running.some((one) => one.peer === peer.node),
    );
    // Background resyncs go last. Otherwise the order is round-robin, so that a member with constant requests
    // does not starve the initial syncs of others.
    const begunAt = ({ node }: PeerFacts): number => this.of(node).begunAt;
    const isBackground = ({ node }: PeerFacts): number => Number(this.of(node).request === 'turn');
    for (const peer of due.sort((a, b) => isBackground(a) - isBackground(b) || begunAt(a) - begunAt(b))) {
      const target = this.of(peer.node);
      const reason = target.request ?? 'fill';
      if (!mayRunBeside(reason, running)) continue;
      const free = freeLanes(running);
      const lane = reason === 'asked' ? free[0] : free.at(-1);
      if (lane === undefined) continue;
      target.begunAt = now;
      return { peer: peer.node, lane, reason, cause: target.cause ?? 'fill' };
    }
    return null;
  }

  /** Records the speed of a successful resync. */
  paced({ peer, reason }: Slot, pace: Pace): void {
    if (reason !== 'fill') this.of(peer).pace = pace;
  }

  succeeded({ peer, reason }: Slot, now: Milliseconds): void {
    const target = this.of(peer);
    if (weights[target.request ?? 'turn'] <= Math.max(weights[reason], weights.asked)) target.cause = null;
    const divergedAgain = target.attempts > 0 && now - target.syncedAt < bounds.outputHealCalmMs;
    const ms = divergedAgain
      ? doubled(target.backOff.ms, bounds.outputHealWaitMinMs, bounds.outputHealWaitMaxMs)
      : 0;
    target.backOff = { failed: false, until: now + ms, ms };
    target.syncedAt = now;
    target.attempts = 0;
    target.failures = null;
    this.chosenAt = -Infinity;
  }

  failed({ peer, reason }: Slot, now: Milliseconds): void {
    const target = this.of(peer);
    if (reason === 'turn' || reason === 'checked') this.cancel(peer, reason);
    else target.failures = { first: target.failures?.first ?? now, last: now };
    const { backOffMinMs, backOffMaxMs } = this.options;
    const ms = doubled(target.backOff.failed ? target.backOff.ms : 0, backOffMinMs, backOffMaxMs);
    target.backOff = { failed: true, until: now + ms, ms };
  }

  keepsFailing(peer: NodeId): boolean {
    const { failures } = this.of(peer);
    return failures !== null && failures.last - failures.first >= this.options.failingMs;
  }

  private of(peer: NodeId): Target {
    if (!this.targets.has(peer)) this.targets.set(peer, new Target());
    return this.targets.get(peer)!;
  }

  private isDue(peer: PeerFacts, now: Milliseconds): boolean {
    const { request, forOutput, backOff } = this.of(peer.node);
    if (!peer.reachable || peer.booting || peer.blocked === true || (backOff.failed && backOff.until > now))
      return false;
    const urgent = request !== null && isUrgent(request);
    if (peer.queued === 'unawaited') return urgent && !forOutput;
    if (peer.reserved || peer.queued === 'unless-urgent') return urgent;
    if (!peer.upToDate) return true;
    return request !== null && (request !== 'diverged' || this.divergedDueAt(peer.node) <= now);
  }
}

function doubled(ms: Milliseconds, least: Milliseconds, most: Milliseconds): Milliseconds {
  return Math.min(Math.max(2 * ms, least), most);
}
