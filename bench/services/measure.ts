/** One run of one load, and one host death. */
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

export interface Outage {
  readonly killed: string;
  /** The longest silence on a connection that must survive. */
  readonly outageMs: number;
  /** As the new primary reports it. */
  readonly takeover: TakeoverStatus;
}

/** Kills the primary's host. */
export function measureOutage(cluster: Cluster, setup: Setup): Promise<Outage> {
  return withProbe(cluster, setup.service, async (probe) => {
    // The first `gap` starts the requests, and the second discards the warm-up.
    await probe.say('gap', limits.outageMs);
    await cluster.settle();
    await probe.say('gap', limits.outageMs);
    const killed = await cluster.killPrimary();
    await setup.interrupt.pause(limits.settleMs);
    const outageMs = await probe.say('gap', limits.outageMs);
    const takeover = primaryAmong(await cluster.replicas(killed)).lastTakeover;
    if (takeover === undefined) throw new Error('the new primary reports no takeover');
    return { killed, outageMs, takeover };
  });
}
