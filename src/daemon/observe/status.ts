/** Builds a replica's status. */
import type { ScrubStatus } from '../../api/admin/scrub-status.js';
import type { SessionDriver } from '../../engine/sessions/driver.js';
import { bounds } from '../../lib/bounds.js';
import { thisHostId } from '../../lib/host-id.js';
import type { BootstrapMember, Refusal, Refusals } from '../../adapters/control/bootstrap.js';
import type { NativeLink } from '../../adapters/addon/native.js';
import { readRdmaRetries } from '../../adapters/host/rdma-retries.js';
import type { Cluster } from '../../api/directory/cluster.js';
import { resolveBackups } from '../../api/config/backups.js';
import type { NodeConfig } from '../../api/config/config.js';
import { nodesById } from '../../api/config/membership.js';
import type {
  BootWaitStatus,
  DiskProgressStatus,
  DiskStatus,
  DivergenceReport,
  HardwareStatus,
  LinkStatus,
  PeerStatus,
  RdmaStatus,
  ReleaseStatus,
  ReplicaStatus,
  ScheduleStatus,
  SyncRecord,
  SyncStatus,
  TakeoverStatus,
  VerifyResult,
} from '../../api/admin/status.js';
import { waitedFor } from '../../consensus/safety.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import type { FailoverTimes } from '../../engine/members/failover-clock.js';
import type { GuestState } from '../../guest/state.js';
import type { Vcpu } from '../../lib/cpu.js';
import type { GuestUsage } from '../../lib/guest-usage.js';
import { tenths } from '../../lib/units.js';
import type { PathStatus } from '../../paths/pairs.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { DiskNote, DiskNotes } from '../../ports/disk-notes.js';
import type { GuestRunner } from '../../ports/guest.js';
import { formats, spokenFrom, version } from '../../lib/formats.js';
import { mebibyte } from '../../lib/disks.js';
import { pageBytes } from '../../transfer/device-state.js';
import type { RoundProgress, TransferRecord, VerifyRecord } from '../../transfer/types.js';
import { renamed, type Verdict } from '../../guest/verdict.js';
import { repairTotalsOf } from './repair-totals.js';
import { resyncRate } from './resync-rate.js';
import { slowdownsOf } from './slowdowns.js';

export interface StatusSources {
  readonly cluster: Cluster;
  readonly node: NodeConfig;
  readonly self: number;
  readonly engine: ReplicaEngine;
  readonly plane: DataPlane;
  readonly link: NativeLink | null;
  readonly guest: GuestRunner | null;
  /** The VM has a channel for a guest agent, and none responds. */
  readonly lacksAgent: boolean;
  readonly hardware: Omit<HardwareStatus, 'disks'> | null;
  readonly cpu: Vcpu | null;
  readonly disks: DiskNotes | null;
  /** performance.now() at the start. */
  readonly startedAt: number;
  readonly refused: Refusals;
  readonly refusals: ReadonlyMap<number, Refusal>;
  /** As they are now: hosts may have been replaced. */
  readonly members: readonly BootstrapMember[];
  readonly pathsTo: (peer: number) => readonly PathStatus[];
  readonly schedule: ScheduleStatus | null;
  readonly usage: GuestUsage | null;
  readonly scrub: () => ScrubStatus | null;
}

/** null: this replica does not lead. */
export function namedVerdict({ cluster, engine, lacksAgent }: StatusSources): Verdict<string> | null {
  const nodes = nodesById(cluster.config);
  const verdict = engine.vm.verdict();
  if (verdict === null) return null;
  const { vm } = cluster.config;
  const lacksService = vm.kind === 'qemu' && vm.ready === 'service' && engine.vm.guest.has('starting');
  const notReady = lacksAgent ? 'agent' : lacksService && 'service';
  return {
    ...renamed(verdict, (node) => nodes[node]?.name ?? String(node)),
    ...(verdict.serving && notReady && { notReady }),
  };
}

