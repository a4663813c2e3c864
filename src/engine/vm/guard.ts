/** The guard: connects the health core (src/health/core.ts) to the detectors, the guest and consensus. */
import type { Event, Milliseconds, NodeId } from '../../consensus/types.js';
import type { Observation } from '../../guard/types.js';
import { HealthCore } from '../../health/core.js';
import { announcedFaults, type Fault } from '../../health/faults.js';
import type { Cluster, Decided, HealthEffect, HealthEvent } from '../../health/types.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import { type GuestCondition, mailTags } from '../../wire/engine-mail.js';
import type { Boots } from './boots.js';
import { type GuestKeeper, lapseRetries } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';
import type { Peers } from '../members/peers.js';
import type { Readiness } from './readiness.js';
import { successors, type Survey } from './roster.js';
import type { EngineGuardOptions, EngineOptions, EnginePorts } from '../types.js';

/** Options that disable the detection of host and service faults. */
export const unguarded: EngineGuardOptions = {
  correctedMax: Infinity,
  correctedWindowMs: 1,
  graceMs: 1,
  provenMs: 1,
  forgetMs: 1,
  restarts: 0,
  restartWindowMs: 1,
  silentMs: Infinity,
  muteMs: Infinity,
  logSlowMs: Infinity,
};

/** A member whose guest has one of these status flags delays its candidacy, so others are elected first. */
const delayingConditions: readonly GuestCondition[] = ['diverged', 'lagging', 'host-degraded', 'reserved'];

export interface GuardPorts extends Pick<EnginePorts, 'log' | 'decided' | 'fail'> {
  readonly plane: Pick<DataPlane, 'sendMail'>;
  readonly peers: Pick<Peers, 'connected' | 'reports'>;
  readonly boots: Pick<Boots, 'proposeBoot'>;
  readonly keeper: Pick<
    GuestKeeper,
    'summary' | 'runs' | 'has' | 'end' | 'set' | 'quarantine' | 'setFreezeOnMemoryError'
  >;
  readonly queue: Pick<GuestQueue, 'generations'>;
  readonly readiness: Pick<Readiness, 'cpu'>;
  readonly primary: () => NodeId | null;
  /** Takes a new snapshot of all members' state, and passes it to `Guard.surveyed`. */
  survey(): void;
  step(event: Event): void;
  /** Transfers leadership to the member. Resolves to whether that member now leads. */
  transferTo(member: NodeId): Promise<boolean>;
  /** Requests a prompt tick. */
  requestTick(): void;
}

export class Guard {
  private readonly options: EngineGuardOptions;
  private readonly ports: GuardPorts;
  private readonly self: NodeId;
  private readonly core: HealthCore;
  /** The outcome of the last leadership transfer that the health core requested. */
  private handover = Promise.resolve(false);
  private defersElection = false;
  /**
   * The last setting sent to QEMU, and for which guest: whether to freeze the guest on a host memory error.
   */
  private expendable: { readonly guest: string; readonly is: boolean } | null = null;
  private announced: Fault | null = null;
  private nextAt: Milliseconds = 0;
  /** The entries up to `op` have been waiting for their fsync since the time `since`. */
  private pendingFsync: { readonly op: number; readonly since: Milliseconds } | null = null;
  private watchedAt: Milliseconds = 0;
  private startingAt: Milliseconds = -Infinity;
  private readonly pauseMs: Milliseconds;
  private readonly bypassesLog: boolean;
  private silent = false;
  /** The other members that are in sync, as of the last survey. */
  private inSync: readonly NodeId[] = [];
  /** The service has a request or a connection attempt that it has not answered. */
  private responsePending = false;

  constructor(
    { guard, readiness, core, reportIntervalMs, bypassesLog = false }: EngineOptions,
    ports: GuardPorts,
  ) {
    const { pingMs, hangMs, restartMs } = readiness;
    this.self = core.self;
    this.pauseMs = bounds.silentReports * reportIntervalMs;
    this.bypassesLog = bypassesLog;
    this.options = guard;
    this.ports = ports;
    this.core = new HealthCore({
      ...guard,
      discardAfterMs: {
        QEMU_HUNG: Math.max(restartMs - hangMs, pingMs),
        CHECKPOINT_OVERDUE: Math.max(restartMs - hangMs, pingMs),
        CHECKPOINT_UNLOADABLE: restartMs,
        DISK_FAILED: (lapseRetries + 1) * bounds.diskRetryMs,
      },
      servedMs: Math.min(hangMs, restartMs),
    });
  }

  get faultAt(): number {
    return this.core.faultAt;
  }

  surveyed(now: Milliseconds, cluster: Cluster): void {
    this.inSync = cluster.others.filter(({ inSync }) => inSync).map(({ node }) => node);
    this.step(now, { type: 'surveyed', cluster });
    const defersElection = delayingConditions.some((one) => this.ports.keeper.has(one));
    if (defersElection !== this.defersElection)
      this.ports.step({ type: 'doubt', now, doubtful: defersElection });
    this.defersElection = defersElection;
  }

