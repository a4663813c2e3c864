/**
 * The source of a state transfer: the primary, which brings members to a full copy of its guest, each in a session of its own.
 *
 *   idle -> opening -> offering -> copying (rounds, the guest runs) -> settling (few pages are left)
 *        -> syncing (vm-sync is in the log) -> pausing -> final (both guests stand still) -> sending -> resuming -> confirming -> idle
 *
 * A session can be given up in every state. What was paused is resumed first; the target finds out by mail, by
 * the end of the connection or the view, or because nothing comes any more.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures, RoundPages } from '../ports/data-plane.js';
import type { Op, View } from '../wire/viewstamp.js';
import { firstVerification, sessionId } from '../wire/transfer-messages.js';
import type { StreamOffer } from '../wire/transfer-messages.js';
import type { Branch } from '../wire/disk-history.js';
import { delaysClients, nextRound, nextSpareRound } from './convergence.js';
import { memoryDeadline } from './defaults.js';
import { RepairSlices } from './repair-slices.js';
import { isSlow } from '../backups/lag.js';
import { freeLanes, isUrgent, reasonOf, ResyncQueue } from '../backups/resync-queue.js';
import type { Slot } from '../backups/resync-queue.js';
import { concerns, sourceNoMore } from './session.js';
import type { Done, PeerEvent } from './session.js';
import { noDisks, paceOf, recordOf, Session, statusOf, sum } from './source-session.js';
import type { Phase, SourceStatus } from './source-session.js';
import type { PeerFacts, TransferReason } from '../backups/types.js';
import type { PauseParts, SourceEffect, SourceEvent, TransferOptions, TransferRecord } from './types.js';

/** While a session that is made in its member's turn gives way to one that is asked for. */
const mayYield: readonly Phase[] = ['opening', 'offering', 'copying', 'settling'];

const longWork: readonly TransferReason[] = ['fill', 'checked', 'mended'];

const isBrief = (reason: TransferReason): boolean => reason === 'asked' || reason === 'turn';

const linkTooSlow = 'its link is too slow for what the guest writes';

export interface SourceSetting {
  /** Fresh for each session. */
  readonly key: () => Uint8Array;
  readonly machine: () => string;
  readonly ramBytes: () => number;
  /** The vm-sync at which this guest and the peer's were equal last; 0: none. */
  readonly baseOf: (peer: NodeId) => Op;
  /** How many pages have changed since then, at most. */
  readonly changedSince: (peer: NodeId) => number;
  /** Of the disks; null: the VM has none, or the peer knows no generations. */
  readonly lineageFor: (peer: NodeId) => readonly Branch[] | null;
  /** Absent: there is no checkpoint stream. */
  readonly streamFor?: (peer: PeerFacts) => StreamOffer;
  /** The member that a verification runs with, on the first lane; null: none runs. */
  readonly verifying: () => NodeId | null;
}

/** Why a session is given up that has compared disks. */
export const damaged = 'its disks differ where the guest has not written';
export const unknown = 'it is not known what has changed since its last resync';

export class TransferSource {
  /** Of this view. */
  queue: ResyncQueue;
  private readonly options: TransferOptions;
  private readonly setting: SourceSetting;
  private sessions: readonly Session[] = [];
  private view: View = 0;
  private count = 0;
  private able = false;
  private runs = false;
  private spared: readonly NodeId[] = [];
  private suspected = false;
  private peers: readonly PeerFacts[] = [];
  /** Their disks hold something else than this host's, and nobody has said which is right: no more than changes go over. */
  private readonly differing = new Set<NodeId>();
  /** Where to begin with comparing their disks, as it was asked for. */
  private readonly compareFrom = new Map<NodeId, number>();
  private readonly slices = new RepairSlices();
  private out: SourceEffect[] = [];

  constructor(options: TransferOptions, setting: SourceSetting) {
    this.options = options;
    this.setting = setting;
    this.queue = new ResyncQueue(options);
  }

