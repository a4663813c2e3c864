/** Injects faults into the side jobs of a real daemon. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import type { Test } from 'tap';

import { nodePaths } from '../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { signal } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import type { JobFault } from './job-faults-daemon.js';
import type { LiveCluster } from './live-cluster.js';

/** For FALCON_DAEMON. */
export const faultyDaemon = fileURLToPath(new URL('job-faults-daemon.js', import.meta.url));

export const daemonJobs = [
  ...['admin requests', 'backup schedule', 'guard.notify', 'host watch', 'leader placement', 'limit events'],
  ...['metrics', 'RDMA link log', 'reporting', 'service probe', 'storage heartbeat'],
];

export function inject(cluster: LiveCluster, { pid }: ReplicaStatus, fault: JobFault): void {
  writeFileSync(join(cluster.directory, 'job-fault'), fault);
  signal(pid, 'SIGUSR2');
}

/** A job reports a fault only if it has restarted after the one before. */
export async function expectContained(t: Test, cluster: LiveCluster, jobs: readonly string[]): Promise<void> {
  const primary = await cluster.primary();
  const { node, pid, view, guest } = primary;
  for (const fault of ['timer', 'callback', 'promise', 'hang', 'flood'] as const) {
    inject(cluster, primary, fault);
    const silent = (): string[] => {
      const log = readFileSync(nodePaths(cluster.directory, node).log, 'utf8');
      return jobs.filter(
        (job) => !log.includes(`SIDE_JOB_FAILED: ${job}: ${fault === 'hang' ? 'no result' : fault}`),
      );
    };
    await waitUntil(() => silent().length === 0, { timeoutMs: 20_000, everyMs: 20 });
    t.same(silent(), [], `${fault}: each job reports it`);
    t.has(await cluster.primary(), { pid, view, guest: { pid: guest.pid } }, 'the replica is unaffected');
  }
}
