/**
 * Which member gets a session next, and on which lane of the data plane. No session starts anywhere else. Those of different
 * members run side by side, so one that output waits for never queues behind an initial sync or a verification.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { isSlow } from './lag.js';
import type { Cause, PeerFacts, TransferReason } from './types.js';

export interface QueueOptions {
  /** After a resync that failed. It doubles up to the second. */
  readonly backOffMinMs: Milliseconds;
  readonly backOffMaxMs: Milliseconds;
  /** At least so long after its last resync, a diverged member gets the next. */
  readonly healEveryMs: Milliseconds;
  /** A target whose sessions fail, or that does not answer, for so long has failed. */
  readonly failingMs: Milliseconds;
}

/** As kLanes in native/plane/transfer/transfer.h. Verifications, and peers of an older protocol, use the first only. */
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

export interface Slot {
  readonly peer: NodeId;
  readonly lane: number;
  readonly reason: TransferReason;
}

/** A verification or a last sync. It waits until no resync has the first lane or its peer, and is refused at `until`. */
export interface FirstLaneRequest {
  readonly kind: 'verify' | 'last-sync';
  readonly peer: NodeId;
  readonly until: Milliseconds;
}

export function isBlocked({ peer }: FirstLaneRequest, resyncs: readonly Slot[]): boolean {
  return resyncs.some((one) => one.lane === 0 || one.peer === peer);
}

export interface Pace {
  /** For each page that the rounds looked at, sent or not. */
  readonly pageMs: Milliseconds;
  /** From the vm-sync to the end. */
  readonly closingMs: Milliseconds;
}

/** A client or an operator waits for it. */
export function isUrgent(reason: TransferReason): boolean {
  return reason === 'asked' || reason === 'checked' || reason === 'mended';
}

export function reasonOf(cause: Cause): TransferReason {
  if (cause === 'output' || cause === 'operator' || cause === 'console' || cause === 'handover')
    return 'asked';
  return cause === 'spare' || cause === 'mode' ? 'turn' : cause;
}

/** It sends only what has changed since a recent common state. */
export function isBrief(reason: TransferReason): boolean {
  return reason === 'asked' || reason === 'turn';
}

export function freeLanes({ anyLane }: PeerFacts, running: readonly Slot[]): number[] {
  return lanes.filter((lane) => (anyLane || lane === 0) && !running.some((one) => one.lane === lane));
}

/** Initial syncs run side by side, and leave one lane for a checkpoint that output waits for. Other slow work takes turns. */
function mayRunBeside(reason: TransferReason, running: readonly Slot[]): boolean {
  const slow = running.filter((one) => !isUrgent(one.reason));
  if (isUrgent(reason) || slow.length === 0) return true;
  return (
    slow.length < lanes.length - 1 &&
    [reason, ...slow.map((one) => one.reason)].every((one) => one === 'fill')
  );
}

class Target {
  /** Of the pending request. */
  cause: Cause | null = null;
  /** Only output waits for that request, so another member would do as well. */
  forOutput = false;
  /** The time that a page took in its last large round; 0: there was none. */
  pageMs: Milliseconds = 0;
  /** Of its last resync, an initial sync excepted. */
  pace: Pace = { pageMs: 0, closingMs: 0 };
  /** Its last resync that output has waited for was slow, or a later one was. */
  wasSlow = false;
  /** Since its last resync: how often it was asked for because it was out of sync. */
  attempts = 0;
  begunAt: Milliseconds = 0;
  syncedAt: Milliseconds = -Infinity;
  /**
   * After a failure, no resync begins before `until`. After a success it holds back only those that nobody waits for: each pauses
   * the guest, and a client may be able to make guests diverge again at once.
   */
  backOff = { failed: false, until: 0, ms: 0 };
  /** When the first and the last of a row of resyncs failed. */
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

  /** Resync requests and measurements lapse with the view. */
  beginView(): void {
    this.targets.clear();
    this.chosenAt = -Infinity;
  }

  requestFirstLane(request: FirstLaneRequest): void {
    this.firstLane.push(request);
  }

  /** These start at the next tick, so no resync may take their lane or peer. */
  unblocked(resyncs: readonly Slot[]): FirstLaneRequest[] {
    return this.firstLane.filter((one) => !isBlocked(one, resyncs));
  }

