/**
 * The source side of a resync, in which the primary makes a member's guest equal to its own. Input stops at a
 * `vm-sync` log entry, which fixes the checkpoint's position in the log. The guest pauses only as for an epoch.
 *
 *   opening -> offering -> copying (pre-copy rounds, while the guest runs) -> settling (few pages remain)
 *     -> syncing (`vm-sync` is proposed) -> pausing (the checkpoint is taken)
 *     -> confirming (the final round is sent from it, and the target loads it)
 */
import { isSlow } from '../backups/lag.js';
import { isBrief, isUrgent, reasonOf, type SessionQueue } from '../backups/session-queue.js';
import type { Cause, TransferReason } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures, RoundPages } from '../ports/data-plane.js';
import type { ExtentRun } from '../wire/disk-history.js';
import type { MessageOf, SessionMessage } from '../wire/session-mail.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';
import { nextInitialSpareRound, nextRound, nextSpareRound } from './convergence.js';
import { type ResyncSlices, sum } from './resync-slices.js';
import { type SourceHost, SourceSession, whyNoLongerSource } from './session.js';
import type { Answer, RoundProgress, ResyncSourceStep, TransferRecord } from './types.js';

type Phase = 'copying' | 'settling' | 'syncing' | 'confirming';

const longWork: readonly TransferReason[] = ['fill', 'checked', 'mended'];

const tooSlow = 'it does not keep up with what the guest writes';

const changesUnknown = 'it is not known what has changed since its last resync';
const notChosen =
  'its disks differ where the guest has not written, and no operator has chosen the correct ones';

const noFigures: RoundFigures = {
  ...{ pages: 0, equal: 0, sent: 0, partial: 0, found: 0, bytes: 0, overheadBytes: 0 },
  ...{ digestNs: 0, waitNs: 0, refineNs: 0, moveNs: 0 },
};
export const noProgress: RoundProgress = { passed: 0, all: 0 };

/** What the resyncs of one source share. */
export interface ResyncHost extends SourceHost {
  readonly queue: SessionQueue;
  readonly resyncs: readonly ResyncSource[];
  /** For each member, the extents that its next resync of the cause `checked` repairs. */
  readonly damaged: ReadonlyMap<NodeId, readonly ExtentRun[]>;
  readonly slices: ResyncSlices;
  isOutpaced(peer: NodeId, now: Milliseconds): boolean;
  lagOf(resync: ResyncSource): Milliseconds;
}

/** The status of a running resync, as shown to operators. */
export interface SourceStatus {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly phase: ResyncSource['phase'];
  readonly reason: TransferReason;
  /** The op of its `vm-sync` log entry; 0: input has not reached that yet. */
  readonly op: Op;
  readonly rounds: number;
  readonly pages: number;
  readonly sent: number;
  readonly pendingPages: number;
  /** The progress of the current copy round, which began at `roundAt`. */
  readonly disks: RoundProgress;
  readonly memory: RoundProgress;
  readonly roundAt: Milliseconds;
  readonly startedAt: Milliseconds;
  readonly lagMs: Milliseconds;
  readonly lane: number;
  readonly generation: number | null;
  readonly throttle: number;
  /** The target stages the incoming pages, and keeps its guest intact until all have arrived. */
  readonly staged: boolean;
  /** The target joins the checkpoint stream. */
  readonly passive: boolean;
  /** The two sides share neither a checkpoint nor a disk generation, so the disks are compared in full. */
  readonly full: boolean;
  /** The two sides share no checkpoint, so all memory in use is compared. */
  readonly comparesAll: boolean;
}

export class ResyncSource extends SourceSession<Phase, ResyncSourceStep, ResyncHost> {
  readonly kind = 'resync';
  lane = 0;
  cause: Cause = 'fill';
  protected offer: MessageOf<'offer'> | null = null;
  /** When the target last reported that it is still preparing its guest; null: it never has. */
  private preparingAt: Milliseconds | null = null;
  /**
   * Since when this replica has not been a primary that the target follows; null: it is one. Only an initial
   * sync survives that, for up to `failingMs`.
   */
  private notLeadingSince: Milliseconds | null = null;
  private based = false;
  /**
   * The newest disk generation that both sides have; 0: there is none; null: the peer or the VM has no
   * generations.
   */
  private generation: number | null = null;
  /** The slice of the disks that this session compares in full (resync-slices.ts); 0: none. */
  private slice = 0;
  /** The vCPU throttle that this session needs, in percent. The guest gets the highest of all sessions. */
  throttle = 0;
  /** How long the most recent round took, without the latency of its round trips. */
  roundMs: Milliseconds = 0;
  slowestPageMs: Milliseconds = 0;
  rounds = 0;
  /** The total number of pages in all rounds that have begun. */
  begunPages = 0;
  /** When the delivery of input to the guest stopped for the final round. */
  private heldAt: Milliseconds = 0;
  /** How long ago a resync of another backup would have completed (src/backups/lag.ts). */
  lagMs: Milliseconds = 0;
  private disks = noProgress;
  private memory = noProgress;
  /** The number of pages in the current round, and the number that were dirtied since it began. */
  roundPages = 0;
  pendingPages = 0;
  /** When the current round began, or the target last made progress with the checkpoint. */
  private stepAt: Milliseconds = 0;
  private figures = noFigures;
  private finalFigures = noFigures;
  private stateBytes = 0;
  private covered = 0;
  private postponed = false;

