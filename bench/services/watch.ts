/** What a cluster does during one load, from the replicas' status. */
import { existsSync, readFileSync } from 'node:fs';

import { verdictOf } from '../../src/api/admin/protection.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import { monotonicMs, sleep } from '../../src/lib/time.js';
import type { RepairTotals, StreamTotals } from '../../src/lib/stream-totals.js';
import { limits } from './constants.js';

/** The rate of checkpoints, and the means of one. */
export interface Checkpoints {
  readonly perSecond: number;
  readonly pauseMs?: number;
  readonly bytes?: number;
  readonly pages?: number;
}

export interface ClusterFigures {
  readonly seconds: number;
  /** Written by all replicas. */
  readonly fabricBytes: number;
  readonly unprotectedMs: number;
  /** From the event journals, which also record a lapse between two samples. */
  readonly unprotectedEvents: number;
  /** The backups' modes in the order seen, and the reason for the last. */
  readonly modes: readonly string[];
  readonly reason: string | null;
  readonly checkpoints: Checkpoints;
  /** Of those during the load; null: the build has none. */
  readonly repairs: RepairTotals | null;
}

export interface Watched {
  replicas(): Promise<ReplicaStatus[]>;
  status(node: string): Promise<ReplicaStatus>;
  unprotectedEvents(): string[];
}

/** Returns the lines of the members' event journals that record a loss of protection. */
export function unprotectedEventsIn(directory: string, nodes: readonly { name: string }[]): string[] {
  return nodes
    .map(({ name }) => nodePaths(directory, name).events)
    .filter((path) => existsSync(path))
    .flatMap((path) => readFileSync(path, 'utf8').match(/.*"decision":"unprotected".*/g) ?? []);
}

export function isProtected(status: ReplicaStatus): boolean {
  return status.role === 'primary' && verdictOf(status).tolerated > 0;
}

export function primaryAmong(replicas: readonly ReplicaStatus[]): ReplicaStatus {
  const primary = replicas.toSorted((a, b) => b.view - a.view).find(({ role }) => role === 'primary');
  if (primary === undefined) throw new Error('the cluster has no primary');
  return primary;
}

/** Status lists the last few. */
function resyncsAfter(first: ReplicaStatus, samples: readonly ReplicaStatus[]): StreamTotals[] {
  const records = samples.flatMap(({ sync }) => sync.last).filter(({ ok, op }) => ok && op > first.lastOp);
  const distinct = new Map(records.map((record) => [record.op, record]));
  return [...distinct.values()].map(({ pages, bytes, pauseMs }) => ({ epochs: 1, pages, bytes, pauseMs }));
}

function checkpointsAfter(
  first: ReplicaStatus,
  samples: readonly ReplicaStatus[],
  seconds: number,
): Checkpoints {
  const resyncs = resyncsAfter(first, samples);
  const grown = (total: keyof StreamTotals): number => {
    const streamed = (status: ReplicaStatus): number => status.backups?.stream[total] ?? 0;
    return resyncs.reduce(
      (sum, one) => sum + one[total],
      streamed(samples.at(-1) ?? first) - streamed(first),
    );
  };
  const count = grown('epochs');
  if (count === 0) return { perSecond: 0 };
  return {
    perSecond: count / seconds,
    pauseMs: grown('pauseMs') / count,
    bytes: grown('bytes') / count,
    pages: grown('pages') / count,
  };
}

function repairsBetween(first: ReplicaStatus, last: ReplicaStatus): RepairTotals | null {
  const [before, after] = [first.backups?.repairs, last.backups?.repairs];
  if (before === undefined || after === undefined) return null;
  const grown = { ...after };
  for (const total of Object.keys(grown) as (keyof RepairTotals)[]) grown[total] -= before[total];
  return grown;
}

function writtenBytes(replicas: readonly ReplicaStatus[]): number {
  return replicas.reduce((sum, { link }) => sum + link.writtenBytes, 0);
}

/** Samples the primary until `load` settles. A sample that fails counts as unprotected. */
async function sample(
  cluster: Watched,
  node: string,
  load: Promise<unknown>,
): Promise<{ unprotectedMs: number; samples: ReplicaStatus[] }> {
  const ended = Promise.allSettled([load]).then(() => true);
  const samples: ReplicaStatus[] = [];
  let unprotectedMs = 0;
  for (let done = false; !done;) {
    const since = monotonicMs();
    done = await Promise.race([ended, sleep(limits.sampleMs).then(() => false)]);
    const status = await cluster.status(node).catch((error: unknown) => {
      process.stderr.write(`no status: ${String(error)}\n`);
      return null;
    });
    if (status === null || !isProtected(status)) unprotectedMs += monotonicMs() - since;
    if (status === null) continue;
    samples.push(status);
    if (!isProtected(status))
      process.stderr.write(`unprotected: ${JSON.stringify(verdictOf(status).members)}\n`);
  }
  return { unprotectedMs, samples };
}

/** Fails after a failover, because the figures would mix two primaries. */
export async function watchCluster<T>(
  cluster: Watched,
  load: () => Promise<T>,
): Promise<[T, ClusterFigures]> {
  const before = await cluster.replicas();
  const first = primaryAmong(before);
  const eventsBefore = cluster.unprotectedEvents();
  const running = load();
  const { unprotectedMs, samples } = await sample(cluster, first.node, running);
  const result = await running;
  const after = await cluster.replicas();
  const last = primaryAmong(after);
  if (last.node !== first.node) throw new Error(`the VM failed over to ${last.node} during the load`);
  const seconds = (last.uptimeMs - first.uptimeMs) / 1000;
  const modes = [first, ...samples].flatMap((status) => status.backups?.mode ?? []);
  const events = cluster.unprotectedEvents().filter((line) => !eventsBefore.includes(line));
  for (const line of events) process.stderr.write(`${line}\n`);
  const figures = {
    unprotectedMs,
    modes: modes.filter((mode, i) => mode !== modes[i - 1]),
    seconds,
    fabricBytes: writtenBytes(after) - writtenBytes(before),
    unprotectedEvents: events.length,
    reason: last.backups?.reason ?? null,
    checkpoints: checkpointsAfter(first, [...samples, last], seconds),
    repairs: repairsBetween(first, last),
  };
  return [result, figures];
}
