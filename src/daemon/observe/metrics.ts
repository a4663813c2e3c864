/** Counts what a replica does, and gathers the samples for its metrics endpoint. */
import type { Logger } from 'pino';

import type { NativeReplica } from '../../adapters/addon/native.js';
import { nameOf } from '../../api/config/membership.js';
import { metricsEndpoint } from '../../api/config/metrics-config.js';
import type { Activity, ElectionCause } from '../../engine/activity.js';
import { hostStates } from '../../fleet/host-states.js';
import type { FleetState } from '../../fleet/state.js';
import { memberStates } from '../../fleet/types.js';
import { bounds } from '../../lib/bounds.js';
import type { SideJob } from '../../lib/side-job.js';
import { Exporter } from '../../metrics/exporter.js';
import type { ActivityTotals, FleetCounts, MetricsSample, SessionTotals } from '../../metrics/sample.js';
import { pageBytes } from '../../transfer/device-state.js';
import type { TransferReason } from '../../backups/types.js';
import type { FleetMember } from '../fleet.js';
import { replicaStatus, type StatusSources } from './status.js';

/** Every label value is there from the start: Prometheus does not see the step from absent to 1 as an increase. */
export class Tally {
  private candidacies = 0;
  private failovers = 0;
  private readonly elections: Record<ElectionCause['type'], number> = {
    startup: 0,
    transfer: 0,
    timeout: 0,
    regained: 0,
  };
  private readonly sessions: Record<TransferReason, SessionTotals> = {
    fill: noSessions('initial'),
    diverged: noSessions('diverged'),
    asked: noSessions('on_demand'),
    turn: noSessions('periodic'),
    checked: noSessions('verify'),
    mended: noSessions('full'),
  };

  get totals(): ActivityTotals {
    const { candidacies, failovers, elections } = this;
    return { candidacies, failovers, elections, sessions: Object.values(this.sessions) };
  }

  failedOver(): void {
    this.failovers += 1;
  }

  observe(activity: Activity): void {
    if (activity.type === 'candidate') this.candidacies += 1;
    if (activity.type === 'elected') this.elections[activity.cause.type] += 1;
    if (activity.type !== 'session') return;
    const { reason, ok, bytes, pauseMs } = activity.record;
    const totals = this.sessions[reason];
    totals[ok ? 'completed' : 'aborted'] += 1;
    totals.bytes += bytes;
    totals.pauseMs += pauseMs;
  }
}

export interface MetricsPorts {
  readonly tally: Tally;
  readonly logger: Logger;
  readonly replica: NativeReplica;
  readonly manager: FleetMember | null;
  sources(): StatusSources;
  now(): number;
}

/** Does nothing unless metrics are configured. */
export function startMetrics(job: SideJob, ports: MetricsPorts): void {
  const { cluster, node } = ports.sources();
  const endpoint = metricsEndpoint(cluster.config, node);
  if (endpoint === null) return;
  const exporter = new Exporter(
    { ...endpoint, maxAgeMs: bounds.metricsSampleMs, retryMs: bounds.metricsRetryMs },
    { sample: () => sampleOf(ports), log: (level, text) => ports.logger[level](text) },
  );
  job.defer(() => void exporter.close());
}

export function fleetCounts({ hosts, vms }: FleetState): FleetCounts {
  return {
    hosts: countByState(hostStates, hosts),
    replicas: countByState(
      memberStates,
      vms.flatMap(({ members }) => members),
    ),
    vms: vms.length,
    blockedVms: vms.filter(({ lacks }) => lacks !== null).length,
  };
}

function sampleOf(ports: MetricsPorts): MetricsSample {
  const sources = ports.sources();
  const { cluster, engine, plane } = sources;
  const fleet = ports.manager?.managed ?? null;
  return {
    // Without the link, status reads no counters of the RDMA device, which can block.
    status: replicaStatus({ ...sources, link: null }),
    latencies: ports.replica.latencies(),
    stream: plane.progress().stream.totals,
    totals: ports.tally.totals,
    resyncs: engine.vm.sessions.sessions.map(({ peer, startedAt, rounds, sent, disks }) => ({
      target: nameOf(cluster.config, peer),
      elapsedMs: ports.now() - startedAt,
      rounds,
      sentBytes: sent * pageBytes,
      diskRatio: disks.all === 0 ? null : disks.passed / disks.all,
    })),
    fleet: fleet && fleetCounts(fleet),
  };
}

function noSessions(reason: string): SessionTotals {
  return { reason, completed: 0, aborted: 0, bytes: 0, pauseMs: 0 };
}

function countByState<State extends string>(
  states: readonly State[],
  items: readonly { readonly state: State }[],
): Record<State, number> {
  const counts = Object.fromEntries(states.map((state) => [state, 0])) as Record<State, number>;
  for (const { state } of items) counts[state] += 1;
  return counts;
}