  /** The oldest first. */
  get running(): SourceStatus[] {
    return this.sessions.map(statusOf);
  }

  /** Members that a request waits for. */
  get requested(): ReadonlyMap<NodeId, TransferReason> {
    return this.queue.requests;
  }

  /** Waiting for a checkpoint of this member is of no use: they fail, or its QEMU or its disk hangs. */
  isFailing(peer: NodeId, now: Milliseconds): boolean {
    const { failingMs, slowestBytesPerMs } = this.options;
    const s = this.sessions.find((one) => one.peer === peer);
    if (s?.phase === 'offering' && now - (s.preparingAt ?? s.startedAt) > failingMs) return true;
    if (s?.phase === 'confirming') return now - s.stepAt > failingMs + s.figures.bytes / slowestBytesPerMs;
    return this.queue.keepsFailing(peer);
  }

  /** Output is better off with a resync of others, so the guest is neither throttled nor kept waiting for this member. */
  isOutpaced(peer: NodeId, now: Milliseconds): boolean {
    const isBusy = (one: NodeId): boolean =>
      this.setting.verifying() === one ||
      this.sessions.some((s) => s.peer === one && (!isBrief(s.reason) || isSlow(s.lagMs)));
    const faster = this.usable(now).filter((one) => !this.queue.wasSlow(one) && !isBusy(one));
    return this.queue.wasSlow(peer) && faster.length >= this.peers.length / 2;
  }

  step(event: SourceEvent, out: SourceEffect[]): void {
    this.out = out;
    if (event.type === 'tick') return this.tick(event);
    if (event.type === 'request') return this.request(event);
    for (const s of this.sessions.filter((one) => concerns(one, event))) {
      if ('session' in event) this.progress(s, event);
      else this.onPeer(s, event);
    }
  }

  private request({ peer, reason: cause, from = 0, now }: Extract<SourceEvent, { type: 'request' }>): void {
    const reason = reasonOf(cause);
    if (reason === 'checked') this.compareFrom.set(peer, from);
    if (reason === 'mended') this.slices.begin(peer, from);
    this.queue.request(peer, cause);
    if (!isUrgent(reason)) return;
    const facts = this.peers.find(({ node }) => node === peer);
    const hasLane = facts !== undefined && freeLanes(facts, this.slots).length > 0;
    const s = this.sessions.find((one) => one.reason === 'turn');
    if (s?.peer === peer && reason === 'asked') s.reason = reason;
    // From the vm-sync on, the rest is sooner done than undone.
    else if (s !== undefined && !hasLane && mayYield.includes(s.phase))
      this.lose(s, now, 'another resync has priority');
    if (this.able) this.begin(now);
  }

  private tick(event: Extract<SourceEvent, { type: 'tick' }>): void {
    const { now, view, able, spared = [], peers } = event;
    this.peers = peers;
    this.runs = event.runs ?? false;
    this.spared = spared;
    this.suspected = event.suspected ?? false;
    if (view !== this.view) {
      this.view = view;
      this.count = 0;
      this.queue = new ResyncQueue(this.options);
    }
    this.able = able;
    // This host becomes a copy of the one that leads.
    if (event.follows) this.differing.clear();
    const before = this.sessions;
    for (const s of before) this.watch(s, now);
    // The facts are older than the end of a session.
    if (able && this.sessions === before) this.begin(now);
  }

  /** The members whose resync output could wait for. */
  private usable(now: Milliseconds): NodeId[] {
    return this.peers
      .filter(({ reachable, reserved, blocked }) => reachable && !reserved && blocked !== true)
      .filter(({ unready }) => unready !== true)
      .filter(({ node, ready }) => !this.isFailing(node, now) && (ready || this.isLoading(node)))
      .map(({ node }) => node);
  }