export function replicaStatus(sources: StatusSources): ReplicaStatus {
  const { cluster, node, self, engine, plane, guest } = sources;
  const { config } = cluster;
  const nodes = nodesById(config);
  const progress = plane.progress();
  const now = clockMs();
  const remainingMs =
    progress.leaseEndsAt === null ? null : Math.max(0, Math.round(progress.leaseEndsAt - now));
  const primary = engine.primary === null ? null : (nodes[engine.primary]?.name ?? null);
  const takeover = engine.failovers.last;
  const counters = plane.counters();
  const { state, summary, history } = engine.vm.guest;
  const { starting, desired, lastHalt, syncing, adoptionObstacle } = engine.vm.admin.status;
  const verdict = namedVerdict(sources);
  // Programs wait for `ready` as `falcon up` does.
  const isBooting =
    state.phase === 'running' &&
    summary.conditions.includes('starting') &&
    config.vm.kind === 'qemu' &&
    now < state.since + config.vm.readyTimeoutMs;
  return {
    node: node.name,
    index: self,
    pid: process.pid,
    hostId: thisHostId(),
    uptimeMs: Math.round(performance.now() - sources.startedAt),
    ...(engine.vm.blockedPort !== null && { blockedPort: engine.vm.blockedPort }),
    version,
    qemuVersion: guest?.qemuVersion ?? null,
    formats: { ...formats, protocol: spokenFrom(engine.vm.record.protocol) },
    spoken: engine.vm.record.protocol,
    cluster: config.cluster,
    role: engine.role === 'backup' && !node.vm ? 'witness' : engine.role,
    view: engine.core.status.view,
    primary,
    firstOp: progress.base.op + 1,
    lastOp: progress.lastOp,
    durableOp: progress.durableOp,
    commitOp: progress.commitOp,
    deliveredOp: progress.deliveredOp,
    lagOps: Math.max(0, progress.commitOp - progress.deliveredOp),
    lease: { held: progress.role === 'leading' && remainingMs !== null && remainingMs > 0, remainingMs },
    gate: progress.gate,
    admitted: summary.admittedBootOp > 0,
    starting,
    guest: {
      state: isBooting ? 'booting' : publicState(state),
      epoch: history.boots,
      pid: guest?.pid ?? null,
      syncOp: summary.syncOp,
      ...(summary.conditions.includes('passive') && { passive: true }),
      ...(engine.vm.sessions.repairs.begun > 0 && { repairs: engine.vm.sessions.repairs.begun }),
      ...(engine.vm.guest.mark !== null && guest?.survival !== undefined && { newest: true }),
      ...(engine.vm.guest.runs && summary.conditions.includes('starting') && { starting: true }),
      ...(adoptionObstacle !== null && { waitsFor: adoptionObstacle }),
      frozen: state.phase === 'quarantined' ? { reason: state.reason, at: wallTime(state.since, now) } : null,
    },
    protection: verdict,
    power: { desired, lastHalt, ...(syncing && { syncing }) },
    slowdowns: slowdownsOf(engine),
    detection: {
      leaseMs: engine.detection.adaptedLeaseMs,
      configuredLeaseMs: waitedFor(engine.safety.state).leaseMs,
      recentElections: engine.detection.recentElections,
    },
    ...(sources.cpu === null ? {} : { cpu: sources.cpu }),
    ...(sources.schedule && { schedule: sources.schedule }),
    ...(sources.usage && { usage: sources.usage }),
    hardware: sources.hardware && {
      ...sources.hardware,
      disks: guest?.disks.map(({ bytes }) => bytes / mebibyte) ?? [],
    },
    disks: sources.disks === null || !node.vm ? null : diskStatus(sources.disks.note, sources.scrub()),
    bootWait: bootWaitStatus(sources, (index) => nodes[index]?.name ?? String(index), now),
    durability: engine.safety.state.inForce.durability,
    fabric: config.fabric,
    link: linkStatus(counters, sources.link),
    refused: { ...sources.refused },
    lan: config.lan,
    heardInsteadBy: engine.vm.admin
      .receivingInstead(self, now)
      .map((index) => nodes[index]?.name ?? String(index)),
    recovering: engine.core.status.recovering,
    ...(engine.membership.seats.learners.includes(self) && { learner: true }),
    peers: nodes.flatMap((peer, index) =>
      peer === undefined || index === self
        ? []
        : [peerStatus(sources, peer.name, index, progress.acked[index] ?? null, now)],
    ),
    sync: syncStatus(engine.vm, node.name, (index) => nodes[index]?.name ?? String(index)),
    release: releaseStatus(sources, counters, progress.heldSince, now),
    ...(verdict !== null && verdict.designed > 0 && backupsStatus(sources, counters)),
    outputs: plane.outputs(),
    healsWaiting: engine.vm.admin.outputs
      .waiting(now)
      .map(({ member, inMs, why }) => ({ node: nodes[member]?.name ?? String(member), inMs, why })),
    counters,
    ...(takeover === null ? {} : { lastTakeover: takeoverStatus(takeover, now) }),
  };
}

