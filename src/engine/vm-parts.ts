/**
 * Builds the parts of a replicated VM, and gives each the ports that it declares. A part can use one that is
 * built later only through a callback.
 */
import type { CoreStatus } from '../consensus/core.js';
import type { Event, Milliseconds, NodeId } from '../consensus/types.js';
import type { BootableSet } from '../guest/bootable-set.js';
import type { RecordDisruption } from '../guest/disruptions.js';
import type { Verdict } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import type { TransferRecord } from '../transfer/types.js';
import type { GuestPhase, HostReport } from '../wire/engine-mail.js';
import type { Op } from '../wire/viewstamp.js';
import { Backups } from './backups/backups.js';
import { hasMember } from '../guest/in-sync.js';
import { InputBarrier } from './backups/input-barrier.js';
import { OutputChecks } from './backups/outputs.js';
import { PlannedTransfer } from './backups/planned-transfer.js';
import type { FsyncTimes } from './deadlines.js';
import type { IdlePace } from './idle-pace.js';
import type { Detection } from './members/detection.js';
import type { Peers } from './members/peers.js';
import type { SharedMembership } from './members/shared-membership.js';
import { SharedRecord } from './members/shared-record.js';
import { SessionDriver } from './sessions/driver.js';
import { GuestStart } from './sessions/guest-start.js';
import { LastSync } from './sessions/last-sync.js';
import { MachineChange } from './sessions/machine-change.js';
import { branchIdOf } from './sessions/resync-source-steps.js';
import type { EngineOptions, EnginePorts } from './types.js';
import { Adoption } from './vm/adoption.js';
import { Boots, type LeadingFacts } from './vm/boots.js';
import { CheckpointTest } from './vm/checkpoint-test.js';
import { DiskMarks } from './vm/disk-marks.js';
import { DiskRecord } from './vm/disk-record.js';
import { Guard } from './vm/guard.js';
import { GuestKeeper } from './vm/guest-keeper.js';
import { GuestQueue } from './vm/guest-queue.js';
import { HotPlug } from './vm/hot-plug.js';
import { LanWatch } from './vm/lan-watch.js';
import { MediaOrders } from './vm/media-orders.js';
import { MemberChanges } from './vm/member-changes.js';
import { Power } from './vm/power.js';
import { hasImageRoom, Readiness } from './vm/readiness.js';
import { Reporter } from './vm/reporter.js';
import { Roster } from './vm/roster.js';
import { ShapeChange } from './vm/shape-change.js';
import { StreamDisks } from './vm/stream-disks.js';
import { Voters } from './vm/voters.js';

type ConsensusStorage = 'store' | 'keepSafety' | 'keepMembership' | 'markLogFsynced' | 'unforcedMark';
type Routing = 'reader' | 'reconnect' | 'sendUrgent' | `on${'Placement' | 'Verdict' | 'Scrub'}Message`;

export interface VmPorts extends Omit<EnginePorts, ConsensusStorage | Routing> {
  readonly peers: Peers;
  readonly membership: SharedMembership;
  readonly detection: Pick<Detection, 'report' | 'silence'>;
  readonly pace: IdlePace;
  readonly latency: FsyncTimes;
  readonly leaseMs: () => Milliseconds;
  readonly isDurable: () => boolean;
  readonly recordDisruption: RecordDisruption;
  readonly now: () => Milliseconds;
  readonly stopped: () => boolean;
  readonly consensus: () => CoreStatus;
  readonly step: (event: Event) => void;
  /** Transfers leadership to the member. Resolves to whether that member now leads. */
  readonly transferTo: (member: NodeId) => Promise<boolean>;
  readonly isTransferringLeadership: () => boolean;
  readonly dropConnection: (peer: NodeId, why: string) => void;
}

/** What the components of a replicated VM need of their owner, `ReplicatedVm`. */
export interface VmOwner {
  /** Must not be called while the parts are being built. */
  readonly parts: () => VmParts;
  readonly viewStartOp: () => Op;
  readonly entered: (phase: GuestPhase) => void;
  readonly survey: () => void;
  readonly verdict: () => Verdict<NodeId> | null;
  readonly verdictOf: (facts: LeadingFacts) => Verdict<NodeId>;
  readonly resynced: (record: TransferRecord) => void;
}

type GuestParts = ReturnType<typeof guestParts>;
type ControlParts = ReturnType<typeof controlParts>;
export type VmParts = Readonly<GuestParts & ControlParts & ReturnType<typeof replicationParts>>;