  private lagOf({ peer, reason, startedAt, begunPages }: Session, now: Milliseconds): Milliseconds {
    if (!isBrief(reason)) return 0;
    const others = this.usable(now).filter((one) => one !== peer);
    const bestMs = Math.min(...others.map((one) => this.queue.expectedMs(one, begunPages)));
    return Math.max(now - startedAt - this.options.switchMs - bestMs, 0);
  }

  /** Output no longer waits for it. */
  private relieve(s: Session): void {
    this.queue.lagged(s, s.lagMs);
    if (s.reason !== 'asked' || !this.queue.relieve(s.peer)) return;
    s.reason = 'turn';
    this.throttle(s, 0);
  }

  private isLoading(peer: NodeId): boolean {
    return this.sessions.some((one) => one.peer === peer && one.op !== 0);
  }

  private get slots(): readonly Slot[] {
    const peer = this.setting.verifying();
    return peer === null ? this.sessions : [...this.sessions, { peer, lane: 0, reason: 'checked' }];
  }

  private begin(now: Milliseconds): void {
    if (this.suspected || this.count + 1 >= firstVerification) return;
    const peers = this.peers.filter(({ node }) => !this.spared.includes(node));
    const slot = this.queue.next(now, peers, this.slots);
    if (slot === null) return;
    const id = sessionId(this.view, ++this.count);
    const s = Object.assign(new Session({ id, ...slot }, this.setting.key(), now, this.options), slot);
    this.advance(s, now);
    this.sessions = [...this.sessions, s];
    if (s.reason === 'mended') s.slice = this.slices.next(s.peer);
    const brief = s.reason === 'asked' || s.reason === 'turn' || s.reason === 'checked' || s.slice > 0;
    const holdsInput = brief && peers.some(({ node, precious }) => node === s.peer && precious);
    this.out.push({ type: 'open', session: s.id, peer: s.peer, lane: s.lane, holdsInput, key: s.key });
  }

  private watch(s: Session, now: Milliseconds): void {
    const peer = this.peers.find((facts) => facts.node === s.peer);
    if (this.outlastsElection(s, now, this.able && peer?.reachable === true)) return;
    // Every long request is suspected for a moment. A session waits that out, unless it is a checkpoint that pauses a successor.
    const waits = (longWork.includes(s.reason) || peer?.precious !== true) && mayYield.includes(s.phase);
    if (!this.able && s.phase !== 'confirming') return this.lose(s, now, sourceNoMore);
    if (this.suspected && !waits && s.phase !== 'confirming') return this.postpone(s, now);
    // A passive target may have been activated from a later checkpoint.
    if (s.phase === 'confirming' && peer?.reachable && peer.whole && peer.syncOp >= s.op)
      return this.finish(s, now);
    const why = s.whyStuck(now, peer);
    if (why !== null) return this.lose(s, now, why);
    s.lagMs = this.lagOf(s, now);
    s.retryOffer(now, this.out);
    this.propose(s, now);
  }

  /** Only the vm-sync needs leadership. So an initial sync keeps copying for a while without it, and loses nothing to an election. */
  private outlastsElection(s: Session, now: Milliseconds, led: boolean): boolean {
    const copies = s.reason === 'fill' && (s.phase === 'copying' || s.phase === 'settling');
    if (!led) {
      s.unledSince ??= now;
      return copies && this.runs && now - s.unledSince < this.options.failingMs;
    }
    if (s.unledSince !== null && s.phase === 'settling') {
      s.phase = 'copying';
      this.out.push({ type: 'collect', session: s.id });
    }
    s.unledSince = null;
    return false;
  }

  private propose(s: Session, now: Milliseconds): void {
    if (s.phase !== 'settling' || s.unledSince !== null || now < s.proposeAt || this.suspected) return;
    s.phase = 'syncing';
    this.out.push({ type: 'propose', session: s.id, peer: s.peer });
  }