  get reason(): TransferReason {
    return reasonOf(this.cause);
  }

  /**
   * Whether the session may be aborted for a more urgent one. Once the final pause is proposed, finishing is
   * quicker.
   */
  get mayYield(): boolean {
    return ['opening', 'offering', 'copying', 'settling'].includes(this.phase);
  }

  get status(): SourceStatus {
    return {
      session: this.id,
      peer: this.peer,
      phase: this.phase,
      reason: this.reason,
      op: this.op,
      rounds: this.rounds,
      pages: this.figures.pages,
      sent: this.figures.sent,
      pendingPages: this.pendingPages,
      disks: this.disks,
      memory: this.memory,
      roundAt: this.stepAt,
      startedAt: this.startedAt,
      lagMs: this.lagMs,
      lane: this.lane,
      generation: this.generation,
      throttle: this.throttle,
      staged: this.offer?.keep ?? true,
      passive: this.offer?.stream?.passive ?? false,
      comparesAll: this.accepted && !this.based,
      full: this.accepted && !this.based && (this.generation ?? 0) === 0,
    };
  }

  start(lane: number, cause: Cause): void {
    this.lane = lane;
    this.cause = cause;
    this.allowScan();
    if (cause === 'mended') this.slice = this.host.slices.next(this.peer);
    const brief = isBrief(this.reason) || cause === 'checked' || this.slice > 0;
    const holdsInput = brief && this.target?.mustStage === true;
    const urgent = this.target?.spare === false;
    this.emit({ type: 'open', lane, holdsInput, urgent, key: this.key });
  }

  /** Returns whether the target's QEMU or disk hangs, or null if the current phase gives no evidence. */
  hangs(now: Milliseconds): boolean | null {
    const { failingMs, slowestBytesPerMs } = this.host.options;
    if (this.phase === 'offering' && now - (this.preparingAt ?? this.startedAt) > failingMs) return true;
    if (this.phase !== 'confirming') return null;
    return now - this.stepAt > failingMs + this.figures.bytes / slowestBytesPerMs;
  }

  tick(): void {
    const peer = this.target;
    if (this.outlastsElection(this.host.facts.canBeSource && peer?.reachable === true)) return;
    // Any slow request makes health monitoring suspect the guest for a moment. A session that has not
    // proposed its final pause waits until that is decided. The exception is a short resync of a backup that
    // protection depends on: it keeps a possible successor paused, so it is postponed.
    const waits = (longWork.includes(this.reason) || peer?.mustStage !== true) && this.mayYield;
    if (!this.host.facts.canBeSource && this.phase !== 'confirming') return this.end(whyNoLongerSource);
    if (this.host.facts.suspected && !waits && this.phase !== 'confirming') return this.postpone();
    // The target may report a later checkpoint than this session's: a passive target may already have been
    // activated from a later checkpoint.
    if (this.phase === 'confirming' && peer?.reachable && peer.upToDate && peer.syncOp >= this.op)
      return this.end(null);
    if (!this.supervise(peer?.reachable === true)) return;
    this.lagMs = this.host.lagOf(this);
    if (peer?.unneeded === true) this.demote();
    this.propose();
  }

  /**
   * Returns true while an initial sync continues although this replica does not lead its target. Only
   * proposing the `vm-sync` log entry for the final pause needs leadership, so the rounds continue for up to
   * `failingMs`, and an election costs no progress.
   */
  private outlastsElection(leadsTarget: boolean): boolean {
    const copies = this.reason === 'fill' && (this.phase === 'copying' || this.phase === 'settling');
    if (!leadsTarget) {
      const { now, facts, options } = this.host;
      this.notLeadingSince ??= now;
      return copies && facts.runs === true && now - this.notLeadingSince < options.failingMs;
    }
    if (this.notLeadingSince !== null && this.phase === 'settling') {
      this.phase = 'copying';
      this.emit({ type: 'collect' });
    }
    this.notLeadingSince = null;
    return false;
  }

  private propose(): void {
    if (this.phase !== 'settling' || this.notLeadingSince !== null || this.host.facts.suspected) return;
    this.phase = 'syncing';
    this.emit({ type: 'propose' });
  }

