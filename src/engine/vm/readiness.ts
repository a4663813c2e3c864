/**
 * Checks continuously that this member could serve: it takes or loads checkpoints, its QEMU responds, its
 * volumes accept writes, and its link to the VM's LAN works. src/health decides how to react to a fault.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { maskOf } from '../../guest/in-sync.js';
import { LanLink } from '../../guest/lan-link.js';
import { cutMembers, type DeadLink, deadLinks } from '../../guest/peer-links.js';
import { faultsOf, stallOf, unreadyTexts } from '../../health/faults.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane, PlaneProgress } from '../../ports/data-plane.js';
import type { VolumeState } from '../../ports/volumes.js';
import { type GuestReport, type HostReport, type MemberFault, memberFaults } from '../../wire/engine-mail.js';
import type { Op } from '../../wire/viewstamp.js';
import type { Adoption } from './adoption.js';
import type { CheckpointTest } from './checkpoint-test.js';
import { CpuShortage } from './cpu-shortage.js';
import type { GuestKeeper } from './guest-keeper.js';
import { RepeatedProbe } from './repeated-probe.js';
import type { Survey } from './roster.js';
import type { EnginePorts, ReadinessOptions } from '../types.js';

/** Options that disable all probes, so that the replica is assumed to be ready. */
export const unprobed: ReadinessOptions = {
  pingMs: Infinity,
  hangMs: Infinity,
  restartMs: Infinity,
  volumeProbeMs: Infinity,
  volumeHangMs: Infinity,
  linkSilentMs: Infinity,
  probesLan: false,
  checkpointTestMs: Infinity,
  checkpointMs: Infinity,
  outputWaitMs: Infinity,
  voteLagMs: Infinity,
  idleEntryMs: Infinity,
};

export interface ReadinessPorts extends Pick<
  EnginePorts,
  'guest' | 'volumes' | 'blockedPort' | 'scheduler' | 'log'
> {
  readonly plane: Pick<DataPlane, 'probeLan'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'runs' | 'has'>;
  readonly adoption: Pick<Adoption, 'obstacle'>;
  readonly checkpoints: Pick<CheckpointTest, 'run' | 'hasFailed' | 'onContinued'>;
  primary(): NodeId | null;
  /** Whether a session has paused the guest, which keeps QEMU from reading its taps. */
  isPaused(): boolean;
}

/** With this many log entries within `linkSilentMs`, the VM counts as loaded by clients. */
const loadedEntries = 200;
/**
 * The replicas themselves append fewer entries than this within `linkSilentMs`, so this many show a client.
 */
const clientEntries = 8;

export function hasImageRoom({ faults }: Pick<HostReport, 'faults'>): boolean {
  return !faults.includes('IMAGE_VOLUME_FULL') && !faults.includes('IMAGE_VOLUME_FAILED');
}

/**
 * Whether the member reads its taps. A stalled QEMU reports no beacon (LAN probe frame) as missing, although
 * it receives none.
 */
function readsTaps(report: GuestReport): boolean {
  const faults = faultsOf(report);
  const stalled = stallOf({ faults }) !== undefined || faults.includes('IMAGE_VOLUME_FAILED');
  return report.phase === 'running' && (!stalled || report.conditions.includes('passive'));
}

export class Readiness {
  report: Pick<HostReport, 'faults' | 'missesBeacons' | 'lanProven' | 'recheckedFor'>;
  /** The members whose links are down: other members have not received from them for a while. */
  cut: readonly NodeId[] = [];
  /** The bridge port that does not forward, as of `report`; null: all do. */
  blockedPort: string | null = null;
  readonly cpu: CpuShortage;
  private readonly options: ReadinessOptions;
  private readonly ports: ReadinessPorts;
  private readonly self: NodeId;
  private readonly qemu: RepeatedProbe<void>;
  private readonly logVolume: RepeatedProbe<VolumeState>;
  private readonly imageVolumes: RepeatedProbe<VolumeState>;
  private readonly checkpoint: RepeatedProbe<void>;
  private readonly bridgePorts: RepeatedProbe<string | null>;
  /**
   * The primary's fault for which the health probes are being repeated, and since when; null: no recheck is
   * pending.
   */
  private recheck: { readonly faultAt: number; readonly since: Milliseconds } | null = null;
  private recheckedFor = 0;
  /**
   * The pending checkpoint request, and how long it has been unanswered with no other fault to explain that.
   */
  private pendingCheckpoint: { readonly requestedAt: Milliseconds | null; readonly ms: Milliseconds } = {
    requestedAt: null,
    ms: 0,
  };
  private lan: LanLink;
  private probed = { members: 0, asks: false };
  private load = { at: 0, commitOp: 0, entries: 0 };
  private deadMs = new Map<string, Milliseconds>();
  private logBlockedMs: Milliseconds = 0;
  private unreadMs: Milliseconds = 0;
  private tickedAt: Milliseconds | null = null;

