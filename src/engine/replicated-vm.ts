/**
 * The VM's side of a replica's engine. It owns the parts that manage the guest (vm-parts.ts), routes events
 * to them, and gives all of them the same snapshot (survey) of all members' state. The rules are in
 * src/guest.
 */
import type { Cause } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { ProtectionWatch } from '../guest/announcements.js';
import { bootModes } from '../guest/boot-policy.js';
import { areKnownToDiffer, withDiskDifferences } from '../guest/disk-differences.js';
import type { EndReason } from '../guest/disruptions.js';
import type { RecordEntry } from '../guest/record.js';
import { type Isolation, type Verdict, withIsolation } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import { entryKinds, type PlaneEvent, type PlaneProgress } from '../ports/data-plane.js';
import type { StreamEvent } from '../ports/stream.js';
import type { TransferRecord } from '../transfer/types.js';
import { type GuestPhase, type GuestReport, mailTags } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { TransferOutcome } from './members/handover.js';
import { VmAdmin } from './vm-admin.js';
import type { LeadingFacts } from './vm/boots.js';
import type { Guard } from './vm/guard.js';
import type { GuestKeeper } from './vm/guest-keeper.js';
import type { GuestQueue } from './vm/guest-queue.js';
import { clusterOf } from './vm/health-facts.js';
import { hasImageRoom } from './vm/readiness.js';
import { isHere, type Roster, serversOf, successors, type Survey } from './vm/roster.js';
import type { SharedRecord } from './members/shared-record.js';
import type { SessionDriver } from './sessions/driver.js';
import { buildParts, type VmParts, type VmPorts } from './vm-parts.js';
import type { EngineOptions } from './types.js';

type VmEventType =
  | 'check-due'
  | 'verdicts'
  | 'storage-error'
  | 'output-waits'
  | `${'guest' | 'transfer' | 'repair'}-${string}`;

export class ReplicatedVm {
  readonly admin: VmAdmin;
  /** The subsets of the parts that `ReplicaEngine` and the daemon use directly. */
  readonly guest: Pick<
    GuestKeeper,
    | 'state'
    | 'summary'
    | 'history'
    | 'shown'
    | 'mark'
    | 'runs'
    | 'isRepaired'
    | 'has'
    | 'send'
    | 'end'
    | 'reserve'
  >;
  readonly queue: Pick<GuestQueue, 'enqueue' | 'busy' | 'drained' | 'untrack'>;
  readonly roster: Pick<
    Roster,
    | 'survey'
    | 'isReachable'
    | 'receivesFrom'
    | 'follows'
    | 'inSync'
    | 'holders'
    | 'bootable'
    | 'onGuestShown'
    | 'showsGuest'
  >;
  readonly record: Pick<
    SharedRecord,
    'current' | 'commit' | 'protocol' | 'propose' | 'adoptSchedule' | 'adoptShape' | 'onPeerUp' | 'idle'
  >;
  readonly sessions: Pick<
    SessionDriver,
    | 'sessions'
    | 'sending'
    | 'receiving'
    | 'records'
    | 'find'
    | 'verify'
    | 'verifies'
    | 'verifications'
    | 'repairs'
  >;
  readonly guard: Pick<Guard, 'observe' | 'probeFailed' | 'recovered' | 'repaired' | 'objection'>;
  private readonly parts: VmParts;
  private readonly options: EngineOptions;
  private readonly ports: VmPorts;
  private readonly watch: ProtectionWatch;
  /** The last view that this replica led, with the op of its view-start entry and the time when it began. */
  private led = { view: 0, startOp: 0, since: 0 };
  /** The op of the newest view-start entry that the log has delivered. */
  private viewStartOp: Op = 0;
  /** The view in which the guest has caught up, and waits for its output to be enabled; 0: none. */
  private gateView: View = 0;
  /**
   * The last other primary that had an in-sync guest, since the local guest last served or booted. The
   * announcement of a failover names it.
   */
  private predecessor: NodeId | null = null;
  private isolation: Isolation | null = null;