  protected override onMessage(message: SessionMessage): void {
    if (message.type !== 'preparing' || this.phase !== 'offering') return super.onMessage(message);
    this.preparingAt = this.host.now;
    this.allow('offerWaitMs');
  }

  protected onAccept(message: MessageOf<'accept'>): void {
    const { based, generation = null } = message;
    const knowsChanges = based || (generation ?? 0) > 0;
    // Without a common state the whole disks would be overwritten, and the target's may be the right ones elsewhere.
    if (this.reason === 'checked' && !knowsChanges) return this.end(changesUnknown);
    const differs = this.host.facts.differing?.includes(this.peer) === true;
    if (differs && !knowsChanges && this.reason !== 'mended') return this.end(notChosen);
    this.phase = 'copying';
    this.based = based;
    this.generation = generation;
    this.allowScan();
    this.emit({ type: 'attach', inbox: message.inbox, ram: message.ram });
    if (message.epoch !== undefined) this.emit({ type: 'rebase', epoch: message.epoch });
    if (!based && generation !== null && generation > 0) this.emit({ type: 'limit-disks', generation });
    if (knowsChanges && this.slice > 0) this.emit({ type: 'add-slice', slice: this.slice });
    if (this.reason === 'checked')
      this.emit({ type: 'add-extents', extents: this.host.damaged.get(this.peer) ?? [] });
    // Collect the dirty log now, so that every later change is tracked. Without a common checkpoint, the
    // first round examines all pages.
    this.emit({ type: 'collect' });
  }

  protected onAnswer(answer: Answer): void {
    switch (answer.type) {
      case 'opened':
        return this.onOpened(answer.inbox);
      case 'collected':
        return this.onCollected(answer.pages);
      case 'round-done':
        this.pendingPages = Math.max(this.pendingPages, answer.pending ?? 0);
        return this.onRoundDone(answer.figures);
      case 'progress':
        this.disks = answer;
        this.memory = answer.memory ?? noProgress;
        return this.onProgress();
      case 'held':
        return this.onHeld(answer.op);
      case 'captured':
        return this.onCaptured(answer);
      default:
        return;
    }
  }

  private onOpened(inbox: Uint8Array): void {
    if (this.phase !== 'opening') return;
    this.allow('offerWaitMs');
    // The dirty logs show only what the guests wrote. A divergence may have another cause, such as a failing
    // memory module, so everything is compared.
    const all = this.reason === 'diverged' || (this.reason === 'mended' && this.slice === 0);
    const lineage = this.host.setting.lineageFor(this.peer);
    this.offer = {
      type: 'offer',
      session: this.id,
      view: this.host.facts.view,
      machine: this.host.setting.machine(this.kind),
      ramBytes: this.host.setting.ramBytes(),
      baseOp: all || this.slice === 1 ? 0 : this.host.setting.baseOf(this.peer),
      keep: this.reason === 'checked' || this.target?.mustStage === true,
      key: this.key,
      inbox,
    };
    if (lineage !== null) this.offer = { ...this.offer, lineage: all ? [] : lineage };
    if (lineage !== null && this.slice === 1) this.offer = { ...this.offer, repairs: true };
    const { target } = this;
    const stream = target && this.host.setting.streamFor?.(target);
    if (stream !== undefined)
      this.offer = { ...this.offer, stream: all || this.slice === 1 ? { ...stream, epochs: [] } : stream };
    this.phase = 'offering';
    this.sendOffer();
  }

  /**
   * Extends the deadline on progress. The target does not notice one-sided writes to its memory, so the
   * session's offer message is repeated as a keep-alive.
   */
  private onProgress(): void {
    if (this.phase === 'confirming') this.awaitTarget();
    else if (this.phase === 'copying') this.allowScan();
    else return;
    this.sendOffer(this.host.options.progressWaitMs / 4);
  }

  private onCollected(pages: number): void {
    this.pendingPages += pages;
    const outpaced = this.host.isOutpaced(this.peer, this.host.now);
    const spare = !isUrgent(this.reason) && (outpaced || this.target?.spare === true);
    // A spare backup's resync may be aborted if it does not converge. An initial sync may not, because it
    // would have to compare the entire guest again.
    const dispensable = spare && this.reason !== 'fill';
    if (this.phase !== 'copying') return;
    this.stepAt = this.host.now;
    this.allowScan();
    // The target adds its own changes to the first round, so that is never the final one.
    if (this.rounds === 0) return this.round(this.based ? 'since-base' : 'resident');
    const next = dispensable ? nextSpareRound : spare ? nextInitialSpareRound : nextRound;
    const throttle = next(this, this.host.options);
    if (throttle !== null) {
      if (dispensable && this.rounds >= 2 * this.host.options.roundsMax) return this.end(tooSlow);
      this.setThrottle(throttle);
      return this.round('pending');
    }
    this.phase = 'settling';
    this.propose();
  }