  constructor(self: NodeId, options: ReadinessOptions, ports: ReadinessPorts) {
    const { guest, volumes } = ports;
    this.self = self;
    this.options = options;
    this.ports = ports;
    this.report = {
      faults: [],
      missesBeacons: options.probesLan ? 0 : null,
      lanProven: false,
      recheckedFor: 0,
    };
    this.cpu = new CpuShortage(ports.scheduler);
    this.qemu = new RepeatedProbe(options.pingMs, () => guest?.ping());
    this.logVolume = new RepeatedProbe(options.volumeProbeMs, () => volumes?.log());
    this.imageVolumes = new RepeatedProbe(options.volumeProbeMs, () => volumes?.images());
    this.checkpoint = new RepeatedProbe(options.checkpointTestMs, () => ports.checkpoints.run());
    this.bridgePorts = new RepeatedProbe(options.pingMs, () => ports.blockedPort?.());
    this.lan = new LanLink(self, options.linkSilentMs);
  }

  private get isLanDown(): boolean {
    return this.blockedPort !== null || this.lan.isDown;
  }

  /** Whether the local guest is unreachable for all clients. */
  get isDisconnected(): boolean {
    if (this.blockedPort !== null) return true;
    return this.lan.isDown && !(this.lan.mayBePeers && this.load.entries >= clientEntries);
  }

  onContinued(op: Op): void {
    this.ports.checkpoints.onContinued(op);
  }

  onDevicesChanged(): void {
    this.checkpoint.repeat();
  }

  tick(now: Milliseconds, progress: PlaneProgress, survey: Survey): void {
    // Cap the elapsed time, so that a stall of this process does not count as silence of what it probes.
    const elapsedMs = Math.min(now - (this.tickedAt ?? now), this.options.pingMs);
    this.tickedAt = now;
    this.watchCpu(now, progress);
    const ownMs = this.cpu.unstarvedMs('daemon', elapsedMs);
    const qemuMs = this.cpu.unstarvedMs('qemu', elapsedMs);
    this.beginRecheck(now, survey);
    this.qemu.tick(now, qemuMs);
    for (const probe of [this.logVolume, this.imageVolumes, this.checkpoint, this.bridgePorts])
      probe.tick(now, ownMs);
    this.blockedPort = this.bridgePorts.result ?? null;
    this.watchCheckpoint(qemuMs, progress.stream.requestedAt);
    if (this.options.probesLan) this.probeLan(now, this.cpu.unstarvedMs('qemu', ownMs), progress, survey);
    this.watchLinks(ownMs, survey);

    this.logBlockedMs = progress.log.fault === null ? 0 : this.logBlockedMs + elapsedMs;
    const faults = this.faults(progress.log.fault);
    this.logChanges(faults);

    // Behind a blocked port this member withdraws from the LAN probe, or peers would suspect their own links.
    const missesBeacons = this.options.probesLan && this.blockedPort === null ? this.lan.misses : null;
    this.endRecheck(progress);
    this.report = { faults, missesBeacons, lanProven: this.lan.proven, recheckedFor: this.recheckedFor };
  }

  private get probes(): RepeatedProbe<unknown>[] {
    return [this.qemu, this.logVolume, this.imageVolumes, this.checkpoint, this.bridgePorts];
  }

  /**
   * Repeats all probes when the primary reports a new fault. The same fault may have struck this member since
   * its last probes.
   */
  private beginRecheck(now: Milliseconds, { others }: Survey): void {
    const primary = this.ports.primary();
    const faultAt = others.find(({ node }) => node === primary)?.report?.faultAt ?? 0;
    if (faultAt === (this.recheck?.faultAt ?? this.recheckedFor)) return;
    this.recheckedFor = 0;
    this.recheck = faultAt === 0 ? null : { faultAt, since: now };
    if (faultAt !== 0) for (const probe of this.probes) probe.repeat();
  }

  private endRecheck({ lan }: PlaneProgress): void {
    const { recheck } = this;
    if (recheck === null || !this.probes.every((probe) => probe.isRepeated)) return;
    const expectsFrame = this.probed.members !== 0 && this.lan.proven && !this.isLanDown;
    if (expectsFrame && Math.max(lan.answeredAt, ...lan.beaconAt) < recheck.since) return;
    this.recheckedFor = recheck.faultAt;
    this.recheck = null;
  }

  /**
   * Times the pending checkpoint. Time does not count while another fault stops the guest, because that fault
   * is reported with its own name and severity.
   */
  private watchCheckpoint(elapsedMs: Milliseconds, requestedAt: Milliseconds | null): void {
    const { keeper } = this.ports;
    const isStopped = !keeper.runs || keeper.has('disk-stalled') || keeper.has('resume-failed');
    const hangs = [this.qemu, this.imageVolumes].some(({ silentMs }) => silentMs >= this.options.hangMs);
    const stillPending =
      requestedAt !== null && requestedAt === this.pendingCheckpoint.requestedAt && !isStopped && !hangs;
    this.pendingCheckpoint = { requestedAt, ms: stillPending ? this.pendingCheckpoint.ms + elapsedMs : 0 };
  }