  constructor(options: EngineOptions, ports: VmPorts) {
    this.options = options;
    this.ports = ports;
    this.parts = buildParts(options, ports, {
      parts: () => this.parts,
      viewStartOp: () => this.viewStartOp,
      entered: (phase) => this.onEntered(phase),
      survey: () => void this.surveyCluster(ports.plane.progress()),
      verdict: () => this.verdict(),
      verdictOf: (facts) => this.verdictOf(facts)!,
      resynced: (record) => {
        this.forgetGuestOf(record.peer);
        this.parts.backups.step({ ...record, type: 'loaded' });
      },
    });
    this.admin = new VmAdmin(this.parts, ports);
    this.watch = new ProtectionWatch(bounds.settleReports * options.reportIntervalMs);
    this.guest = this.parts.keeper;
    this.queue = this.parts.queue;
    this.roster = this.parts.roster;
    this.record = this.parts.record;
    this.sessions = this.parts.transfer;
    this.guard = this.parts.guard;
  }

  /** The bridge port that STP keeps from passing the VM's frames on this host; null: there is none. */
  get blockedPort(): string | null {
    return this.parts.readiness.blockedPort;
  }

  get isCpuShort(): boolean {
    return this.parts.readiness.cpu.isShort;
  }

  /** Whether this replica leads, and its guest is the VM or is booting to become the VM. */
  get hasConsole(): boolean {
    if (this.ports.consensus().role !== 'primary') return false;
    const survey = this.parts.roster.survey();
    return this.parts.keeper.state.phase === 'booting'
      ? survey.succession.type === 'pending'
      : isHere(survey);
  }

  get isIsolated(): boolean {
    return this.isolation !== null;
  }

  /**
   * Until it is called with null, this member boots no VM, and its guest exchanges no frame with the network. A
   * guest that runs keeps running, and is replicated as before.
   */
  isolate(isolation: Isolation | null): void {
    const wasIsolated = this.isIsolated;
    this.isolation = isolation;
    if (wasIsolated === this.isIsolated) return;
    this.ports.plane.isolate(this.isIsolated);
    this.ports.pace.wake(this.ports.now());
  }

  /** Returns the protection verdict; null: this replica is not the primary. */
  verdict(): Verdict<NodeId> | null {
    const progress = this.ports.plane.progress();
    this.ports.peers.recordActivity(progress);
    return this.verdictOf(this.leading(progress, this.parts.roster.survey()));
  }

  /**
   * Reserves this member, so that other backups protect the VM in its place. Returns whether it can stop now.
   * It cannot while it is applying a checkpoint, or while it is the only in-sync backup and another backup
   * could be brought in sync.
   */
  drain(): boolean {
    const { keeper, roster } = this.parts;
    if (!keeper.reserve(bounds.backupKeepMs)) return true;
    const { own, others } = roster.survey();
    const { primary } = this.ports.consensus();
    const led = others.some(({ node, rank }) => node === primary && rank === 'eligible');
    const last = own.set === 'in' && roster.inSync.current?.members.length === 2;
    const spare = others.some(({ rank }) => rank === 'stale' || rank === 'pending');
    return keeper.state.phase !== 'applying' && !(led && last && spare);
  }

  /**
   * Resyncs `peer` from the local guest, and waits for the session to end; null: leadership was lost first.
   */
  sync(peer: NodeId, cause: Cause = 'operator'): Promise<TransferRecord | null> {
    return this.parts.transfer.request(
      peer,
      cause,
      cause === 'mended' ? { slices: this.resyncSlices(peer) } : {},
    );
  }

  /** As `sync`. It also overwrites these extents of the peer's disks, where they differ from the local ones. */
  repairExtents(peer: NodeId, extents: readonly number[]): Promise<TransferRecord | null> {
    const runs = extents.toSorted((a, b) => a - b).map((first) => [first, 1] as const);
    this.ports.pace.wake(this.ports.now());
    return this.parts.transfer.request(peer, 'checked', { extents: runs });
  }

  /**
   * Discards, on an operator's order, whatever state `members` may have, so that the VM can continue from the
   * guest or the disks of `from`. Returns the reason for a refusal; null: done.
   */
  discardMembers(members: readonly NodeId[], from: NodeId | null = null): string | null {
    const refused = this.parts.boots.discardMembers(members, from, this.ports.consensus().view);
    if (refused === null) this.react();
    return refused;
  }