  private countRound(pages: RoundPages): void {
    this.rounds++;
    this.disks = this.memory = noProgress;
    this.roundPages = this.pendingPages;
    this.begunPages += pages === 'since-base' ? this.host.setting.changedSince(this.peer) : this.roundPages;
    this.pendingPages = 0;
  }

  private round(pages: RoundPages): void {
    this.countRound(pages);
    this.emit({ type: 'round', round: this.rounds, pages, final: false });
  }

  private onHeld(op: Op): void {
    if (this.phase !== 'syncing') return;
    this.phase = 'pausing';
    this.op = op;
    this.stepAt = this.heldAt = this.host.now;
    this.allow('pauseMaxMs');
    this.countRound('pending');
    this.emit({ type: 'capture', op, round: this.rounds });
  }

  private onCaptured({ pauseMs, bytes, covered }: Extract<Answer, { type: 'captured' }>): void {
    if (this.phase !== 'pausing') return;
    this.phase = 'confirming';
    this.pauseMs = pauseMs;
    this.stateBytes = bytes;
    this.covered = covered;
    this.emit({ type: 'send-state' });
    this.setThrottle(0);
    this.awaitTarget();
  }

  private onRoundDone(figures: RoundFigures): void {
    this.figures = sum(this.figures, figures);
    if (this.op !== 0) {
      this.finalFigures = figures;
      return this.awaitTarget();
    }
    if (this.phase !== 'copying') return;
    this.roundPages = figures.pages;
    // The round trips' latency is subtracted, because neither a throttle nor further rounds would shorten it.
    this.roundMs = Math.max(0, this.host.now - this.stepAt - (this.host.options.roundLatencyMs ?? 0));
    if (figures.sent >= this.host.options.settledPages) {
      this.slowestPageMs = Math.max(this.slowestPageMs, this.roundMs / figures.pages);
      this.host.queue.measured(this.peer, (this.host.now - this.stepAt) / figures.pages);
    }
    this.allowScan();
    this.emit({ type: 'collect' });
  }

  /** Sets the deadline for the target to apply what it has received, and to fsync its disks. */
  private awaitTarget(): void {
    this.stepAt = this.host.now;
    this.allowScan(this.figures.bytes);
    this.deadline += this.host.options.confirmWaitMs;
  }

  private setThrottle(percent: number): void {
    if (percent === this.throttle) return;
    this.throttle = percent;
    this.emit({ type: 'throttle', percent: Math.max(0, ...this.host.resyncs.map((one) => one.throttle)) });
  }

  /**
   * Turns this into a background resync if only output waited for it, and another backup covers that now.
   */
  private demote(): void {
    if (this.reason !== 'asked' || !this.host.queue.demote(this.peer)) return;
    this.cause = 'spare';
    this.setThrottle(0);
  }

  /**
   * Aborts the session without counting a failure of the target. Its request stays, so another session
   * follows.
   */
  private postpone(): void {
    this.postponed = true;
    this.end("it is repeated once the primary's guest is no longer suspected");
  }

  protected onEnded(why: string | null): void {
    const { queue, now } = this.host;
    let record = this.recordOf(why);
    if (why === null) record = this.succeed(record);
    else if (this.postponed) record = { ...record, continues: true };
    else {
      queue.failed(this, now);
      // A failed repair is not retried, because it would delay the checkpoints that output waits for.
      if (this.slice > 0) queue.cancel(this.peer, 'mended');
    }
    this.setThrottle(0);
    this.emit({ type: 'record', record });
  }

  private succeed(own: TransferRecord): TransferRecord {
    const { queue, slices, resyncs, now } = this.host;
    const record = this.slice === 0 ? own : slices.finished(own, this.slice);
    const pageMs = (this.heldAt - this.startedAt) / Math.max(1, this.figures.pages);
    queue.succeeded(this, now);
    queue.paced(this, { pageMs, closingMs: now - this.heldAt });
    queue.lagged(this, this.lagMs);
    for (const other of resyncs.filter(({ lagMs }) => isSlow(lagMs))) {
      queue.lagged(other, other.lagMs);
      other.demote();
    }
    if (record.continues === true) queue.request(this.peer, 'mended');
    return record;
  }

  private recordOf(why: string | null): TransferRecord {
    const { cause, reason, based, rounds, stateBytes, covered, figures, finalFigures } = this;
    const last = { finalPages: finalFigures.pages, finalSent: finalFigures.sent };
    const outcome = this.outcome(why);
    return { ...figures, ...outcome, ...last, cause, reason, based, rounds, stateBytes, covered };
  }
}