  private watchCpu(now: Milliseconds, { heldSince }: PlaneProgress): void {
    const { cpu, ports } = this;
    const waits = [this.qemu, this.logVolume, this.imageVolumes].map((probe) => probe.outstandingMs(now));
    const lasted = cpu.lastingPercent !== null;
    cpu.tick(now, Math.max(...waits, now - (heldSince ?? now)) >= bounds.streamLateMs);
    if (lasted === (cpu.lastingPercent !== null)) return;
    if (lasted) ports.log('info', 'the CPU shortage has ended');
    else
      ports.log('warn', 'CPU_SHORTAGE: threads of this replica wait for a CPU', {
        percent: cpu.lastingPercent,
      });
  }

  private faults(writer: PlaneProgress['log']['fault']): MemberFault[] {
    const { hangMs, volumeHangMs } = this.options;
    const [log, images] = [this.logVolume, this.imageVolumes].map(({ silentMs, result }) =>
      silentMs >= volumeHangMs ? 'failed' : result,
    );
    const holds: Record<MemberFault, boolean> = {
      // QEMU blocks on its disks, so a failed image volume is reported as the cause instead.
      QEMU_HUNG: this.qemu.silentMs >= hangMs && images !== 'failed',
      // A log writer that stays blocked counts as failed. That is worse than a full volume on which the log
      // can still reuse its own segments.
      LOG_VOLUME_FAILED: log === 'failed' || writer === 'failed' || this.logBlockedMs >= volumeHangMs,
      IMAGE_VOLUME_FAILED: images === 'failed',
      LAN_LINK_DOWN: this.isLanDown,
      IMAGE_VOLUME_FULL: images === 'full',
      LOG_VOLUME_FULL: log === 'full' || writer === 'full',
      CHECKPOINT_OVERDUE: this.pendingCheckpoint.ms >= this.options.checkpointMs,
      CHECKPOINT_UNLOADABLE: this.ports.checkpoints.hasFailed,
      ADOPTION_BLOCKED: this.ports.adoption.obstacle !== null,
      TPM_LOST: this.ports.guest?.hasLostTpm === true,
    };
    return memberFaults.filter((fault) => holds[fault]);
  }

  private logChanges(faults: readonly MemberFault[]): void {
    const before = this.report.faults;
    for (const fault of faults.filter((one) => !before.includes(one))) {
      const stp = fault === 'LAN_LINK_DOWN' && this.blockedPort !== null ? ` (STP: ${this.blockedPort})` : '';
      this.ports.log('warn', `${fault}: this member is not ready: ${unreadyTexts[fault]}${stp}`);
    }
    if (faults.length === 0 && before.length > 0) this.ports.log('info', 'this member is ready again');
  }

  private probeLan(
    now: Milliseconds,
    elapsedMs: Milliseconds,
    progress: PlaneProgress,
    { others }: Survey,
  ): void {
    const { keeper, plane } = this.ports;
    const { pingMs, linkSilentMs } = this.options;
    const peers = others.flatMap(({ node, report }) => {
      if (report === null || report.missesBeacons === null) return [];
      const misses = readsTaps(report) ? report.missesBeacons : null;
      return [{ node, beaconAt: progress.lan.beaconAt[node] ?? 0, misses, proven: report.lanProven }];
    });
    const qemuReads =
      this.qemu.outstandingMs(now) < pingMs && !this.ports.isPaused() && !keeper.has('disk-stalled');
    const listens = keeper.runs && !progress.lan.inputWaits && (keeper.has('passive') || qemuReads);
    const leads = progress.role === 'leading';
    if (now - this.load.at >= linkSilentMs) {
      const entries = leads ? progress.commitOp - this.load.commitOp : 0;
      this.load = { at: now, commitOp: progress.commitOp, entries };
    }
    // Without a guest nothing reads the taps, so an old finding could never be cleared. Reset it. Silence
    // behind a blocked port is no evidence either.
    if (keeper.state.phase === 'absent' || this.blockedPort !== null)
      this.lan = new LanLink(this.self, linkSilentMs);
    // A short pause counts as listening time, because the taps queue what arrives meanwhile. Under load, a
    // guest is paused for most of the time.
    const listenedMs = listens ? elapsedMs + (this.unreadMs <= pingMs / 2 ? this.unreadMs : 0) : 0;
    this.unreadMs = listens ? 0 : this.unreadMs + elapsedMs;
    const { answeredAt } = progress.lan;
    this.lan.step({
      listenedMs,
      peers,
      answeredAt,
      loaded: this.load.entries >= loadedEntries,
      leads,
    });

    const next = { members: maskOf(peers.map(({ node }) => node)), asks: this.lan.suspected };
    if (next.members !== this.probed.members || next.asks !== this.probed.asks)
      plane.probeLan(next.members, next.asks);
    this.probed = next;
  }

  private watchLinks(elapsedMs: Milliseconds, { others }: Survey): void {
    const links = deadLinks(
      new Map(others.flatMap(({ node, report }) => (report === null ? [] : [[node, report]]))),
    );
    const deadMs = (link: DeadLink): Milliseconds => this.deadMs.get(link.join()) ?? 0;
    this.deadMs = new Map(links.map((link) => [link.join(), deadMs(link) + elapsedMs]));
    this.cut = cutMembers(links.filter((link) => deadMs(link) >= this.options.linkSilentMs));
  }
}