  /**
   * Runs an operator's leadership transfer. A target that is out of sync, or in the middle of a checkpoint,
   * is brought in sync first.
   */
  plannedTransfer(to: NodeId | null, handOver: () => Promise<TransferOutcome>): Promise<TransferOutcome> {
    const { guard } = this.parts;
    const { clock } = this.ports;
    const refusal = (): Promise<TransferOutcome> | null => {
      const reason = to === null ? null : guard.objection(clock.now(), to);
      return reason === null ? null : Promise.resolve({ ok: false, to, reason, code: 'TRANSFER_REFUSED' });
    };
    return refusal() ?? this.transferWhenReady(to, () => refusal() ?? handOver());
  }

  /** As `plannedTransfer`, whatever faults the target has had. */
  transferWhenReady(to: NodeId | null, handOver: () => Promise<TransferOutcome>): Promise<TransferOutcome> {
    this.ports.pace.wake(this.ports.now());
    return this.parts.planned.ask(to, handOver);
  }

  /**
   * Returns over how many checkpoints a full resync of the peer is spread (src/transfer/resync-slices.ts). 0:
   * one long session will do, for example because other backups protect the VM meanwhile.
   */
  private resyncSlices(peer: NodeId): number {
    const { members = [], designed = 0 } = this.verdict() ?? {};
    const guests = members.filter(({ standing }) => standing === 'in-sync' || standing === 'out-of-sync');
    const rest = guests.filter(({ node }) => node !== peer && !this.parts.transfer.isFailing(node));
    const needed = guests.some(({ node }) => node === peer) && rest.length <= designed;
    if (!needed) return 0;
    return Math.ceil((this.parts.queue.generations?.extents ?? 0) / this.options.transfer.core.sliceMiB);
  }

  stop(): void {
    this.parts.transfer.stop();
    this.parts.record.stop();
    this.parts.memberChanges.stop();
  }

  /**
   * Stores the disks' history, so that the next start resyncs only what has changed. Call it after `leave`,
   * once the data plane is closed.
   */
  async seal(): Promise<void> {
    this.parts.queue.durable?.closeGap();
    await this.parts.disks?.seal(this.parts.queue.generations?.export(0) ?? null);
  }

  /** Call once, before any event. */
  start(): void {
    this.parts.adoption.start();
  }

  /**
   * Called when the replica stops. Without a `reason` to end it, a guest that is marked as having the VM's state
   * is kept for the next daemon to adopt. Any other is stopped and reported, so that no boot waits for it. A
   * quarantined guest is left to the caller.
   */
  leave(reason: EndReason | null): void {
    const { keeper, queue, reporter } = this.parts;
    if (keeper.state.phase !== 'quarantined' && (reason !== null || keeper.mark === null))
      keeper.end(reason ?? { cause: 'not-adoptable' });
    if (keeper.mark === null) reporter.reportStop();
    else queue.enqueue((guest) => queue.leave(guest));
  }

  /**
   * Called after the local guest has received console input. Resolves to true once every in-sync backup has
   * that input, or to false if this replica loses leadership first.
   */
  afterInput(): Promise<boolean> {
    this.ports.pace.wake(this.ports.now());
    return this.parts.barrier.request();
  }

  /** Whether the peer may lack what the local guest had at the last `afterInput`. */
  lacksInput(peer: NodeId): boolean {
    return this.parts.barrier.lackInput.includes(peer);
  }

  reportSoon(): void {
    this.parts.reporter.soon();
  }

  onLeading(view: View, startOp: Op): void {
    this.led = { view, startOp, since: this.ports.now() };
    this.parts.boots.reset();
    this.parts.voters.onLeading(startOp, this.led.since);
    this.parts.backups.kinds.lead(this.parts.roster.survey());
  }

  onPrimary(view: View, primary: NodeId | null): void {
    this.parts.outputs.setPrimary(view, primary);
  }

