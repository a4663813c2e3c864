/**
 * Runs all sessions of which this replica is the source. It starts the sessions that the queue picks, and
 * routes events to them.
 */
import { isSlow } from '../backups/lag.js';
import {
  type FirstLaneRequest,
  freeLanes,
  isBlocked,
  isBrief,
  isUrgent,
  reasonOf,
  SessionQueue,
  type Slot,
} from '../backups/session-queue.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { ExtentRun } from '../wire/disk-history.js';
import { firstVerification, sessionId, sessionsPerView } from '../wire/transfer-messages.js';
import { LastSyncSource } from './last-sync.js';
import { ResyncSlices } from './resync-slices.js';
import { type ResyncHost, ResyncSource, type SourceStatus } from './resync-source.js';
import type { Session } from './session.js';
import type {
  SessionEffect,
  SessionRequest,
  SourceEvent,
  SourceFacts,
  SourceSetting,
  TransferOptions,
} from './types.js';
import { VerifySource } from './verify.js';

/**
 * Each kind of session has its own range of a view's session numbers. Those of the final disk resyncs after a
 * shutdown count down.
 */
const firstNumbers = { resync: 1, verify: firstVerification + 1, lastSync: sessionsPerView - 1 };

export class TransferSource implements ResyncHost {
  readonly options: TransferOptions;
  readonly setting: SourceSetting;
  readonly queue: SessionQueue;
  readonly damaged = new Map<NodeId, readonly ExtentRun[]>();
  readonly slices = new ResyncSlices();
  sessions: readonly Session[] = [];
  facts: SourceFacts = { view: 0, canBeSource: false, peers: [] };
  now: Milliseconds = 0;
  out: SessionEffect[] = [];
  private numbers = { ...firstNumbers };

  constructor(options: TransferOptions, setting: SourceSetting) {
    this.options = options;
    this.setting = setting;
    this.queue = new SessionQueue(options);
  }

  /** The running resyncs, the oldest first. */
  get resyncs(): ResyncSource[] {
    return this.sessions.filter((one) => one instanceof ResyncSource);
  }

  get running(): SourceStatus[] {
    return this.resyncs.map(({ status }) => status);
  }

  /**
   * Whether it is useless to wait for a checkpoint of this member: its resyncs keep failing, or its QEMU or
   * disk hangs.
   */
  isFailing(peer: NodeId, now: Milliseconds): boolean {
    return this.resyncs.find((one) => one.peer === peer)?.hangs(now) ?? this.queue.keepsFailing(peer);
  }

  /**
   * Whether this member was slow, and enough faster ones are available for output to rely on instead. The
   * guest is then neither throttled nor kept paused for this member.
   */
  isOutpaced(peer: NodeId, now: Milliseconds): boolean {
    const isBusy = (one: NodeId): boolean =>
      this.slots.some((slot) => slot.peer === one && !isBrief(slot.reason)) ||
      this.resyncs.some((resync) => resync.peer === one && isSlow(resync.lagMs));
    const faster = this.usable(now).filter((one) => !this.queue.wasSlow(one) && !isBusy(one));
    return this.queue.wasSlow(peer) && faster.length >= this.facts.peers.length / 2;
  }

  lagOf({ peer, reason, startedAt, begunPages }: ResyncSource): Milliseconds {
    if (!isBrief(reason)) return 0;
    const others = this.usable(this.now).filter((one) => one !== peer);
    const bestMs = Math.min(...others.map((one) => this.queue.expectedMs(one, begunPages)));
    return Math.max(this.now - startedAt - this.options.switchMs - bestMs, 0);
  }

  step(event: SourceEvent, out: SessionEffect[]): void {
    this.now = event.now;
    this.out = out;
    if (event.type === 'tick') return this.tick(event);
    if (event.type === 'request') return this.request(event);
    for (const session of this.sessions) session.handle(event);
  }

