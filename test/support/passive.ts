/** Steps that the tests of passive backups share. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { waitUntil } from '../../src/lib/time.js';
import type { LiveCluster } from './live-cluster.js';

/** The primary, once exactly so many backups are passive, and `backups` are in sync. */
export async function withPassive(
  cluster: LiveCluster,
  passive: number,
  backups = passive,
): Promise<ReplicaStatus> {
  let primary = await cluster.primary();
  const reached = async (): Promise<boolean> => {
    primary = await cluster.primary();
    const settled = primary.sync.active === null && primary.release.inSync?.length === backups + 1;
    return settled && primary.backups?.passive.length === passive;
  };
  if (await waitUntil(reached, { timeoutMs: 60_000, everyMs: 100 })) return primary;
  throw new Error(`not ${passive} passive backups: ${JSON.stringify([primary.backups, primary.release])}`);
}

/** Runs redis-cli against the guest, and returns what it printed. */
export async function redisCli({ place: { config } }: LiveCluster, ...args: string[]): Promise<string> {
  const inClient = ['netns', 'exec', `falcon-${config.cluster.slice(-8)}-client`];
  const command = [...inClient, 'redis-cli', '-h', config.vm.address, ...args];
  return (await promisify(execFile)('ip', command, { timeout: 120_000 })).stdout;
}