  /** Routes a control message to the component that handles its tag. Returns false if there is none. */
  onMessage(from: NodeId, bytes: Uint8Array, now: Milliseconds): boolean {
    const { transfer, outputs, guard, record, stream } = this.parts;
    const [tag] = bytes;
    if (tag === mailTags.transfer || tag === mailTags.lastSync) transfer.onMessage(from, bytes);
    else if (tag === mailTags.output) outputs.onMessage(from, bytes);
    else if (tag === mailTags.guard) guard.onMessage(now, from, bytes);
    else if (tag === mailTags.record) record.onMessage(from, bytes);
    else if (tag === mailTags.anchor) stream.onMessage(from, bytes);
    else return false;
    return true;
  }

  onPlaneEvent(event: Extract<PlaneEvent, { type: VmEventType }>): void {
    const { outputs, transfer, keeper } = this.parts;
    switch (event.type) {
      case 'check-due':
        return outputs.onDue(event.bytes);
      case 'verdicts':
        return outputs.onVerdicts(event.bytes);
      case 'storage-error':
        if (event.why.startsWith('DISK_FAILED')) transfer.target.onWriteRetried(event.why);
        return this.ports.log('warn', `${event.why}; the write is retried`);
      case 'output-waits':
        return;
      case 'guest-attached':
        return keeper.onAttached();
      case 'guest-refused':
        return this.ports.log('warn', 'VM_LINK: a guest was refused');
      case 'guest-detached':
        return keeper.onDetached();
      case 'repair-asked':
      case 'repair-over':
      case 'repair-failed':
        return transfer.onRepairEvent(event);
      default:
        return transfer.onPlaneEvent(event);
    }
  }

  isResyncingWith(peer: NodeId): boolean {
    const { sessions, receiving } = this.parts.transfer;
    return [receiving, ...sessions].some((one) => one?.peer === peer);
  }

  onCaughtUp(view: View): void {
    this.gateView = view;
  }

  onGateOpened(): void {
    this.parts.keeper.send({ type: 'gate-opened' });
    if (this.predecessor !== null) this.ports.announce({ type: 'failover', from: this.predecessor });
    this.predecessor = null;
  }

  onStreamEvent(event: StreamEvent): void {
    const { stream, roster, keeper, reporter, readiness } = this.parts;
    if (event.type === 'epoch-devices-changed') {
      readiness.onDevicesChanged();
      return this.ports.pace.wake(this.ports.now());
    }
    if (event.type === 'epoch-covers') return this.parts.barrier.covered(event.peer, event.input);
    if (event.type !== 'epoch-continued') return stream.onEvent(event);
    roster.loads(event.view, this.ports.consensus().primary);
    readiness.onContinued(event.op);
    keeper.send({ type: 'continued', op: event.op });
    this.ports.log('info', 'the checkpoint stream continues', { view: event.view });
    reporter.report();
  }

  onReport(from: NodeId, report: GuestReport): void {
    const { roster, keeper, lan, backups } = this.parts;
    const now = this.ports.now();
    this.ports.peers.reported(from, report, now);
    roster.onReport(from, report);
    keeper.send({ type: 'admitted', bootOp: report.admittedBootOp });
    lan.recordFrames(from, report.heard, now);
    if (from !== this.ports.consensus().primary) return;
    backups.kinds.follow(report);
    this.parts.start.followPrimary(report);
    const { recheckedFor } = this.parts.readiness.report;
    if (report.faultAt !== 0 && report.faultAt !== recheckedFor) this.ports.pace.wake(now);
    this.recordProgress(now, 0);
  }

  /**
   * Called when the peer's connection was lost or replaced, or went silent. Its guest's state is now unknown.
   */
  onPeerLost(peer: NodeId): void {
    this.forgetGuestOf(peer);
    this.parts.transfer.onPeerDown(peer);
    this.surveyCluster(this.ports.plane.progress());
  }

