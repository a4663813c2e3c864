/** What the metrics are made of: plain data that the daemon's event loop hands to the metrics thread. */
import type { ReplicaStatus } from '../api/admin/status.js';
import type { HostState } from '../fleet/host-states.js';
import type { MemberState } from '../fleet/types.js';
import type { Latencies } from '../lib/latencies.js';
import type { StreamTotals } from '../lib/stream-totals.js';

export interface SessionTotals {
  readonly reason: string;
  completed: number;
  aborted: number;
  bytes: number;
  pauseMs: number;
}

/** Since the replica started. */
export interface ActivityTotals {
  readonly candidacies: number;
  /** Elections won, by cause. */
  readonly elections: Readonly<Record<string, number>>;
  readonly failovers: number;
  readonly sessions: readonly SessionTotals[];
}

/** A state transfer of which this replica is the source now. */
export interface ResyncProgress {
  readonly target: string;
  readonly elapsedMs: number;
  readonly rounds: number;
  readonly sentBytes: number;
  /** The part of the disks that this round has compared; null: it is not at the disks. */
  readonly diskRatio: number | null;
}

export interface FleetCounts {
  readonly hosts: Readonly<Record<HostState, number>>;
  readonly replicas: Readonly<Record<MemberState, number>>;
  readonly vms: number;
  /** VMs that lack a replica which the manager cannot replace now. */
  readonly blockedVms: number;
}

export interface MetricsSample {
  readonly status: ReplicaStatus;
  readonly latencies: Latencies;
  readonly stream: StreamTotals;
  readonly totals: ActivityTotals;
  readonly resyncs: readonly ResyncProgress[];
  /** null: this replica does not manage a fleet now. */
  readonly fleet: FleetCounts | null;
}
