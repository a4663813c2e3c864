/** Samples the primary's status for the checker, and writes each change of protection to the timeline. */
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { primaryOf } from '../../src/operations/replicas.js';
import { messageOf } from '../../src/lib/errors.js';
import { monotonicMs, sleep } from '../../src/lib/time.js';
import type { Cluster } from './cluster.js';
import { limits } from './limits.js';
import type { RunState } from './run-state.js';

export async function monitor(cluster: Cluster, run: RunState, stop: AbortSignal): Promise<void> {
  let previous = '';
  try {
    while (!stop.aborted) {
      const primary = primaryOf(await cluster.statuses());
      run.checker.inSyncSampled(primary?.release.inSync ?? null, monotonicMs());
      const summary = summarize(primary);
      if (summary !== previous) run.record(`    status: ${summary}`);
      previous = summary;
      await sleep(limits.pollMs);
    }
  } catch (error) {
    run.checker.violations.push(`cannot read the status: ${messageOf(error)}`);
  }
}

function summarize(primary: ReplicaStatus | null): string {
  if (primary === null) return 'no primary';
  const { node, view, protection, release } = primary;
  const state = protection?.outage ?? 'serving';
  const alone = release.inSync?.length === 1 ? ', ALONE in sync' : '';
  return `${node} is primary of view ${view}, ${state}, tolerates ${protection?.tolerated}${alone}`;
}