  /** `change` is the decoded payload, if the entry changes the cluster record. */
  onEntry(event: Extract<PlaneEvent, { type: 'control' }>, change: RecordEntry | null = null): void {
    const { outputs, roster, transfer, keeper, record, disks, lastSync, power } = this.parts;
    const { kind, op, view, payload } = event;
    if (kind === entryKinds.outputCheck) return outputs.onCheck(view, op, payload);
    const { self } = this.options.core;
    const { inSync } = roster;
    const consensus = this.ports.consensus();
    const leads = consensus.role === 'primary' && this.led.view === view;
    roster.onEntry(event, leads ? self : consensus.view === view ? consensus.primary : null);
    switch (kind) {
      case entryKinds.viewStart:
        this.viewStartOp = op;
        return;
      case entryKinds.vmSync:
        return transfer.target.onVmSync(op);
      case entryKinds.vmBoot:
        return this.onBoot(event, leads);
      case entryKinds.inSync:
        if (!this.parts.adoption.onEntry(event, leads)) return;
        inSync.onEntry(view, payload);
        roster.unlogged.setCommitted(view, leads);
        return keeper.send({ type: 'set-changed', chosen: inSync.isChosen(self) });
      case entryKinds.safety:
        if (change !== null) record.onEntry(change);
        if (change?.halt === undefined) return;
        disks?.noteServed(view, op);
        if (leads) lastSync?.halted(view, op);
        return power.halted(op, change.halt, view, leads);
      default:
        return;
    }
  }

  /** Decides again without waiting for a tick. Called after data plane events and operators' commands. */
  react(): void {
    const progress = this.ports.plane.progress();
    const { survey, guestIsVm } = this.decide(progress);
    // Held output may depend on these events, and the next tick would release it late.
    if (this.parts.roster.inSync.synchronised) this.updateBackups(progress, survey, guestIsVm);
  }

  tick(now: Milliseconds, progress: PlaneProgress): void {
    const { transfer, readiness, lastSync, reporter, keeper, outputs, record, disks } = this.parts;
    this.parts.barrier.tick();
    // A resync may wait hours for free space, and should not keep the replica at the full tick rate
    // meanwhile.
    const resyncs = transfer.inSession && hasImageRoom(readiness.report);
    if (resyncs) this.ports.pace.loadDetector.reset();
    if ((resyncs && transfer.needsTicks) || lastSync?.running === true) this.ports.pace.wake(now);
    if (!this.ports.pace.isDue(now, progress, reporter.isDue(now))) return;
    keeper.set('failing-over', progress.role === 'leading' && progress.gate !== 'open');
    keeper.set('diverged', outputs.ledger.hasDiverged);
    keeper.set(
      'lagging',
      transfer.receiving !== null || progress.commitOp - progress.deliveredOp > bounds.guestLateEntries,
    );
    if (keeper.has('passive'))
      keeper.set('disk-stalled', progress.stream.disksHang || transfer.target.stalled);
    else if (transfer.target.cannotFlush && progress.role !== 'leading')
      keeper.send({ type: 'condition', condition: 'disk-stalled', until: now + bounds.diskRetryMs });
    this.parts.adoption.tick(now);
    this.parts.machine.tick(now);
    // Frames that the taps received while no primary served are no evidence against a new primary's tap.
    if (progress.role === 'leading' && progress.gate !== 'open') this.parts.lan.gone(this.options.core.self);
    // A witness has no tap.
    if (this.options.canRunGuest)
      this.parts.lan.recordFrames(this.options.core.self, progress.framesHeard, now);
    const { survey, leading, guestIsVm } = this.decide(progress);
    this.updateBackups(progress, survey, guestIsVm);
    readiness.tick(now, progress, survey);
    lastSync?.tick(leading, leading !== null && this.parts.power.desired(leading.view) === 'running');
    if (transfer.openingMs(now) > this.options.reportIntervalMs) this.dropSilentPeers();
    keeper.tick(leading !== null && isHere(survey));
    this.parts.start.tick(now, survey, guestIsVm);
    disks?.refresh(
      now,
      survey.own.rank === 'eligible',
      leading?.view ?? -1,
      this.parts.backups.sharedOp(progress),
    );
    const { durable } = this.parts.queue;
    if (transfer.applies) durable?.applying();
    else durable?.tick(now, disks?.content === 'whole', progress.stream.writtenUntil);
    if (leading !== null && guestIsVm) this.parts.media.followGuest(leading.view);
    this.parts.hotPlug.tick(now, { survey, leading, guestIsVm, isSyncing: lastSync?.running === true });
    record.tick(now, leading?.view ?? null);
    this.parts.memberChanges.tick(now, progress, leading);
    if (leading !== null) this.parts.voters.tick(leading);
    this.parts.guard.tick(now, progress, survey);
    if (!transfer.active) keeper.retryResume();
    const targets = transfer.sessions.map(({ peer }) => peer);
    const running = survey.others.filter(
      ({ node, report }) => report?.phase === 'running' && !targets.includes(node),
    );
    outputs.tick(
      keeper.runs,
      running.map(({ node }) => node),
    );
    const { primary } = this.ports.consensus();
    if (successors(survey).some(({ node }) => node === primary)) this.predecessor = primary;
    this.announceProtection(now, leading, primary);
    if (reporter.isDue(now)) reporter.report();
    this.recordProgress(now, progress.stream.unflushedMs);
  }