/** By the names that status has always had. */
export function publicState(state: GuestState): ReplicaStatus['guest']['state'] {
  if (state.phase === 'absent') return state.crashed ? 'lost' : 'none';
  const names = {
    booting: 'booting',
    running: 'ready',
    receiving: 'filling',
    applying: 'filling',
    halted: 'lost',
    quarantined: 'frozen',
    adopted: 'adopted',
  } as const;
  return names[state.phase];
}

function diskStatus({ content, levelAt, equalAt }: DiskNote, scrub: ScrubStatus | null): DiskStatus {
  const time = (at: number): string | null => (at === 0 ? null : new Date(at).toISOString());
  return { content, levelAt: time(levelAt), equalAt: time(equalAt), ...(scrub && { scrub }) };
}

function backupsStatus(
  { cluster, engine, plane }: StatusSources,
  counters: Record<string, number>,
): Pick<ReplicaStatus, 'backups'> {
  if (cluster.config.vm.kind !== 'qemu') return {};
  const passive = engine.vm.admin.passiveMembers.map(
    (member) => nodesById(cluster.config)[member]?.name ?? String(member),
  );
  const stream = plane.progress().stream.totals;
  return {
    backups: {
      setting: resolveBackups(cluster.config).setting,
      ...engine.vm.admin.status.backupMode,
      passive,
      stream,
      repairs: repairTotalsOf(counters),
    },
  };
}

function releaseStatus(
  { cluster, engine }: StatusSources,
  counters: Record<string, number>,
  heldSince: number | null,
  now: number,
): ReleaseStatus {
  const { output } = cluster.config;
  const nodes = nodesById(cluster.config);
  const { current } = engine.vm.roster.inSync;
  const waited = (name: string): number => (counters[`held.${name}`] ?? 0) / 1000;
  return {
    mode: output.release,
    inSync: current === null ? null : current.members.flatMap((member) => nodes[member]?.name ?? []),
    waitsMs: heldSince === null ? null : Math.max(0, Math.round(now - heldSince)),
    waitP50Ms: waited('p50Us'),
    waitP99Ms: waited('p99Us'),
    copies: resyncRate(engine.vm.sessions.records, now),
  };
}

function bootWaitStatus(
  { engine, self, disks }: StatusSources,
  name: (index: number) => string,
  now: number,
): BootWaitStatus | null {
  const { peers } = engine;
  const { bootWait: wait, recentBoots } = engine.vm.admin.status;
  if (wait === null) return null;
  const time = (at: number | null): string | null => (at === null ? null : wallTime(at, now));
  return {
    guest: wait.guest,
    since: wallTime(wait.since, now),
    members: wait.members.map((member) => {
      const { trouble } = peers.link(member);
      return {
        name: name(member),
        connected: peers.connected.has(member),
        trouble: trouble === null ? null : { ...trouble, at: wallTime(trouble.at, now) },
        wholeAt: time(peers.guestRanAt.get(member) ?? null),
        disks: disks && (member === self ? disks.note.content : (peers.reports.get(member)?.disks ?? null)),
        ...(engine.vm.roster.showsGuest(member) && { showsGuest: true as const }),
      };
    }),
    bootAt: time(wait.bootAt),
    boots: recentBoots,
  };
}

