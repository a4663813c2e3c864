/** Every metric, and how it is read from a sample. What a replica does not know is absent, never zero. */
import { hasScrubProblem } from '../api/admin/scrub-status.js';
import { healthStateOf, healthStates } from '../api/admin/health.js';
import { isServing } from '../api/admin/status.js';
import { hasWarning, scheduleStates } from '../guest/schedule.js';
import type { MemberStanding } from '../guest/verdict.js';
import type { LatencyHistogram } from '../lib/latencies.js';
import { pathStates, type PathStatus } from '../paths/pairs.js';
import type { MetricsSample, ResyncProgress, SessionTotals } from './sample.js';

export type Series = readonly [labels: Readonly<Record<string, string>>, value: number];

/** A number is one series without labels of its own. */
type Read = (sample: MetricsSample) => number | readonly Series[] | null | undefined;

export type Metric = { readonly name: string; readonly help: string } & (
  | { readonly type: 'gauge' | 'counter'; readonly read: Read }
  | { readonly type: 'histogram'; readonly read: (sample: MetricsSample) => LatencyHistogram }
);

/** A record, so that a new standing cannot be forgotten. */
const standings: Readonly<Record<MemberStanding, true>> = {
  'in-sync': true,
  'out-of-sync': true,
  syncing: true,
  faulty: true,
  incompatible: true,
  'no-guest': true,
  witness: true,
  unreachable: true,
};

const gauge = (name: string, help: string, read: Read): Metric => ({ type: 'gauge', name, help, read });
const counter = (name: string, help: string, read: Read): Metric => ({ type: 'counter', name, help, read });

const protection: readonly Metric[] = [
  gauge('falcon_info', 'Always 1. The label has the version of the daemon.', ({ status }) => [
    [{ version: status.version }, 1],
  ]),
  gauge('falcon_serving', '1 if this replica serves clients.', ({ status }) => Number(isServing(status))),
  gauge('falcon_health', '1 for the state that falcon health reports. Primary only.', ({ status }) => {
    const known = healthStates.filter((state) => state !== 'UNKNOWN');
    return status.protection && oneHot('state', known, healthStateOf(status.protection));
  }),
  gauge(
    'falcon_failures_tolerated',
    'Members that may fail now. Primary only.',
    ({ status }) => status.protection?.tolerated,
  ),
  gauge(
    'falcon_failures_designed',
    'Members that may fail when all are healthy. Primary only.',
    ({ status }) => status.protection?.designed,
  ),
  gauge(
    'falcon_disks_differ',
    "1 from a check that finds the members' disks different until their repair. Primary only.",
    ({ status }) => status.protection && Number(status.protection.disksDiffer !== undefined),
  ),
  gauge(
    'falcon_scrub_failing',
    '1 while the scrub of the disks is overdue, or has found damage on every server. Primary only.',
    ({ status }) =>
      status.protection && Number(status.protection.serving && hasScrubProblem(status.disks?.scrub)),
  ),
  gauge('falcon_member_standing', '1 for the standing of each member. Primary only.', ({ status }) =>
    status.protection?.members.flatMap(({ node, standing }) =>
      oneHot('standing', Object.keys(standings), standing, { member: node }),
    ),
  ),
  gauge(
    'falcon_member_log_lag_seconds',
    "How far each member's log lags, if it is too far for the member to count as a voter, and otherwise 0. Primary only.",
    ({ status }) => status.protection?.members.map(({ node, lagMs = 0 }) => [{ member: node }, lagMs / 1000]),
  ),
];