  private recordProgress(now: Milliseconds, unflushedMs: Milliseconds): void {
    const { disks, queue } = this.parts;
    disks?.beat(now, this.options.reportIntervalMs, {
      lastWritten: (disk) => queue.generations?.lastWritten(disk) ?? [],
      unflushedMs,
    });
  }

  private decide(progress: PlaneProgress): {
    survey: Survey;
    leading: LeadingFacts | null;
    guestIsVm: boolean;
  } {
    const { boots, transfer, keeper } = this.parts;
    const { survey, leading } = this.surveyCluster(progress);
    if (leading === null) boots.reset();
    if (leading !== null) transfer.activate('this replica leads');
    else if (keeper.has('reserved')) transfer.activate('it is reserved');
    else if (progress.stream.mustReplay) transfer.activate('its input fills the log');
    // A passive backup whose disk has failed is made to run its guest. Its writes then fail, and the health
    // core handles that as it does for any running guest.
    else if (transfer.target.cannotFlush) transfer.activate('its disk has failed');
    return { survey, leading, guestIsVm: leading !== null && this.lead(leading) };
  }

  private updateBackups(progress: PlaneProgress, survey: Survey, guestIsVm: boolean): void {
    const { planned, roster, backups } = this.parts;
    const now = this.ports.now();
    const { view, primary } = this.ports.consensus();
    const holdsBack = planned.tick(now, survey, guestIsVm && roster.inSync.synchronised, backups.proposed);
    const leads = guestIsVm && !this.ports.isTransferringLeadership();
    const { schedule } = this.parts.record.current;
    const differing = survey.others
      .filter(
        ({ node, report }) => report?.disks === 'whole' && areKnownToDiffer(survey.own.node, node, schedule),
      )
      .map(({ node }) => node);
    backups.tick({ now, view, primary, leads, holdsBack, differing, progress, survey });
  }

  /**
   * Drops the connections of silent peers, to free a session slot (lane). A slot stays occupied until the
   * writes of its last session complete, and writes to a dead host complete only when the connection is
   * dropped.
   */
  private dropSilentPeers(): void {
    for (const peer of this.ports.peers.connected)
      if (!this.parts.roster.isReachable(peer))
        this.ports.dropConnection(peer, 'it is silent, and may hold up a checkpoint');
  }

  private onBoot({ op, view, payload }: Extract<PlaneEvent, { type: 'control' }>, leads: boolean): void {
    const { boots, roster, lastSync, transfer, keeper } = this.parts;
    boots.booted(payload, leads, this.ports.now());
    roster.inSync.booted();
    lastSync?.booted();
    if (leads) this.predecessor = null;
    const outdated = transfer.target.onVmBoot(op);
    // With `clone` the primary's guest alone boots, and the others get checkpoints of it.
    const here = this.options.canRunGuest && !outdated && (leads || payload[0] !== bootModes.clone);
    if (here) roster.unlogged.booted();
    this.parts.machine.followRescue();
    keeper.send({ type: 'vm-boot', op, here, view });
  }

  private onEntered(phase: GuestPhase): void {
    if (this.ports.stopped()) return;
    this.ports.pace.wake(this.ports.now());
    if (phase !== 'running' && phase !== 'receiving' && phase !== 'applying')
      this.parts.transfer.onGuestEnded();
    if (phase !== 'running') this.gateView = 0;
    this.forgetGuestOf(this.options.core.self);
    this.parts.reporter.report();
  }

