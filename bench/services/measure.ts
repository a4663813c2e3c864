/** One run of one load, and one round of outages. */
import type { TakeoverStatus } from '../../src/api/admin/status.js';
import type { Load } from './catalog.js';
import type { Cluster } from './cluster.js';
import { limits } from './constants.js';
import { type CpuTimes, meterCpu } from './cpu.js';
import type { Latency, Throughput } from './parsers.js';
import { withProbe } from './probe.js';
import type { Setup, Target } from './target.js';
import { type ClusterFigures, primaryAmong } from './watch.js';

export interface Run extends Throughput, Partial<Latency> {
  readonly cpuMicrosPerRequest: CpuTimes | null;
  readonly cluster: ClusterFigures | null;
}

export async function measureLoad(target: Target, { service }: Setup, { tool }: Load): Promise<Run> {
  const readCpu = await meterCpu(await target.processes());
  const [{ latency, ...throughput }, cluster] = await target.watch(() => tool(target, service.seconds));
  // A stalled run counts: leaving it out would raise the median.
  if (throughput.requests === 0) return { ...throughput, cpuMicrosPerRequest: null, cluster };
  const cpuMicrosPerRequest = readCpu(throughput.requests);
  return { ...throughput, ...(await latency()), cpuMicrosPerRequest, cluster };
}

/** Fails unless all idle connections outlive `use`. */
export async function withIdleConnections(
  target: Target,
  setup: Setup,
  use: () => Promise<void>,
): Promise<void> {
  const { idle } = setup.machine;
  if (idle === 0) return await use();
  await withProbe(target, setup.service, async (probe) => {
    await probe.say(`hold ${idle}`, limits.commandMs);
    await use();
    const open = await probe.say(`hold ${idle}`, limits.commandMs);
    if (open < idle) throw new Error(`only ${open} of ${idle} idle connections stayed open`);
  });
}

/** Each time is the longest silence on a connection that must survive. */
export interface Outage {
  /** At the primary's death. */
  readonly outageMs: number;
  /** As the new primary reports it. */
  readonly takeover: TakeoverStatus;
  readonly backupDeathMs: number;
  readonly transferMs: number;
}

/** Transfers leadership, kills a backup's host, and kills the primary's. Both hosts return. */
export function measureOutage(cluster: Cluster, setup: Setup): Promise<Outage> {
  return withProbe(cluster, setup.service, async (probe) => {
    const gapAt = async <T>(event: () => Promise<T>): Promise<[ms: number, result: T]> => {
      await cluster.settle();
      // This discards what came before.
      await probe.say('gap', limits.outageMs);
      const result = await event();
      await setup.interrupt.pause(limits.settleMs);
      return [await probe.say('gap', limits.outageMs), result];
    };
    // The first `gap` starts the requests.
    await probe.say('gap', limits.outageMs);
    const [transferMs] = await gapAt(() => cluster.transferLeadership());
    const [backupDeathMs, backup] = await gapAt(() => cluster.killBackup());
    await cluster.revive(backup);
    const [outageMs, killed] = await gapAt(() => cluster.killPrimary());
    const takeover = primaryAmong(await cluster.replicas(killed)).lastTakeover;
    if (takeover === undefined) throw new Error('the new primary reports no takeover');
    await cluster.revive(killed);
    return { outageMs, takeover, backupDeathMs, transferMs };
  });
}