  private onPeer(s: Session, event: PeerEvent): void {
    const { now } = event;
    const why = s.endedBy(event);
    if (why !== null) return this.lose(s, now, why);
    if (event.type !== 'mail' || s.phase !== 'offering') return;
    const { message } = event;
    if (message.type === 'preparing') {
      s.preparingAt = now;
      s.deadline = now + this.options.offerWaitMs;
    }
    if (message.type !== 'accept') return;
    const { based, generation = null } = message;
    const knowsChanges = based || (generation ?? 0) > 0;
    if (s.reason === 'checked' && !knowsChanges) return this.lose(s, now, unknown);
    if (this.differing.has(s.peer) && !knowsChanges && s.reason !== 'mended')
      return this.lose(s, now, `${damaged}, and no operator has chosen the correct ones`);
    s.phase = 'copying';
    s.based = based;
    s.generation = generation;
    s.accepted = true;
    this.advance(s, now);
    this.out.push({ type: 'attach', session: s.id, inbox: message.inbox, ram: message.ram });
    if (message.epoch !== undefined) this.out.push({ type: 'rebase', peer: s.peer, epoch: message.epoch });
    if (!based && generation !== null && generation > 0)
      this.out.push({ type: 'limit-disks', session: s.id, generation });
    if (knowsChanges && s.slice > 0) this.out.push({ type: 'add-slice', session: s.id, slice: s.slice });
    // From here on every change counts: without a base the first round looks at all pages there are.
    this.out.push({ type: 'collect', session: s.id });
  }

  private progress(s: Session, event: Extract<SourceEvent, Done<string>>): void {
    const { now } = event;
    switch (event.type) {
      case 'opened':
        return this.onOpened(s, now, event.inbox);
      case 'collected':
        return this.onCollected(s, now, event.pages);
      case 'round-done':
        s.pendingPages = Math.max(s.pendingPages, event.pending ?? 0);
        return this.onRoundDone(s, now, event.figures);
      case 'copied':
        return this.onFinalTaken(s, now);
      case 'differing':
        s.damage = event.damage;
        return;
      case 'progress':
        s.disks = event;
        return this.onProgress(s, now);
      case 'held':
        if (s.phase !== 'syncing') return;
        s.stepAt = s.heldAt = now;
        // A throttled vCPU sleeps even when paused, and the last collection would wait for it.
        this.throttle(s, 0);
        return s.pause(event.op, now, this.out);
      case 'paused':
        if (s.phase !== 'pausing') return;
        s.phase = 'final';
        this.spent(s, 'stopMs', now);
        this.out.push({ type: 'collect', session: s.id });
        return;
      case 'saved':
        s.saved = true;
        s.parts = { ...s.parts, saveMs: now - s.stepAt };
        return this.sendState(s, now);
      case 'sent':
        if (s.phase !== 'sending') return;
        s.phase = 'resuming';
        this.spent(s, 'sendMs', now);
        s.stateBytes = event.bytes;
        s.covered = event.covered;
        this.out.push({ type: 'resume', session: s.id });
        return;
      case 'resumed':
        if (s.phase !== 'resuming') return;
        s.phase = 'confirming';
        this.spent(s, 'resumeMs', now);
        s.resumed(now);
        return this.awaitTarget(s, now);
      case 'failed':
        return this.lose(s, now, event.why);
    }
  }

  private onOpened(s: Session, now: Milliseconds, inbox: Uint8Array): void {
    if (s.phase !== 'opening') return;
    s.deadline = now + this.options.offerWaitMs;
    // The dirty logs know what guests wrote. What made a guest part may have been something else, a failing
    // memory module say, so all of it is looked at.
    const all = s.reason === 'diverged' || (s.reason === 'mended' && s.slice === 0);
    const lineage = this.setting.lineageFor(s.peer);
    s.offer = {
      type: 'offer',
      session: s.id,
      view: this.view,
      machine: this.setting.machine(),
      ramBytes: this.setting.ramBytes(),
      baseOp: all || s.slice === 1 ? 0 : this.setting.baseOf(s.peer),
      keep: s.reason === 'checked' || this.peers.some(({ node, precious }) => node === s.peer && precious),
      key: s.key,
      inbox,
    };
    if (lineage !== null) s.offer = { ...s.offer, lineage: all ? [] : lineage };
    if (lineage !== null && s.slice === 1) s.offer = { ...s.offer, repairs: true };
    const peer = this.peers.find(({ node, anyLane }) => node === s.peer && anyLane);
    const stream = peer && this.setting.streamFor?.(peer);
    if (stream !== undefined)
      s.offer = { ...s.offer, stream: all || s.slice === 1 ? { ...stream, epochs: [] } : stream };
    s.sendOffer(s.offer, now, this.out);
  }