  observe(now: Milliseconds, observation: Observation): void {
    this.ports.survey();
    this.step(now, { type: 'observed', observation });
    this.ports.requestTick();
  }

  /**
   * Reports that the members in `by` have the correct output, and this primary does not. Resolves to whether
   * one of them now leads.
   */
  contradicted(now: Milliseconds, by: readonly NodeId[]): Promise<boolean> {
    this.handover = Promise.resolve(false);
    this.step(now, { type: 'contradicted', by });
    return this.handover;
  }

  /**
   * Reports a failed service probe. `answered`: the probe got a wrong response. Otherwise it got none, and
   * its request may never have reached the guest.
   */
  probeFailed(now: Milliseconds, detail: string, answered: boolean): void {
    const severity = answered ? 'fatal' : 'recoverable';
    const because = { source: 'probe', scope: 'service', severity, detail } as const;
    // A missing response counts only once the guest is found silent, because the other members need as long
    // to detect the same fault.
    if (answered || this.silent) return this.observe(now, because);
    if (this.responsePending) return;
    const reason = 'the guest has no open request: the probe does not reach it';
    this.carryOut({ type: 'decided', decision: 'note', because, reason, afterMs: 0 }, now);
  }

  /** Records that QEMU has frozen the guest by itself, because the host's memory has failed. */
  onMemoryFailure(detail: string): void {
    const because = { source: 'QEMU', scope: 'host', severity: 'fatal', detail } as const;
    const reason = 'another member has the same guest';
    this.ports.decided({ type: 'decided', decision: 'freeze', because, reason, afterMs: 0 });
  }

  /** Reports that the service fault that the detector `source` observed has ended. */
  recovered(now: Milliseconds, source: string): void {
    this.step(now, { type: 'recovered', source });
  }

  /** Reports that an operator has repaired the host. */
  repaired(now: Milliseconds): void {
    this.ports.survey();
    this.step(now, { type: 'mended' });
  }

  /** Returns why a planned transfer must not go to this member; null: it may. */
  objection(now: Milliseconds, member: NodeId): string | null {
    this.ports.survey();
    return this.core.objection(now, member);
  }

  onMessage(now: Milliseconds, node: NodeId, bytes: Uint8Array): void {
    const fault = announcedFaults[bytes[1] ?? 0];
    if (fault !== undefined) this.step(now, { type: 'announced', node, fault });
  }

  tick(now: Milliseconds, progress: PlaneProgress, survey: Survey): void {
    this.watchLogDisk(now, progress);
    this.step(now, { type: 'tick' });
    const { keeper } = this.ports;
    const runs = keeper.runs;
    // This also covers a newly resynced guest: a checkpoint of a silent guest is silent from the start.
    this.watchReplies(now, progress, runs);
    // Each boot or resync may start a new QEMU process, which needs the setting again.
    const { bootOp, syncOp } = keeper.summary;
    if (runs) this.setExpendable(`${bootOp}/${syncOp}`, successors(survey).length > 0);
    if (this.announced !== null && now >= this.nextAt) this.broadcast(now);
  }

  /**
   * Sets whether QEMU freezes the guest on a host memory error. If no other member could replace the guest,
   * it must handle the error itself.
   */
  private setExpendable(guest: string, is: boolean): void {
    if (this.expendable?.guest === guest && this.expendable.is === is) return;
    this.expendable = { guest, is };
    this.ports.keeper.setFreezeOnMemoryError(is);
  }

  /**
   * Detects a slow log disk. The log writer fsyncs one batch after another, so the entries that are due at
   * any moment should be durable soon afterwards.
   */
  private watchLogDisk(now: Milliseconds, { durableOp, log: { dueOp } }: PlaneProgress): void {
    // A stall of this process is not a fault of its disk.
    const wasPaused = now - this.watchedAt > this.pauseMs;
    this.watchedAt = now;
    if (wasPaused || durableOp >= (this.pendingFsync?.op ?? 0)) this.pendingFsync = null;
    if (this.pendingFsync === null) {
      if (dueOp > durableOp) this.pendingFsync = { op: dueOp, since: now };
      return;
    }
    const ms = now - this.pendingFsync.since;
    if (this.ports.readiness.cpu.unstarvedMs('daemon', ms) < this.options.logSlowMs) return;
    // Restart the measurement, so that each slow period is reported once.
    this.pendingFsync = { op: dueOp, since: now };
    const detail = `an fsync of the log has taken more than ${Math.round(ms)} ms`;
    this.observe(now, { source: 'log disk', scope: 'host', severity: 'recoverable', detail });
  }