export function buildParts(options: EngineOptions, ports: VmPorts, owner: VmOwner): VmParts {
  const guest = guestParts(options, ports, owner);
  const local = { ...guest, ...controlParts(options, ports, owner, guest) };
  return { ...local, ...replicationParts(options, ports, owner, local) };
}

/** Builds the parts for the local guest and disks, and for what this member knows and reports. */
function guestParts(options: EngineOptions, ports: VmPorts, { parts, viewStartOp, entered }: VmOwner) {
  const { plane, guest, peers, volumes, scheduler, clock, now, log, fail, stopped, consensus } = ports;
  const { core, reportIntervalMs } = options;
  const { self } = core;
  const noted = {
    self,
    recoveredOp: options.tail.last.op,
    get members() {
      return core.members;
    },
  };
  const sendReport = (): void => reporter.report();
  const { recordDisruption } = ports;
  const bootable = (): BootableSet => roster.bootable.current;
  const isBootable = (): boolean => bootable().members.includes(self);
  const disks =
    ports.disks &&
    new DiskRecord(noted, ports.disks, {
      peers,
      clock,
      log,
      stopped,
      sendReport,
      isBootable,
      recordDisruption,
    });
  const requestTick = (): void => ports.pace.requestTick();
  const queue = new GuestQueue(
    { plane, guest, disks: ports.disks, log, stuck: (): void => keeper.resumeFailed() },
    options.transfer.files.dirty,
    () => ports.membership.current.members.filter(({ witness }) => !witness).length > 1,
  );
  const haltedMs = bounds.settleReports * reportIntervalMs;
  const leads = (): boolean => consensus().role === 'primary';
  const memoryFailed = (reason: string): void => parts().guard.onMemoryFailure(reason);
  const panicked = (detail: string): void =>
    void parts().guard.observe(now(), { source: 'QEMU', scope: 'guest', severity: 'fatal', detail });
  const keeper = new GuestKeeper(
    { outputWaits: options.release !== 'immediate', haltedMs },
    {
      ...{
        plane,
        queue,
        now,
        log,
        fail,
        leads,
        entered,
        memoryFailed,
        panicked,
        requestTick,
        recordDisruption,
      },
      mark: (mark) => {
        guest?.survival?.mark(mark);
        ports.onMarked?.();
      },
    },
  );
  const adoption = new Adoption(options, {
    ...{ plane, guest, keeper, queue, peers, disks, log, bootable, now, requestTick },
  });
  const isPaused = (): boolean => parts().transfer.pauses;
  const isResyncing = (): boolean => parts().transfer.receiving !== null;
  const checkpoints = new CheckpointTest(options.transfer.files.state, { keeper, queue, log, isResyncing });
  const primary = (): NodeId | null => consensus().primary;
  const ofHost = { volumes, scheduler, blockedPort: ports.blockedPort };
  const probed = { ...ofHost, plane, guest, keeper, adoption, checkpoints, log, primary, isPaused };
  const readiness = new Readiness(self, options.readiness, probed);
  const host = (): Omit<HostReport, 'reaches'> => ({
    ...readiness.report,
    ...ports.detection.report,
    fsyncMs: ports.latency.ownMs,
    bypassesLog: options.bypassesLog ?? false,
    choseActive: parts().backups.kinds.choseActive,
    resyncTurn: parts().backups.turns.report(keeper.state.phase),
    faultAt: parts().guard.faultAt,
    departing: parts().power.isDeparting(now()),
    machine: parts().machine.digest,
    restarts: parts().hotPlug.isAnnounced,
  });
  const roster = new Roster(options, { plane, keeper, peers, disks, now, host, consensus });
  const reported = { plane, keeper, roster, peers, now, stopped, viewStartOp, host };
  const reporter = new Reporter(reportIntervalMs, reported);
  const branchId = (): number => branchIdOf(options.transfer.key());
  const stream = new StreamDisks({ plane, keeper, queue, peers, log, stopped, branchId });
  const marks = new DiskMarks({ keeper, queue, branchId });
  return { disks, queue, keeper, adoption, readiness, roster, reporter, stream, marks };
}