const consensus: readonly Metric[] = [
  gauge('falcon_primary', '1 if this replica is the primary.', ({ status }) =>
    Number(status.role === 'primary'),
  ),
  gauge('falcon_view', 'The current view.', ({ status }) => status.view),
  gauge('falcon_commit_op', 'The last committed entry of the log.', ({ status }) => status.commitOp),
  gauge(
    'falcon_lag_entries',
    'Committed entries that the guest has not received.',
    ({ status }) => status.lagOps,
  ),
  counter(
    'falcon_elections_started_total',
    'Times this replica became a candidate.',
    ({ totals }) => totals.candidacies,
  ),
  counter('falcon_elections_won_total', 'Elections that this replica won, by cause.', ({ totals }) =>
    byLabel('cause', totals.elections),
  ),
  gauge(
    'falcon_lease_seconds',
    'The lease, as failure detection has adapted it.',
    ({ status }) => status.detection && status.detection.leaseMs / 1000,
  ),
  gauge(
    'falcon_lease_configured_seconds',
    'The lease of `timing.leaseMs`.',
    ({ status }) => status.detection && status.detection.configuredLeaseMs / 1000,
  ),
  counter(
    'falcon_failovers_total',
    'Failovers to this replica, planned ones included.',
    ({ totals }) => totals.failovers,
  ),
  gauge(
    'falcon_last_takeover_seconds',
    'The phases of the last time that this replica became primary.',
    ({ status }) => {
      if (status.lastTakeover === undefined) return null;
      const { detectMs, electMs, catchUpMs, gateMs } = status.lastTakeover;
      const phases = { detect: detectMs, elect: electMs, catch_up: catchUpMs, gate: gateMs };
      return Object.entries(phases).map(([phase, ms]) => [{ phase }, ms / 1000]);
    },
  ),
  counter(
    'falcon_fabric_written_bytes_total',
    'Bytes written to other replicas.',
    ({ status }) => status.link.writtenBytes,
  ),
  gauge('falcon_path_state', '1 for the state of each path to another member.', ({ status }) =>
    pathsOf(status).flatMap(([labels, { state }]) => oneHot('state', pathStates, state, labels)),
  ),
  gauge('falcon_path_round_trip_seconds', 'The round trip of each path that is probed.', ({ status }) =>
    pathsOf(status).flatMap(([labels, { roundTripMs }]): Series[] =>
      roundTripMs === null ? [] : [[labels, roundTripMs / 1000]],
    ),
  ),
  counter(
    'falcon_fabric_errors_total',
    'Operations of the fabric that failed.',
    ({ status }) => status.link.errors,
  ),
];

const latency: readonly Metric[] = [
  {
    type: 'histogram',
    name: 'falcon_commit_latency_seconds',
    help: 'From append to commit on the primary, for a sample of the entries.',
    read: ({ latencies }) => latencies.commit,
  },
  {
    type: 'histogram',
    name: 'falcon_output_hold_seconds',
    help: 'How long each output frame was held before its release.',
    read: ({ latencies }) => latencies.outputHold,
  },
  gauge(
    'falcon_output_oldest_held_seconds',
    'The age of the oldest output that is held now.',
    ({ status }) => (status.release.waitsMs ?? 0) / 1000,
  ),
];

const checkpoints: readonly Metric[] = [
  gauge(
    'falcon_passive_backups',
    'Backups that are passive now. Primary only.',
    ({ status }) => status.backups?.passive.length,
  ),
  counter(
    'falcon_checkpoints_total',
    'Checkpoints streamed to passive backups, or in repairs of active ones.',
    ({ stream }) => stream.epochs,
  ),
  counter(
    'falcon_checkpoint_bytes_total',
    'Bytes of streamed checkpoints, for each backup.',
    ({ stream }) => stream.bytes,
  ),
  counter(
    'falcon_checkpoint_pause_seconds_total',
    'Time that the guest was paused for streamed checkpoints.',
    ({ stream }) => stream.pauseMs / 1000,
  ),
  counter(
    'falcon_repairs_total',
    'Repairs of active backups. Primary only.',
    ({ status }) => status.backups?.repairs.count,
  ),
  counter('falcon_resyncs_total', 'Resyncs from this replica.', ({ totals }) =>
    totals.sessions.flatMap(({ reason, completed, aborted }) =>
      byLabel('result', { completed, aborted }, { reason }),
    ),
  ),
  counter(
    'falcon_resync_bytes_total',
    'Bytes that these have sent.',
    perReason(({ bytes }) => bytes),
  ),
  counter(
    'falcon_resync_pause_seconds_total',
    'Time that the guest was paused for these.',
    perReason(({ pauseMs }) => pauseMs / 1000),
  ),
  gauge(
    'falcon_resync_elapsed_seconds',
    'The age of a running resync.',
    perTarget(({ elapsedMs }) => elapsedMs / 1000),
  ),
  gauge(
    'falcon_resync_rounds',
    'Rounds of a running resync so far.',
    perTarget(({ rounds }) => rounds),
  ),
  gauge(
    'falcon_resync_sent_bytes',
    'Size of the pages that a running resync has sent.',
    perTarget(({ sentBytes }) => sentBytes),
  ),
  gauge(
    'falcon_resync_disk_ratio',
    'The part of the disks that a running resync has compared.',
    perTarget(({ diskRatio }) => diskRatio),
  ),
];