  private request({ peer, cause, extents = [], slices = 0 }: SessionRequest): void {
    if (cause === 'verify' || cause === 'last-sync') {
      assert(cause === 'verify' || this.sessions.length === 0, 'a last sync starts beside no other session');
      this.queue.requestFirstLane({ kind: cause, peer, until: this.now + this.options.progressWaitMs });
      return this.startOnFirstLane();
    }
    const reason = reasonOf(cause);
    if (cause === 'checked') this.damaged.set(peer, extents);
    if (cause === 'mended') this.slices.begin(peer, slices);
    this.queue.request(peer, cause);
    if (!isUrgent(reason)) return;
    const hasLane = this.facts.peers.some(({ node }) => node === peer) && freeLanes(this.slots).length > 0;
    const background = this.resyncs.find((one) => one.reason === 'turn');
    if (background?.peer === peer && reason === 'asked') background.cause = cause;
    else if (!hasLane && background?.mayYield) background.end('another resync has priority');
    this.startResync();
  }

  private tick(facts: SourceFacts): void {
    if (facts.view !== this.facts.view) {
      this.numbers = { ...firstNumbers };
      this.queue.beginView();
    }
    this.facts = facts;
    this.sessions.find((one) => one instanceof VerifySource)?.tick();
    this.startOnFirstLane();
    const before = this.sessions;
    for (const resync of this.resyncs) resync.tick();
    // If a session has just ended, the facts do not reflect that yet, so the next one starts at a later tick.
    if (this.sessions === before) this.startResync();
  }

  /** The members that are healthy enough for output to wait for their resync. */
  private usable(now: Milliseconds): NodeId[] {
    return this.facts.peers
      .filter(({ reachable, reserved, blocked }) => reachable && !reserved && blocked !== true)
      .filter(({ hasFault }) => hasFault !== true)
      .filter(({ node, running }) => !this.isFailing(node, now) && (running || this.isLoading(node)))
      .map(({ node }) => node);
  }

  private isLoading(peer: NodeId): boolean {
    return this.resyncs.some((one) => one.peer === peer && one.op !== 0);
  }

  /**
   * The session slots (lanes) and peers that are in use. Verifications and final disk resyncs after a
   * shutdown are presented to the queue as resyncs of the class `checked` on lane 0.
   */
  private get slots(): Slot[] {
    const { resyncs } = this;
    const others = [
      ...this.sessions.filter(({ kind }) => kind !== 'resync'),
      ...this.queue.unblocked(resyncs),
    ];
    return [...resyncs, ...others.map(({ peer }): Slot => ({ peer, lane: 0, reason: 'checked' }))];
  }

  private startResync(): void {
    const { view, canBeSource, suspected, peers, spared = [] } = this.facts;
    if (!canBeSource || suspected || this.numbers.resync >= firstVerification) return;
    const candidates = peers.filter(({ node }) => !spared.includes(node));
    const slot = this.queue.next(this.now, candidates, this.slots);
    if (slot === null) return;
    const isFree = this.slots.every(({ lane, peer }) => lane !== slot.lane && peer !== slot.peer);
    assert(isFree, 'a lane and a peer have one session at a time');
    const resync = new ResyncSource(this, sessionId(view, this.numbers.resync++), slot.peer);
    this.add(resync).start(slot.lane, slot.cause);
  }

  private startOnFirstLane(): void {
    const { view } = this.facts;
    for (const request of this.queue.takeFirstLane(this.now, this.resyncs)) {
      const { kind, peer } = request;
      if (kind === 'last-sync') {
        this.add(new LastSyncSource(this, sessionId(view, this.numbers.lastSync--), peer)).start();
        continue;
      }
      const why = this.whyNotVerify(request);
      if (why === null)
        this.add(new VerifySource(this, sessionId(view, this.numbers.verify++), peer)).start();
      else this.out.push({ type: 'refuse', why, kind, role: 'source', session: 0, peer });
    }
  }

  private whyNotVerify(request: FirstLaneRequest): string | null {
    if (!this.facts.canBeSource) return "the primary's guest does not run now";
    if (this.sessions.some(({ kind }) => kind === 'verify')) return 'another verification runs';
    if (isBlocked(request, this.resyncs)) return 'a state transfer runs';
    const facts = this.facts.peers.find(({ node }) => node === request.peer);
    if (facts === undefined || !facts.reachable) return 'the replica is unreachable';
    if (!facts.upToDate) return 'its guest is not consistent';
    return this.numbers.verify < sessionsPerView ? null : 'there were too many in this view';
  }

  private add<Started extends Session>(session: Started): Started {
    this.sessions = [...this.sessions, session];
    return session;
  }
}