/** Builds the parts for boots, power, cluster changes and faults. */
function controlParts(options: EngineOptions, ports: VmPorts, owner: VmOwner, built: GuestParts) {
  const { plane, peers, latency, clock, log, protocolOf, stopped, announce, keepRecord, recordDisruption } =
    ports;
  const { disks, queue, keeper, readiness, roster } = built;
  const record = new SharedRecord(options, {
    plane,
    peers,
    latency,
    clock,
    log,
    protocolOf,
    stopped,
    keepRecord,
  });
  const shape = new ShapeChange(options.shape ?? null, record);
  const media: MediaOrders = new MediaOrders({
    record,
    keeper,
    machine: (): MachineChange => owner.parts().machine,
  });
  const boots = new Boots(options, {
    plane,
    keeper,
    roster,
    disks,
    shape,
    media,
    log,
    announce,
    recordDisruption,
  });
  const power = new Power(options, {
    keeper,
    queue,
    roster,
    boots,
    record,
    announce,
    recordDisruption,
  });
  const memberChanges = new MemberChanges(options, {
    membership: ports.membership,
    latency,
    peers,
    roster,
    record,
    disks,
    clock,
    verdict: owner.verdictOf,
    leaseMs: ports.leaseMs,
    isTransferringLeadership: ports.isTransferringLeadership,
  });
  const guard = new Guard(options, {
    plane,
    peers,
    boots,
    keeper,
    queue,
    readiness,
    log,
    fail: ports.fail,
    decided: ports.decided,
    primary: () => ports.consensus().primary,
    step: ports.step,
    transferTo: ports.transferTo,
    survey: owner.survey,
    requestTick: () => ports.pace.requestTick(),
  });
  const voters = new Voters(options.readiness, {
    plane,
    log,
    isTransferringLeadership: ports.isTransferringLeadership,
  });
  return {
    record,
    shape,
    media,
    boots,
    power,
    memberChanges,
    guard,
    voters,
    lan: new LanWatch(options.lan, options.core.self),
  };
}

/** Builds the session driver, and the parts that request sessions. */
function replicationParts(
  options: EngineOptions,
  ports: VmPorts,
  owner: VmOwner,
  built: GuestParts & ControlParts,
) {
  const { plane, guest, peers, clock, now, log, fail } = ports;
  const { disks, queue, keeper, readiness, roster, guard, voters } = built;
  const { self } = options.core;
  const primary = (): NodeId | null => ports.consensus().primary;
  const transfer: SessionDriver = new SessionDriver(options.transfer, {
    plane,
    guest,
    keeper,
    queue,
    disks,
    now,
    log,
    primary,
    activity: ports.activity,
    describeMachine: () => machine.description,
    wantsPassive: (peer) => backups.kinds.wantsPassive(peer),
    imagesHaveRoom: (peer) => [readiness.report, peers.report(peer)].every(hasImageRoom),
    captures: (capture) => backups.step({ type: 'captured', ...capture }),
    loads: (view, source) => roster.loads(view, source),
    resynced: owner.resynced,
    disksSynced: (peer) => lastSync?.synced(peer),
  });
  const { record, shape } = built;
  const changing = { keeper, record, clock, log, primary, wake: (): void => ports.pace.wake(now()) };
  const machine: MachineChange = new MachineChange(options, {
    ...changing,
    guest,
    plane,
    queue,
    roster,
    peers,
    transfer,
  });
  const hotPlug: HotPlug = new HotPlug(options, { ...changing, shape, machine, restarts: ports.restarts });
  const barrier = new InputBarrier(self, {
    transfer,
    plane,
    isFed: (peer) => hasMember(plane.progress().stream.fed, peer),
    capturedFor: () =>
      transfer.sessions
        .filter(({ phase }) => phase === 'pausing' || phase === 'confirming')
        .map(({ peer }) => peer),
    isSpared: (peer) =>
      transfer.isFailing(peer) ||
      roster
        .survey()
        .members.some(({ node, report }) => node === peer && report?.conditions.includes('reserved')),
    verdict: owner.verdict,
  });
  const backups = new Backups(options, {
    plane,
    roster,
    peers,
    silence: ports.detection.silence,
    transfer,
    readiness,
    voters,
    queue,
    now,
    log,
    hasDisks: disks !== null,
    recordDisruption: ports.recordDisruption,
    cpuMismatch: ports.cpuMismatch,
    machineDiffers: (peer) => hotPlug.isAnnounced || machine.differs(peer),
    turnBoard: ports.turnBoard,
    isDurable: ports.isDurable,
    lackInput: () => barrier.lackInput,
  });
  const { generations } = queue;
  const lastSync =
    disks &&
    generations &&
    new LastSync(options, generations, {
      plane,
      disks,
      keeper,
      roster,
      transfer,
      now,
      log,
      primary,
    });
  const resyncs = transfer.queue;
  const outputs = new OutputChecks({ ...options.outputs, self }, { plane, guard, resyncs, clock, log, fail });
  const [planned, start] = [new PlannedTransfer(transfer), new GuestStart(options, { keeper, transfer })];
  return { transfer, barrier, backups, lastSync, machine, hotPlug, outputs, planned, start };
}