  private watchReplies(now: Milliseconds, progress: PlaneProgress, runs: boolean): void {
    const { askedSince, refusesSince, heldSince } = progress;
    // A guest that is still booting owes no response.
    if (this.ports.keeper.has('starting')) this.startingAt = now;
    const since = Math.max(Math.min(askedSince ?? Infinity, refusesSince ?? Infinity), this.startingAt);
    this.responsePending = since !== Infinity;
    const pendingMs = this.silent ? now - since : this.ports.readiness.cpu.unstarvedMs('qemu', now - since);
    // A backup that gets no input has only the primary's open requests, as of its last checkpoint.
    const lacksInput = this.ports.keeper.has('passive') || (this.bypassesLog && progress.role !== 'leading');
    const silent = runs && !lacksInput && pendingMs >= this.options.silentMs;
    // A guest whose response is late gets the flag `quiet`, which delays resyncs from it. That must not
    // happen while its output is held: the output may be waiting for a resync, which would then wait for the
    // guest. After `timeoutMs` only the health core's decision counts, because a request may need no
    // response.
    const timeoutMs = Math.min(this.options.silentMs, bounds.guestMuteMaxMs);
    const quiet = now - since >= this.options.muteMs && now - since < timeoutMs;
    this.ports.keeper.set('quiet', (quiet || this.core.mustNotSpread(now)) && heldSince === null);
    this.ports.keeper.set(
      'owes-response',
      now - since >= Math.min(this.options.graceMs, this.options.silentMs),
    );
    if (silent === this.silent) return;
    this.silent = silent;
    if (!silent) return this.recovered(now, 'replies');
    const what =
      (refusesSince ?? Infinity) <= (askedSince ?? Infinity)
        ? 'has accepted no connection'
        : 'has sent no response';
    const detail = `the service here ${what} for ${Math.round(now - since)} ms`;
    this.observe(now, { source: 'replies', scope: 'service', severity: 'recoverable', detail });
  }

  private step(now: Milliseconds, event: HealthEvent): void {
    const effects: HealthEffect[] = [];
    try {
      this.core.step(now, event, effects);
    } catch (error) {
      return this.ports.fail(`INVARIANT_BROKEN ${messageOf(error)}`);
    }
    for (const effect of effects) this.carryOut(effect, now);
    this.ports.keeper.set('host-degraded', this.core.isDegraded);
    this.ports.keeper.set('suspected', this.core.isUndecided);
  }

  private carryOut(effect: HealthEffect, now: Milliseconds): void {
    const { ports } = this;
    switch (effect.type) {
      case 'decided':
        return this.apply(effect, now);
      case 'announce':
        this.announced = effect.fault;
        return this.broadcast(now);
      case 'may-lead':
        if (effect.node === this.self) return ports.step({ type: 'guest', now, whole: effect.may === true });
        return ports.step({ type: 'peer-guest', now, node: effect.node, whole: effect.may });
      case 'hand-over':
        ports.log('warn', `${effect.cause}: leadership moves to a member without this fault`, {
          to: effect.to,
        });
        this.handover = ports.transferTo(effect.to);
        return;
      case 'pause':
        return ports.log(
          'warn',
          `${effect.cause}: no member is healthier, so the VM waits here for the fault to end`,
        );
      case 'discard':
        return this.discard(effect);
    }
  }

  private discard({ cause, by }: Extract<HealthEffect, { type: 'discard' }>): void {
    const { keeper, queue, log, peers, primary } = this.ports;
    keeper.end(
      by === null
        ? { cause: 'no-state', detail: cause }
        : { cause: 'replaced', fault: cause, by, report: peers.reports.get(by) ?? null, primary: primary() },
      cause === 'QEMU_HUNG' || cause === 'CHECKPOINT_OVERDUE',
    );
    // After a refusal the health core decides again, from a later survey.
    if (keeper.summary.phase !== 'absent') return;
    log('error', `${cause}: the guest is discarded`);
    if (cause === 'DISK_FAILED') queue.generations?.forget();
  }

  private broadcast(now: Milliseconds): void {
    this.nextAt = now + bounds.guardTellMs;
    const message = Uint8Array.of(mailTags.guard, announcedFaults.indexOf(this.announced));
    for (const peer of this.ports.peers.connected) this.ports.plane.sendMail(peer, message);
  }

  private apply(verdict: Decided, now: Milliseconds): void {
    const { decision, because, reason } = verdict;
    const text = `${because.source}: ${because.detail}`;
    const { keeper, boots, log } = this.ports;
    this.ports.decided(verdict);
    log(
      decision === 'note' || decision === 'mend' ? 'info' : 'warn',
      `${text}: ${decision}, since ${reason}`,
    );
    switch (decision) {
      case 'note':
      case 'mend':
      case 'leave':
        return;
      case 'freeze': {
        const isDead = because.scope === 'guest' && because.source === 'QEMU';
        return void keeper.quarantine(
          isDead ? { cause: 'dead', detail: text } : { cause: 'fault', detail: text, inSync: this.inSync },
          because.scope === 'guest' ? 'guest' : 'host',
        );
      }
      case 'heal':
        return keeper.set('unresponsive', true);
      case 'boot':
        // Propose the boot first, so that the next primary knows of it. The quarantine keeps the guest's
        // memory as evidence until the next guest starts.
        boots.proposeBoot({ cause: 'service-failed' }, reason, now);
        return void keeper.quarantine({ cause: 'service-failed', detail: text }, 'guest');
    }
  }
}