  /** The target does not see pages arrive in its memory. A repeated offer tells it that they still do. */
  private onProgress(s: Session, now: Milliseconds): void {
    if (s.phase === 'confirming') this.awaitTarget(s, now);
    else if (s.phase === 'copying') this.advance(s, now);
    else return;
    s.repeatOffer(now, this.options.progressWaitMs / 4, this.out);
  }

  private onCollected(s: Session, now: Milliseconds, pages: number): void {
    s.pendingPages += pages;
    const outpaced = this.isOutpaced(s.peer, now);
    const spare =
      !isUrgent(s.reason) &&
      (outpaced || this.peers.some(({ node, spare }) => node === s.peer && spare === true));
    // An initial sync would have to compare all of the guest again.
    const dispensable = spare && s.reason !== 'fill';
    if (s.phase === 'final') {
      if (spare && delaysClients(s, this.options)) return this.lose(s, now, linkTooSlow);
      this.spent(s, 'collectMs', now);
      this.round(s, s.rounds === 0 ? 'since-base' : 'pending', true);
      this.out.push({ type: 'save', session: s.id, op: s.op });
      return;
    }
    if (s.phase !== 'copying') return;
    s.stepAt = now;
    this.advance(s, now);
    if (s.reason === 'checked' && s.rounds > 0 && this.check(s, now)) return;
    const { settledPages } = this.options;
    // What has changed since the last copy is little: both guests may as well stand still for it.
    const hurry = !spare && s.based && (s.reason === 'asked' || s.reason === 'turn');
    const brief = hurry && this.setting.changedSince(s.peer) <= 2 * settledPages;
    if (s.rounds === 0 && !brief) return this.round(s, s.based ? 'since-base' : 'resident', false);
    const throttle = (spare ? nextSpareRound : nextRound)(s, this.options);
    if (throttle !== null) {
      if (dispensable && s.rounds >= 2 * this.options.roundsMax) return this.lose(s, now, linkTooSlow);
      this.throttle(s, throttle);
      return this.round(s, 'pending', false);
    }
    s.phase = 'settling';
    // To say which pages it has changed, the guest has just been held up. It answers what it was asked meanwhile first, so
    // that nobody waits for both. One that changes more than can be followed would only change more.
    s.proposeAt = now + (s.pendingPages <= settledPages && !brief ? this.options.settleMs : 0);
    this.propose(s, now);
  }

  /**
   * Once the changes that both know of have gone over, whatever else differs on their disks is damage, but for what is written
   * meanwhile. The second collection behind the comparison tells surely of that. True: there is still something to do.
   */
  private check(s: Session, now: Milliseconds): boolean {
    const next = ([null, 'disks', 'pending', 'pending'] as const)[s.rounds];
    if (next != null) this.round(s, next, false);
    else if (s.damage.pages === 0) return false;
    else {
      this.differing.add(s.peer);
      this.lose(s, now, damaged);
    }
    return true;
  }

  private round(s: Session, pages: RoundPages, final: boolean): void {
    s.rounds++;
    s.disks = noDisks;
    if (pages !== 'disks') {
      s.roundPages = s.pendingPages;
      s.begunPages += pages === 'since-base' ? this.setting.changedSince(s.peer) : s.roundPages;
      s.pendingPages = 0;
    }
    const from = pages === 'disks' ? (this.compareFrom.get(s.peer) ?? 0) : 0;
    this.out.push({ type: 'round', session: s.id, round: s.rounds, pages, final, from });
  }