const fleet: readonly Metric[] = [
  gauge('falcon_fleet_hosts', 'Hosts by state.', ({ fleet }) => fleet && byLabel('state', fleet.hosts)),
  gauge(
    'falcon_fleet_replicas',
    'Replicas of all VMs by state.',
    ({ fleet }) => fleet && byLabel('state', fleet.replicas),
  ),
  gauge('falcon_fleet_vms', 'VMs that the fleet manages.', ({ fleet }) => fleet?.vms),
  gauge(
    'falcon_fleet_blocked_vms',
    'VMs whose protection the manager cannot restore now.',
    ({ fleet }) => fleet?.blockedVms,
  ),
];

const schedule: readonly Metric[] = [
  gauge(
    'falcon_backup_schedule',
    '1 for the state of the scheduled backups. Absent without a schedule.',
    ({ status }) => status.schedule && oneHot('state', scheduleStates, status.schedule.state),
  ),
  gauge(
    'falcon_backup_warning',
    '1 if the last scheduled backup that was stored has a warning.',
    ({ status }) => status.schedule && Number(hasWarning(status.schedule.findings)),
  ),
  gauge(
    'falcon_backup_last_success_timestamp_seconds',
    'When the last scheduled backup began that succeeded.',
    ({ status }) =>
      status.schedule?.succeededAt == null ? null : Date.parse(status.schedule.succeededAt) / 1000,
  ),
];

const guest: readonly Metric[] = [
  gauge('falcon_guest_uptime_seconds', "The guest's uptime, which survives failovers.", ({ status }) =>
    status.usage == null ? null : status.usage.uptimeMs / 1000,
  ),
  counter(
    'falcon_guest_cpu_seconds_total',
    'CPU time of all vCPUs on this host.',
    ({ status }) => status.usage && status.usage.cpuMs / 1000,
  ),
  counter('falcon_guest_disk_bytes_total', 'Bytes that the guest has read and written.', ({ status }) =>
    status.usage?.disks.flatMap(({ name, readBytes, writtenBytes }) =>
      byLabel('direction', { read: readBytes, write: writtenBytes }, { disk: name }),
    ),
  ),
  counter('falcon_guest_disk_requests_total', 'Read and write requests of the guest.', ({ status }) =>
    status.usage?.disks.flatMap(({ name, reads, writes }) =>
      byLabel('direction', { read: reads, write: writes }, { disk: name }),
    ),
  ),
  counter('falcon_guest_network_bytes_total', 'Bytes to and from the guest.', ({ status }) =>
    status.usage?.nics.flatMap(({ name, receivedBytes, sentBytes }) =>
      byLabel('direction', { receive: receivedBytes, transmit: sentBytes }, { nic: name }),
    ),
  ),
  counter('falcon_guest_network_frames_total', 'Frames to and from the guest.', ({ status }) =>
    status.usage?.nics.flatMap(({ name, receivedFrames, sentFrames }) =>
      byLabel('direction', { receive: receivedFrames, transmit: sentFrames }, { nic: name }),
    ),
  ),
  gauge('falcon_guest_address_info', '1 for each address that the guest agent reports.', ({ status }) =>
    status.usage?.addresses?.map((one) => [{ interface: one.interface, address: one.address }, 1]),
  ),
];

export const catalog: readonly Metric[] = [
  protection,
  guest,
  consensus,
  latency,
  checkpoints,
  schedule,
  fleet,
].flat();

function pathsOf({ peers }: MetricsSample['status']): (readonly [labels: Series[0], path: PathStatus])[] {
  return peers.flatMap(({ name, paths = [] }) =>
    paths.map((path) => [{ member: name, from: path.from, to: path.to, fabric: path.fabric }, path] as const),
  );
}

function byLabel(label: string, values: Readonly<Record<string, number>>, more: Series[0] = {}): Series[] {
  return Object.entries(values).map(([key, value]) => [{ ...more, [label]: key }, value]);
}

function oneHot(label: string, all: readonly string[], current: string, more: Series[0] = {}): Series[] {
  return all.map((one) => [{ ...more, [label]: one }, Number(one === current)]);
}

function perReason(value: (totals: SessionTotals) => number): Read {
  return ({ totals }) => totals.sessions.map((one) => [{ reason: one.reason }, value(one)]);
}

function perTarget(value: (progress: ResyncProgress) => number | null): Read {
  return ({ resyncs }) =>
    resyncs.flatMap((one): Series[] => {
      const found = value(one);
      return found === null ? [] : [[{ member: one.target }, found]];
    });
}