  /**
   * Forgets the tap counts and the divergence of the member's previous guest, which was replaced or is gone.
   */
  private forgetGuestOf(member: NodeId): void {
    this.parts.lan.gone(member);
    this.parts.outputs.clearDivergence(member);
  }

  /** Takes a snapshot of all members' state, and passes it to the health core. */
  private surveyCluster(progress: PlaneProgress): { survey: Survey; leading: LeadingFacts | null } {
    const { keeper, roster, transfer, readiness, lan, guard } = this.parts;
    // A guest that is serving clients has all state that they have seen, so it never becomes stale.
    if (progress.behind && progress.gate === 'closed') keeper.set('stale', true);
    this.ports.peers.recordActivity(progress);
    const survey = roster.survey();
    const leading = this.leading(progress, survey);
    const now = this.ports.now();
    const cluster = clusterOf(survey, {
      primary: this.ports.consensus().primary,
      leads: leading?.committed === true,
      inputFillsLog: progress.stream.mustReplay,
      gateOpen: progress.gate === 'open',
      targets: transfer.sessions.map(({ peer }) => peer),
      cut: readiness.cut,
      // A starved QEMU reads its taps late.
      receivingInstead: (node) =>
        node === survey.own.node && readiness.cpu.isShort ? [] : lan.receivingInstead(node, now),
    });
    guard.surveyed(now, cluster);
    return { survey, leading };
  }

  private leading(progress: PlaneProgress, survey: Survey): LeadingFacts | null {
    const { role, view } = this.ports.consensus();
    if (role !== 'primary' || this.led.view !== view || progress.role !== 'leading') return null;
    const committed = this.viewStartOp >= this.led.startOp;
    return { now: this.ports.now(), view, since: this.led.since, committed, progress, survey };
  }

  /**
   * Does the primary's work. Returns whether the local guest is the VM, and a majority has recorded that this
   * member has the newest disks.
   */
  private lead(facts: LeadingFacts): boolean {
    const { boots, power, lastSync, keeper, disks, backups, adoption } = this.parts;
    const { now, view, committed, progress, survey } = facts;
    const isWanted = power.desired(view) === 'running' && !power.isDeparting(now) && !this.isIsolated;
    boots.decide(facts, isWanted && lastSync?.running !== true);
    const here = committed && isHere(survey);
    if (keeper.state.phase === 'adopted') {
      if (here) adoption.resume(facts);
      return false;
    }
    if (here && (this.gateView !== 0 || keeper.state.phase === 'halted')) disks?.claim(view);
    const caughtUp = this.gateView !== 0 || progress.gate !== 'closed';
    const mayServe = here && adoption.serve(facts, caughtUp);
    // This primary's first log entry for the in-sync set stops all guests of earlier views from being adopted
    // after a daemon restart. So its own guest must be marked as adoptable first.
    const awaitsMark = keeper.runs && !caughtUp && keeper.mark?.view !== view;
    const guestIsVm = here && !awaitsMark && !power.hasUnrecordedPress && (disks?.isKnown(view) ?? true);
    if (guestIsVm && mayServe && this.gateView !== 0) {
      this.ports.plane.openGate(this.gateView);
      this.gateView = 0;
    }
    if (guestIsVm && progress.forced)
      disks?.served(view, Math.min(backups.sharedOp(progress), progress.durableOp));
    power.decide(facts, guestIsVm);
    return guestIsVm;
  }

  private verdictOf(leading: LeadingFacts | null): Verdict<NodeId> | null {
    if (leading === null) return null;
    const transition = this.parts.memberChanges.transition(leading.progress);
    const verdict = this.parts.backups.verdict(leading, this.parts.power.desired(leading.view), transition);
    return withDiskDifferences(
      withIsolation(verdict, this.isolation),
      this.options.core.self,
      serversOf(leading.survey),
      this.parts.record.current.schedule,
    );
  }

  private announceProtection(now: Milliseconds, leading: LeadingFacts | null, primary: NodeId | null): void {
    const follows = primary !== null && this.parts.roster.isReachable(primary);
    // A VM that is starting has not lost any protection, so there is nothing to announce.
    const event = this.watch.look(
      now,
      follows || this.parts.boots.starting ? 'quiet' : this.verdictOf(leading),
    );
    if (event !== null) this.ports.announce(event);
  }
}