function syncStatus(
  { sessions: transfer, admin: { queuedMembers } }: ReplicaEngine['vm'],
  self: string,
  name: (index: number) => string,
): SyncStatus {
  const { sending, receiving, records, verifications } = transfer;
  const last = records.slice(-bounds.statusSyncsMax).map((record) => syncRecord(record, name));
  const verified = verifications
    .slice(-bounds.statusSyncsMax)
    .map((record) => verifyResult(record, self, name));
  const queued = queuedMembers.length > 0 && { queued: queuedMembers.map(name) };
  const rest = { last, verified, verifying: verifyingNow(transfer, name), ...queued };
  if (sending !== null) {
    const { phase, rounds, pages, sent } = sending;
    const elapsedMs = clockMs() - sending.roundAt;
    const disks = progressOf([sending.disks], elapsedMs);
    const progress = progressOf([sending.disks, sending.memory], elapsedMs);
    return {
      active: { role: 'source', peer: name(sending.peer), phase, rounds, pages, sent, disks, progress },
      ...rest,
    };
  }
  if (receiving !== null) {
    const { peer, phase } = receiving;
    return {
      active: { role: 'target', peer: name(peer), phase, rounds: 0, pages: 0, sent: 0, disks: null },
      ...rest,
    };
  }
  return { active: null, ...rest };
}

function progressOf(parts: readonly RoundProgress[], elapsedMs: number): DiskProgressStatus | null {
  const passed = parts.reduce((sum, part) => sum + part.passed, 0);
  const all = parts.reduce((sum, part) => sum + part.all, 0);
  if (passed === 0 || passed >= all) return null;
  const leftMs = Math.round((elapsedMs * (all - passed)) / passed);
  return { bytes: passed * pageBytes, ofBytes: all * pageBytes, leftMs };
}

function verifyingNow(
  transfer: Pick<SessionDriver, 'find'>,
  name: (index: number) => string,
): SyncStatus['verifying'] {
  const [sending, receiving] = [transfer.find('verify', 'source'), transfer.find('verify', 'target')];
  if (sending !== null) return { role: 'source', peer: name(sending.peer), phase: sending.phase };
  return receiving === null ? null : { role: 'target', peer: name(receiving.peer), phase: receiving.phase };
}

export function verifyResult(
  record: VerifyRecord,
  source: string,
  name: (index: number) => string,
): VerifyResult {
  const { peer, reason, ok, why, view, op, findings } = record;
  return {
    ...{ source, target: name(peer), reason, ok, why, view, op },
    durationMs: tenths(record.durationMs),
    pauseMs: tenths(record.pauseMs),
    findings:
      findings === null
        ? null
        : {
            ...findings,
            equal: findings.pages - findings.differing,
            targetPauseMs: tenths(findings.targetPauseMs),
          },
  };
}

export function syncRecord(record: TransferRecord, name: (index: number) => string): SyncRecord {
  const { reason, ok, why, op, based, rounds, pages, equal, sent } = record;
  const { partial, found, bytes, overheadBytes, finalPages, finalSent, stateBytes } = record;
  return {
    ...{ target: name(record.peer), at: wallTime(record.startedAt, clockMs()) },
    ...{ reason, ok, why, op, based, rounds, pages, equal, sent },
    ...{ partial, found, bytes, overheadBytes, finalPages, finalSent, stateBytes },
    digestMs: tenths(record.digestNs / 1e6),
    waitMs: tenths(record.waitNs / 1e6),
    refineMs: tenths(record.refineNs / 1e6),
    moveMs: tenths(record.moveNs / 1e6),
    durationMs: tenths(record.durationMs),
    pauseMs: tenths(record.pauseMs),
    pauseParts: { saveMs: tenths(record.pauseMs) },
  };
}