  private onRoundDone(s: Session, now: Milliseconds, figures: RoundFigures): void {
    s.figures = sum(s.figures, figures);
    if (s.op !== 0) {
      s.finalFigures = figures;
      return s.phase === 'confirming' ? this.awaitTarget(s, now) : this.onFinalTaken(s, now);
    }
    if (s.phase !== 'copying') return;
    s.roundPages = figures.pages;
    // Neither a throttle nor further rounds would shorten the latency.
    s.roundMs = Math.max(0, now - s.stepAt - (this.options.roundLatencyMs ?? 0));
    if (figures.sent >= this.options.settledPages) {
      s.slowestPageMs = Math.max(s.slowestPageMs, s.roundMs / figures.pages);
      this.queue.measured(s.peer, (now - s.stepAt) / figures.pages);
    }
    this.advance(s, now);
    this.out.push({ type: 'collect', session: s.id });
  }

  private onFinalTaken(s: Session, now: Milliseconds): void {
    if (s.phase !== 'final' || s.finalTaken) return;
    s.finalTaken = true;
    s.parts = { ...s.parts, roundMs: now - s.stepAt };
    this.sendState(s, now);
  }

  /** What has come is put in place, and forced to disks. */
  private awaitTarget(s: Session, now: Milliseconds): void {
    s.stepAt = now;
    s.deadline = memoryDeadline(this.options, now, this.setting.ramBytes() + s.figures.bytes);
    s.deadline += this.options.confirmWaitMs;
  }

  private sendState(s: Session, now: Milliseconds): void {
    if (s.phase !== 'final' || !s.saved || !s.finalTaken) return;
    s.phase = 'sending';
    s.stepAt = now;
    this.out.push({ type: 'send-state', session: s.id, peer: s.peer, op: s.op });
  }

  private throttle(s: Session, percent: number): void {
    if (percent === s.throttle) return;
    s.throttle = percent;
    this.out.push({ type: 'throttle', percent: Math.max(...this.sessions.map((one) => one.throttle)) });
  }

  private spent(s: Session, step: keyof PauseParts, now: Milliseconds): void {
    s.parts = { ...s.parts, [step]: now - s.stepAt };
    s.stepAt = now;
  }

  private advance(s: Session, now: Milliseconds): void {
    s.deadline = memoryDeadline(this.options, now, this.setting.ramBytes());
  }

  private lose(s: Session, now: Milliseconds, why: string): void {
    const record = recordOf(s, s.close(why, now, this.out));
    this.queue.failed(s, now);
    // A repair would stand in the way of the checkpoints that output waits for.
    if (s.slice > 0) this.queue.cancel(s.peer, 'mended');
    this.end(s, record);
  }

  /** The target has not failed, so its request stays, and another session follows. */
  private postpone(s: Session, now: Milliseconds): void {
    const outcome = s.close("it is repeated once the primary's guest is no longer suspected", now, this.out);
    this.end(s, { ...recordOf(s, outcome), continues: true });
  }

  private finish(s: Session, now: Milliseconds): void {
    const own = recordOf(s, s.close(null, now, this.out));
    const record = s.slice === 0 ? own : this.slices.finished(own, s.slice);
    this.queue.succeeded(s, now);
    this.queue.paced(s, paceOf(s, now));
    this.queue.lagged(s, s.lagMs);
    for (const other of this.sessions) if (other !== s && isSlow(other.lagMs)) this.relieve(other);
    if (record.continues === true) this.queue.request(s.peer, 'mended');
    else if (s.reason === 'mended') this.differing.delete(s.peer);
    this.end(s, record);
  }

  private end(s: Session, record: TransferRecord): void {
    this.throttle(s, 0);
    this.sessions = this.sessions.filter((one) => one !== s);
    this.out.push({ type: 'record', record });
  }
}