  /** Removes and returns the requests that are to start or be refused now. */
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
    // Within a class the first caller's cause stays.
    if (reason !== target.request && weights[reason] >= weights[target.request ?? 'turn'])
      target.cause = cause;
    if (cause === 'output' || cause === 'spare' || cause === 'diverged') target.attempts++;
    if (isUrgent(reason) && target.backOff.failed) target.backOff = { failed: false, until: 0, ms: 0 };
  }

  /** Withdraws the member's request, if it has this reason. */
  cancel(peer: NodeId, reason: TransferReason): void {
    if (this.of(peer).request === reason) this.of(peer).cause = null;
  }

  measured(peer: NodeId, pageMs: Milliseconds): void {
    const target = this.of(peer);
    target.pageMs = pageMs;
    target.pace = { ...target.pace, pageMs };
  }

  wasSlow(peer: NodeId): boolean {
    return this.of(peer).wasSlow;
  }

  /** A resync has succeeded, or another has overtaken it. A short one that nobody waited for proves nothing. */
  lagged({ peer, reason }: Slot, lagMs: Milliseconds): void {
    if (isSlow(lagMs) || reason === 'asked') this.of(peer).wasSlow = isSlow(lagMs);
  }

  /** How long a resync of so many pages would take. */
  expectedMs(peer: NodeId, pages: number): Milliseconds {
    const { pageMs, pace } = this.of(peer);
    // A short resync overstates the cost of a page.
    return pages * Math.min(pace.pageMs, pageMs || Infinity) + pace.closingMs;
  }

  /** Makes a request that only output waits for one that nobody does. False: there is none. */
  demote(peer: NodeId): boolean {
    const target = this.of(peer);
    if (target.request !== 'asked' || !target.forOutput) return false;
    target.cause = 'spare';
    return true;
  }

  /** Whom to request; null: nobody yet. A member that was asked in vain or was slow lets another go first, and the newest state needs the least. */
  choose(candidates: readonly NodeId[], cause: 'output' | 'spare', now: Milliseconds): NodeId | null {
    if (now - this.chosenAt < bounds.releaseRetryMs) return null;
    const due = candidates.filter((peer) => cause === 'output' || this.of(peer).backOff.until <= now);
    const isNewer = (a: NodeId, b: NodeId): number => Number(this.of(a).syncedAt > this.of(b).syncedAt);
    const penalty = (peer: NodeId): number => this.of(peer).attempts + Number(this.wasSlow(peer));
    const [next = null] = due.sort((a, b) => penalty(a) - penalty(b) || isNewer(b, a) - isNewer(a, b));
    if (next !== null) this.chosenAt = now;
    return next;
  }

  /** When a member that has diverged gets its resync. */
  divergedDueAt(peer: NodeId): Milliseconds {
    const { backOff, syncedAt } = this.of(peer);
    return Math.max(backOff.until, syncedAt + this.options.healEveryMs);
  }

  /** Picks the resync to begin now beside those that are `running`; null: none. */
  next(
    now: Milliseconds,
    peers: readonly PeerFacts[],
    running: readonly Slot[],
  ): (Slot & { readonly cause: Cause }) | null {
    const due = peers.filter(
      (peer) => this.isDue(peer, now) && !running.some((one) => one.peer === peer.node),
    );
    // In turn: one that is asked for all the time does not keep others from their initial sync.
    const begunAt = ({ node }: PeerFacts): number => this.of(node).begunAt;
    const last = ({ node }: PeerFacts): number => Number(this.of(node).request === 'turn');
    for (const peer of due.sort((a, b) => last(a) - last(b) || begunAt(a) - begunAt(b))) {
      const target = this.of(peer.node);
      const reason = target.request ?? 'fill';
      if (!mayRunBeside(reason, running)) continue;
      const free = freeLanes(peer, running);
      const lane = reason === 'asked' ? free[0] : free.at(-1);
      if (lane === undefined) continue;
      target.begunAt = now;
      return { peer: peer.node, lane, reason, cause: target.cause ?? 'fill' };
    }
    return null;
  }

  /** After a resync that has succeeded. */
  paced({ peer, reason }: Slot, pace: Pace): void {
    if (reason !== 'fill') this.of(peer).pace = pace;
  }

  succeeded({ peer, reason }: Slot, now: Milliseconds): void {
    const target = this.of(peer);
    if (weights[target.request ?? 'turn'] <= Math.max(weights[reason], weights.asked)) target.cause = null;
    const again = target.attempts > 0 && now - target.syncedAt < bounds.outputHealCalmMs;
    const ms = again ? doubled(target.backOff.ms, bounds.outputHealWaitMinMs, bounds.outputHealWaitMaxMs) : 0;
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
    if (!peer.whole) return true;
    return request !== null && (request !== 'diverged' || this.divergedDueAt(peer.node) <= now);
  }
}

function doubled(ms: Milliseconds, least: Milliseconds, most: Milliseconds): Milliseconds {
  return Math.min(Math.max(2 * ms, least), most);
}