function peerStatus(
  { cluster, engine, refusals, members, pathsTo }: StatusSources,
  name: string,
  index: number,
  ackedOp: number | null,
  now: number,
): PeerStatus {
  const { trouble, breaks } = engine.peers.link(index);
  const refusal = refusals.get(index);
  const heardAt = engine.peers.lastMessageAt(index);
  return {
    name,
    address: members.find((member) => member.index === index)?.address ?? '',
    paths: pathsTo(index),
    silentMs: heardAt === null ? null : Math.round(now - heardAt),
    connected: engine.peers.reaches(index),
    state: engine.peerState(index),
    trouble:
      trouble === null ? null : { code: trouble.code, detail: trouble.detail, at: wallTime(trouble.at, now) },
    breaks,
    refused:
      refusal === undefined
        ? null
        : {
            code: refusal.code,
            detail: refusal.text,
            at: wallTime(refusal.at, performance.now()),
          },
    ackedOp,
    anewFromOp: engine.core.status.anew.get(index) ?? null,
    guest: engine.peers.report(index).phase === 'running',
    witness: nodesById(cluster.config)[index]?.vm === false,
    ...(engine.membership.seats.learners.includes(index) && { learner: true }),
  };
}

function linkStatus(counters: Record<string, number>, link: NativeLink | null): LinkStatus {
  const of = (name: string): number => counters[`fabric.${name}`] ?? 0;
  return {
    writes: of('writes'),
    writtenBytes: of('writtenBytes'),
    reads: of('reads'),
    wakesSent: of('wakesSent'),
    wakesReceived: of('wakesReceived'),
    errors: of('errors'),
    rdma: link === null ? null : rdmaStatus(of, link),
  };
}

function rdmaStatus(of: (name: string) => number, link: NativeLink): RdmaStatus {
  const part = (count: number, all: number): number =>
    all === 0 ? 0 : Math.round((count / all) * 1000) / 1000;
  const operations = of('writes') + of('reads');
  return {
    device: link.device,
    port: link.port,
    ...(link.down === '' ? {} : { down: link.down }),
    gid: link.gid === '' ? null : link.gid,
    gidIndex: link.gidIndex < 0 ? null : link.gidIndex,
    linkLayer: link.linkLayer,
    mtuBytes: link.mtuBytes,
    inlineBytes: link.inlineBytes,
    posted: of('posted'),
    signaled: of('signaled'),
    signaledFraction: part(of('signaled'), of('posted')),
    inlined: of('inlined'),
    inlineFraction: part(of('inlined'), operations),
    staged: of('staged'),
    stagedFraction: part(of('staged'), operations),
    probes: of('probes'),
    retries: readRdmaRetries(link.device, link.port),
  };
}

/** The clock of the engine and of the records. */
function clockMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** A time on the monotonic clock as people read it. */
function wallTime(at: number, now: number): string {
  return new Date(Date.now() - (now - at)).toISOString();
}

export function divergenceReport(sources: StatusSources): DivergenceReport {
  const { cluster, node, engine, plane } = sources;
  const { ledger, healsWanted } = engine.vm.admin.outputs;
  const nameOf = (member: number): string => nodesById(cluster.config)[member]?.name ?? String(member);
  return {
    node: node.name,
    role: engine.role === 'backup' && !node.vm ? 'witness' : engine.role,
    checks: ledger.checks,
    applications: plane.outputs(),
    members: [...ledger.members].map(([member, { agree, ...counts }]) => ({
      node: nameOf(member),
      agreed: agree,
      ...counts,
    })),
    healsWanted,
    divergences: ledger.divergences.map((one) => ({ ...one, member: nameOf(one.member) })),
  };
}

function takeoverStatus(takeover: FailoverTimes, now: number): TakeoverStatus {
  const { view, detectMs, electMs, catchUpMs, gateMs } = takeover;
  return {
    view,
    at: wallTime(takeover.openedAt, now),
    detectMs: tenths(detectMs),
    electMs: tenths(electMs),
    catchUpMs: tenths(catchUpMs),
    gateMs: tenths(gateMs),
  };
}
