/**
 * The VM's side of a replica's engine. It builds the parts that look after the guest, routes log entries and reports to
 * them, and gives all of them the same survey of the cluster. The rules are in src/guest.
 */
import type { CoreStatus } from '../consensus/core.js';
import type { Event, Milliseconds, NodeId } from '../consensus/types.js';
import { ProtectionWatch } from '../guest/announcements.js';
import type { BackupMode } from '../backups/mode.js';
import { bootModes } from '../guest/boot-policy.js';
import type { Verdict } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import { entryKinds } from '../ports/data-plane.js';
import type { PlaneEvent, PlaneProgress } from '../ports/data-plane.js';
import type { StreamEvent } from '../ports/stream.js';
import { verdictProtocol } from '../wire/engine-mail.js';
import type { GuestPhase, GuestReport, HostReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import { Backups } from './backups/backups.js';
import { Boots } from './vm/boots.js';
import type { LeadingFacts } from './vm/boots.js';
import type { FsyncTimes } from './deadlines.js';
import type { Detection } from './members/detection.js';
import { DiskGrowth } from './sessions/disk-growth.js';
import { DiskMarks } from './vm/disk-marks.js';
import { DiskRecord } from './vm/disk-record.js';
import { Guard } from './vm/guard.js';
import { GuestKeeper } from './vm/guest-keeper.js';
import { GuestQueue } from './vm/guest-queue.js';
import { clusterOf } from './vm/health-facts.js';
import { IdlePace } from './idle-pace.js';
import { InputBarrier } from './backups/input-barrier.js';
import { LanWatch } from './vm/lan-watch.js';
import { LastSync } from './sessions/last-sync.js';
import { MemberChanges } from './vm/member-changes.js';
import { OutputChecks } from './backups/outputs.js';
import type { Peers } from './members/peers.js';
import { PlannedTransfer } from './backups/planned-transfer.js';
import { Power } from './vm/power.js';
import { hasImageRoom, Readiness } from './vm/readiness.js';
import { Reporter } from './vm/reporter.js';
import { isHere, Roster, successors } from './vm/roster.js';
import type { Survey } from './vm/roster.js';
import { ShapeChange } from './vm/shape-change.js';
import type { SharedMembership } from './members/shared-membership.js';
import { SharedRecord } from './members/shared-record.js';
import { branchIdOf } from './sessions/resync-source-steps.js';
import { SessionDriver } from './sessions/driver.js';
import { StreamDisks } from './vm/stream-disks.js';
import type { EngineOptions, EnginePorts } from './types.js';

export interface VmPorts extends EnginePorts {
  readonly peers: Peers;
  readonly membership: SharedMembership;
  readonly detection: Detection;
  readonly latency: FsyncTimes;
  leaseMs(): Milliseconds;
  isDurable(): boolean;
  now(): Milliseconds;
  stopped(): boolean;
  consensus(): CoreStatus;
  step(event: Event): void;
  /** Returns whether the member leads now. */
  transferTo(member: NodeId): Promise<boolean>;
  handsOver(): boolean;
  cutOff(peer: NodeId, why: string): void;
}

export class ReplicatedVm {
  readonly guest: GuestKeeper;
  readonly queue: GuestQueue;
  /** null: the VM has no disks. */
  readonly disks: DiskRecord | null;
  readonly roster: Roster;
  readonly record: SharedRecord;
  readonly shape: ShapeChange;
  readonly memberChanges: MemberChanges;
  readonly boots: Boots;
  readonly power: Power;
  readonly transfer: SessionDriver;
  readonly stream: StreamDisks;
  readonly marks: DiskMarks;
  readonly growth: DiskGrowth;
  readonly planned: PlannedTransfer;
  readonly lan: LanWatch;
  readonly guard: Guard;
  readonly outputs: OutputChecks;
  readonly pace: IdlePace;
  /** null: there are no disks here. */
  readonly lastSync: LastSync | null;
  readonly readiness: Readiness;
  private readonly reporter: Reporter;
  private readonly barrier: InputBarrier;
  private readonly options: EngineOptions;
  private readonly ports: VmPorts;
  private readonly backups: Backups;
  private readonly watch: ProtectionWatch;
  /** The view that this replica led last. */
  private led = { view: 0, startOp: 0, since: 0 };
  /** The newest view-start that has come through the log. */
  private viewStartOp: Op = 0;
  /** The guest has caught up in this view, and its gate is still closed; 0: nothing waits. */
  private gateView: View = 0;
  /** The last other primary with a guest in sync, since the guest here last served or booted. */
  private predecessor: NodeId | null = null;

  constructor(options: EngineOptions, ports: VmPorts) {
    this.options = options;
    this.ports = ports;
    const { core } = options;
    const { self } = core;
    const settleMs = bounds.settleReports * options.reportIntervalMs;
    const noted = {
      self,
      recoveredOp: options.tail.last.op,
      get members() {
        return core.members;
      },
    };
    const disks =
      ports.disks && new DiskRecord(noted, ports.disks, { ...ports, tell: () => this.reporter.report() });
    const stuck = (): void => keeper.resumeFailed();
    const queue = new GuestQueue(
      { ...ports, stuck },
      options.transfer.files.dirty,
      () => ports.membership.current.members.filter(({ witness }) => !witness).length > 1,
    );
    const keeper = this.makeKeeper(queue, settleMs);
    const readiness = new Readiness(self, options.readiness, {
      ...ports,
      keeper,
      isPaused: () => this.transfer.pauses,
    });
    const host = (): Omit<HostReport, 'reaches'> => ({
      ...readiness.report,
      ...ports.detection.report,
      fsyncMs: ports.latency.ownMs,
      choseActive: this.backups.kinds.choseActive,
      resyncTurn: this.backups.turns.report(keeper.state.phase),
    });
    const roster = new Roster(options, { ...ports, keeper, disks, host });
    const parts = { ...ports, keeper, queue, disks, roster, readiness };
    this.readiness = readiness;
    this.reporter = new Reporter(options.reportIntervalMs, {
      ...parts,
      viewStartOp: () => this.viewStartOp,
      faults: () => this.readiness.report.faults,
      resyncTurn: () => this.backups.turns.report(keeper.state.phase),
    });
    this.guest = keeper;
    this.queue = queue;
    this.disks = disks;
    this.roster = roster;
    this.record = new SharedRecord(options, ports);
    this.shape = new ShapeChange(options.shape ?? null, this.record);
    this.boots = new Boots(options, { ...parts, shape: this.shape });
    const verdict = (facts: LeadingFacts): Verdict<NodeId> => this.verdictOf(facts)!;
    this.memberChanges = new MemberChanges(options, { ...parts, record: this.record, verdict });
    this.power = new Power(options, { ...parts, boots: this.boots, record: this.record });
    this.transfer = new SessionDriver(options.transfer, {
      ...parts,
      wantsPassive: (peer) => this.backups.kinds.wantsPassive(peer),
      primary: () => ports.consensus().primary,
      disksSynced: (peer) => this.lastSync?.synced(peer),
      imagesHaveRoom: (peer) => [readiness.report, ports.peers.report(peer)].every(hasImageRoom),
      captures: (capture) => this.backups.step({ type: 'captured', ...capture }),
      loads: (view) => roster.unlogged.loads(view, roster.inSync.current?.view ?? null),
      whole: (record) => {
        this.forgetGuestOf(record.peer);
        this.backups.step({ ...record, type: 'loaded' });
      },
    });
    this.backups = new Backups(options, {
      ...parts,
      transfer: this.transfer,
      lackInput: () => this.barrier.lackInput,
    });
    this.lastSync = this.makeLastSync();
    const branchId = (): number => branchIdOf(options.transfer.key());
    this.stream = new StreamDisks({ ...parts, branchId });
    this.marks = new DiskMarks({ ...parts, branchId });
    this.growth = new DiskGrowth({ ...parts, transfer: this.transfer });
    this.planned = new PlannedTransfer(this.transfer);
    const survey = (): void => void this.look(ports.plane.progress());
    const stir = (): void => this.pace.stir();
    this.lan = new LanWatch(options.lan);
    this.guard = new Guard(options, { ...parts, boots: this.boots, survey, stir });
    this.outputs = new OutputChecks(
      { ...options.outputs, self },
      { ...ports, guard: this.guard, resyncs: () => this.transfer.queue },
    );
    this.watch = new ProtectionWatch(settleMs);
    this.pace = new IdlePace(options.reportIntervalMs);
    this.barrier = new InputBarrier(self, {
      transfer: this.transfer,
      capturedFor: () =>
        this.transfer.sessions
          .filter(({ phase }) => phase === 'resuming' || phase === 'confirming')
          .map(({ peer }) => peer),
      isSpared: (peer) =>
        this.transfer.isFailing(peer) ||
        roster
          .survey()
          .members.some(({ node, report }) => node === peer && report?.conditions.includes('reserved')),
      verdict: () => this.verdict(),
    });
  }

  /** This replica leads, and its guest is the VM or is booting to become it. */
  get hasConsole(): boolean {
    if (this.ports.consensus().role !== 'primary') return false;
    const survey = this.roster.survey();
    return this.guest.state.phase === 'booting' ? survey.succession.type === 'pending' : isHere(survey);
  }

  /** null: this replica is not the primary. */
  verdict(): Verdict<NodeId> | null {
    return this.verdictOf(this.leading(this.ports.plane.progress(), this.roster.survey()));
  }

  /** As this replica has it while it leads. */
  get backupMode(): BackupMode {
    return this.backups.kinds.mode;
  }

  /** Their resyncs wait for those of other VMs. */
  get queuedMembers(): NodeId[] {
    return this.backups.queued(this.roster.survey(), this.ports.plane.progress());
  }

  get passiveMembers(): NodeId[] {
    const { members } = this.roster.survey();
    return members.filter(({ report }) => report?.conditions.includes('passive')).map(({ node }) => node);
  }

  /**
   * Asks for other members to take this one's place. Returns whether it can stop now: it is not the only backup in sync
   * while another guest could be, and its disks are not half way through a checkpoint.
   */
  drain(): boolean {
    if (!this.guest.reserve(bounds.backupKeepMs)) return true;
    const { own, others } = this.roster.survey();
    const { primary } = this.ports.consensus();
    const led = others.some(({ node, rank }) => node === primary && rank === 'eligible');
    const last = own.set === 'in' && this.roster.inSync.current?.members.length === 2;
    const spare = others.some(({ rank }) => rank === 'stale' || rank === 'pending');
    return this.guest.state.phase !== 'applying' && !(led && last && spare);
  }

  /** Into how many checkpoints a whole resync of the member is sliced; 0: other backups can stand in for one long session. */
  repairSlices(peer: NodeId): number {
    const { members = [], designed = 0 } = this.verdict() ?? {};
    const guests = members.filter(({ standing }) => standing === 'in-sync' || standing === 'out-of-sync');
    const rest = guests.filter(({ node }) => node !== peer && !this.transfer.isFailing(node));
    const needed = guests.some(({ node }) => node === peer) && rest.length <= designed;
    if (!needed || this.ports.speaks(peer) < verdictProtocol) return 0;
    return Math.ceil((this.queue.generations?.extents ?? 0) / this.options.transfer.core.sliceMiB);
  }

  /** The replica stops. It tells the others that its guest is gone, so that no boot waits for it. */
  leave(): void {
    this.guest.send({ type: 'dropped' });
    this.reporter.farewell();
  }

  /** The guest here has taken input from its console. See `InputBarrier.request`. */
  afterInput(): Promise<boolean> {
    this.pace.wake(this.ports.now());
    return this.barrier.request();
  }

  reportSoon(): void {
    this.reporter.soon();
  }

  onLeading(view: View, startOp: Op): void {
    this.led = { view, startOp, since: this.ports.now() };
    this.boots.reset();
    this.backups.kinds.lead(this.roster.survey());
  }

  onCaughtUp(view: View): void {
    this.gateView = view;
  }

  onGateOpened(): void {
    this.guest.send({ type: 'gate-opened' });
    if (this.predecessor !== null) this.ports.announce({ type: 'failover', from: this.predecessor });
    this.predecessor = null;
  }

  onStreamEvent(event: StreamEvent): void {
    if (event.type !== 'epoch-continued') return this.stream.onEvent(event);
    this.roster.unlogged.loads(event.view, this.roster.inSync.current?.view ?? null);
    this.guest.send({ type: 'continued', op: event.op });
    this.ports.log('info', 'the checkpoint stream continues', { view: event.view });
    this.reporter.report();
  }

  onReport(from: NodeId, report: GuestReport): void {
    const now = this.ports.now();
    this.ports.peers.reported(from, report, now);
    this.roster.hears(from, report);
    this.guest.send({ type: 'admitted', bootOp: report.admittedBootOp });
    this.lan.heard(from, report.heard, now);
    if (from === this.ports.consensus().primary) this.backups.kinds.follow(report);
  }

  /** The peer's connection has ended or begun: nothing is known of its guest. */
  onPeerLost(peer: NodeId): void {
    this.forgetGuestOf(peer);
    this.transfer.onPeerDown(peer);
    this.look(this.ports.plane.progress());
  }

  onEntry(event: Extract<PlaneEvent, { type: 'control' }>): void {
    const { kind, op, view, payload } = event;
    const { self } = this.options.core;
    const { inSync } = this.roster;
    const consensus = this.ports.consensus();
    const leads = consensus.role === 'primary' && this.led.view === view;
    this.roster.told(event, leads ? self : consensus.view === view ? consensus.primary : null);
    switch (kind) {
      case entryKinds.viewStart:
        this.viewStartOp = op;
        return;
      case entryKinds.vmSync:
        return this.transfer.target.syncHeard(op);
      case entryKinds.vmBoot:
        return this.onBoot(op, payload, leads);
      case entryKinds.inSync:
        inSync.changes(view, payload);
        this.roster.unlogged.setCommitted(view, leads);
        return this.guest.send({ type: 'set-changed', chosen: inSync.isChosen(self) });
      case entryKinds.safety: {
        const halt = this.record.onEntry(payload)?.halt;
        if (halt === undefined) return;
        this.disks?.noteServed(view, op);
        if (leads) this.lastSync?.halted(view, op);
        return this.power.halted(op, halt, view, leads);
      }
      default:
        return;
    }
  }

  /** After events of the data plane, or an operator's word. */
  react(): void {
    const progress = this.ports.plane.progress();
    const { survey, speaks } = this.decide(progress);
    // Output may wait for what has come: the next tick would be late.
    if (this.roster.inSync.synchronised) this.tendBackups(progress, survey, speaks);
  }

  tick(now: Milliseconds, progress: PlaneProgress): void {
    const { guest, transfer } = this;
    this.barrier.tick();
    // A resync may wait for room for hours.
    const resyncs = transfer.inSession && hasImageRoom(this.readiness.report);
    if (resyncs || this.lastSync?.running === true) this.pace.wake(now);
    const reports = this.pace.lull.holds ? this.reporter.hasNews : this.reporter.isDue(now);
    if (!this.pace.isDue(now, progress, reports)) return;
    guest.set('failing-over', progress.role === 'leading' && progress.gate !== 'open');
    guest.set('diverged', this.outputs.ledger.doubtful);
    guest.set(
      'lagging',
      transfer.receiving !== null || progress.commitOp - progress.deliveredOp > bounds.guestLateEntries,
    );
    if (guest.has('passive')) guest.set('disk-stalled', progress.stream.disksHang || transfer.target.stalled);
    else if (transfer.target.cannotFlush && progress.role !== 'leading')
      guest.send({ type: 'condition', condition: 'disk-stalled', until: now + bounds.diskRetryMs });
    this.growth.tick(now, this.record.current);
    // A witness has no tap.
    if (this.options.canRunGuest) this.lan.heard(this.options.core.self, progress.framesHeard, now);
    const { survey, leading, speaks } = this.decide(progress);
    this.tendBackups(progress, survey, speaks);
    this.readiness.tick(now, progress, survey);
    this.lastSync?.tick(leading, leading !== null && this.power.desired(leading.view) === 'running');
    if (transfer.openingMs(now) > this.options.reportIntervalMs) this.cutOffSilent();
    guest.send({ type: 'tick', leads: leading !== null && isHere(survey) });
    this.disks?.refresh(
      now,
      survey.own.rank === 'eligible',
      leading?.view ?? -1,
      this.backups.sharedOp(progress),
    );
    this.disks?.beat(
      now,
      this.options.reportIntervalMs,
      (disk) => this.queue.generations?.lastWritten(disk) ?? [],
    );
    this.record.tick(now, leading?.view ?? null);
    this.memberChanges.tick(now, progress, leading);
    this.guard.tick(now, progress, survey);
    if (!transfer.active) guest.retryResume();
    const targets = transfer.sessions.map(({ peer }) => peer);
    const speaking = survey.others.filter(
      ({ node, report }) => report?.phase === 'running' && !targets.includes(node),
    );
    this.outputs.tick(
      guest.runs,
      speaking.map(({ node }) => node),
    );
    const { primary } = this.ports.consensus();
    if (successors(survey).some(({ node }) => node === primary)) this.predecessor = primary;
    this.announceProtection(now, leading, primary);
    if (this.reporter.isDue(now)) this.reporter.report();
  }

  private decide(progress: PlaneProgress): { survey: Survey; leading: LeadingFacts | null; speaks: boolean } {
    const { survey, leading } = this.look(progress);
    if (leading === null) this.boots.reset();
    if (leading !== null) this.transfer.activate('this replica leads');
    else if (this.guest.has('reserved')) this.transfer.activate('it is reserved');
    else if (progress.stream.mustReplay) this.transfer.activate('its input fills the log');
    // That writes its checkpoint. The health core then treats it like every guest whose disk has failed.
    else if (this.transfer.target.cannotFlush) this.transfer.activate('its disk has failed');
    return { survey, leading, speaks: leading !== null && this.lead(leading) };
  }

  private tendBackups(progress: PlaneProgress, survey: Survey, speaks: boolean): void {
    const now = this.ports.now();
    const { view, primary } = this.ports.consensus();
    const holdsBack = this.planned.tick(
      now,
      survey,
      speaks && this.roster.inSync.synchronised,
      this.backups.proposed,
    );
    const leads = speaks && !this.ports.handsOver();
    this.backups.tick({ now, view, primary, leads, holdsBack, progress, survey });
  }

  /** A lane stays taken until the writes of its last session have left. To a dead host they do so only with the connection. */
  private cutOffSilent(): void {
    for (const peer of this.ports.peers.connected)
      if (!this.roster.isHeard(peer)) this.ports.cutOff(peer, 'it is silent, and may hold up a checkpoint');
  }

  private makeKeeper(queue: GuestQueue, haltedMs: Milliseconds): GuestKeeper {
    const { ports } = this;
    return new GuestKeeper(
      { hasDisks: ports.disks !== null, outputWaits: this.options.release !== 'immediate', haltedMs },
      {
        ...ports,
        queue,
        leads: () => ports.consensus().role === 'primary',
        entered: (phase) => this.onEntered(phase),
        memoryFailed: (reason) => this.guard.gaveUp(reason),
        panicked: (detail) =>
          this.guard.observe(ports.now(), { source: 'QEMU', scope: 'guest', severity: 'fatal', detail }),
      },
    );
  }

  private makeLastSync(): LastSync | null {
    const { ports, disks, roster, queue } = this;
    if (disks === null || ports.guest === null || queue.generations === null) return null;
    return new LastSync(this.options, queue.generations, {
      ...{ ...ports, guest: ports.guest, keeper: this.guest, disks, roster },
      primary: () => ports.consensus().primary,
      transfer: this.transfer,
    });
  }

  private onBoot(op: Op, payload: Uint8Array, leads: boolean): void {
    this.boots.booted(payload, leads, this.ports.now());
    this.roster.inSync.booted();
    this.lastSync?.booted();
    if (leads) this.predecessor = null;
    const outdated = this.transfer.target.bootHeard(op);
    // With `clone` the primary's guest alone boots, and the others get checkpoints of it.
    const here = this.options.canRunGuest && !outdated && (leads || payload[0] !== bootModes.clone);
    if (here) this.roster.unlogged.booted();
    this.guest.send({ type: 'vm-boot', op, here });
  }

  private onEntered(phase: GuestPhase): void {
    if (this.ports.stopped()) return;
    this.pace.wake(this.ports.now());
    if (phase !== 'running' && phase !== 'receiving' && phase !== 'applying') this.transfer.onGuestEnded();
    if (phase !== 'running') this.gateView = 0;
    this.forgetGuestOf(this.options.core.self);
    this.reporter.report();
  }

  /** The member has another guest, or none. What the one before heard and said counts no more. */
  private forgetGuestOf(member: NodeId): void {
    this.lan.gone(member);
    this.outputs.healed(member);
  }

  /** Surveys the cluster, and keeps the health core informed. */
  private look(progress: PlaneProgress): { survey: Survey; leading: LeadingFacts | null } {
    // The guest that clients hear lacks nothing that they know.
    if (progress.behind && progress.gate === 'closed') this.guest.set('stale', true);
    const survey = this.roster.survey();
    const leading = this.leading(progress, survey);
    const now = this.ports.now();
    const cluster = clusterOf(survey, {
      primary: this.ports.consensus().primary,
      leads: leading?.committed === true,
      inputFillsLog: progress.stream.mustReplay,
      gateOpen: progress.gate === 'open',
      targets: this.transfer.sessions.map(({ peer }) => peer),
      cut: this.readiness.cut,
      // A starved QEMU reads its taps late.
      receivingInstead: (node) =>
        node === survey.own.node && this.readiness.cpu.isShort ? [] : this.lan.hearingInstead(node, now),
    });
    this.guard.surveyed(now, cluster);
    return { survey, leading };
  }

  private leading(progress: PlaneProgress, survey: Survey): LeadingFacts | null {
    const { role, view } = this.ports.consensus();
    if (role !== 'primary' || this.led.view !== view || progress.role !== 'leading') return null;
    const committed = this.viewStartOp >= this.led.startOp;
    return { now: this.ports.now(), view, since: this.led.since, committed, progress, survey };
  }

  /** What only a primary does. Returns whether its guest is the VM, and a majority knows whose disks those are. */
  private lead(facts: LeadingFacts): boolean {
    const { view, committed, progress, survey } = facts;
    this.boots.decide(facts, this.power.desired(view) === 'running' && this.lastSync?.running !== true);
    const here = committed && isHere(survey);
    if (here && (this.gateView !== 0 || this.guest.state.phase === 'halted')) this.disks?.claim(view);
    const speaks = here && (this.disks?.isKnown(view) ?? true);
    if (speaks && this.gateView !== 0) {
      this.ports.plane.openGate(this.gateView);
      this.gateView = 0;
    }
    if (speaks && progress.forced)
      this.disks?.served(view, Math.min(this.backups.sharedOp(progress), progress.durableOp));
    this.power.decide(facts, speaks);
    return speaks;
  }

  private verdictOf(leading: LeadingFacts | null): Verdict<NodeId> | null {
    if (leading === null) return null;
    const transition = this.memberChanges.transition(leading.progress);
    return this.backups.verdict(leading, this.power.desired(leading.view), transition);
  }

  private announceProtection(now: Milliseconds, leading: LeadingFacts | null, primary: NodeId | null): void {
    const follows = primary !== null && this.roster.isHeard(primary);
    // A VM that is starting has lost nothing.
    const event = this.watch.look(now, follows || this.boots.starting ? 'quiet' : this.verdictOf(leading));
    if (event !== null) this.ports.announce(event);
  }
}
