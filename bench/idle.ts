/** make bench-idle: what the daemons of idle or lightly used VMs cost. See docs/performance.md. */
import { readFileSync } from 'node:fs';

import { table } from '../tools/reference/markdown.js';
import { FalconError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { repositoryRoot } from '../src/lib/root.js';
import { runBenchmark } from './run-benchmark.js';
import { Cluster } from './services/cluster.js';
import { limits } from './services/constants.js';
import { type HostProcess, meterCpu } from './services/cpu.js';
import { buildImage } from './services/images.js';
import { integer, parseOptions } from './services/options.js';
import { withProbe } from './services/probe.js';
import { type Setup, withTarget } from './services/target.js';
import { mean } from './statistics.js';

/** V8 compiles and collects garbage in bursts, and one burst can raise the figure of 30 s by half. */
const defaultSeconds = 180;
const daemonThreads = ['reactor', 'event-loop', 'log', 'falcond-other'] as const;
const interrupt = new Interrupt();

function privateMiB({ pid }: HostProcess): number {
  return Number(/^RssAnon:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024;
}

async function measure(build: string, clusters: readonly Cluster[]): Promise<string[][]> {
  const seconds = integer(process.env, 'DURATION', defaultSeconds, 3, 3600);
  await interrupt.pause((seconds * 1000) / 3);
  const all = (await Promise.all(clusters.map((cluster) => cluster.processes()))).flat();
  const daemons = all.filter(({ qmpSocket }) => qmpSocket === null);
  const meter = await meterCpu(daemons);
  await interrupt.pause(seconds * 1000);
  interrupt.check();
  const microsPerSecond = meter(seconds);
  if (microsPerSecond === null) throw new FalconError('START_FAILED', 'a daemon has ended');
  return (['primary', 'backups'] as const).map((role) => {
    const those = daemons.filter((one) => one.role === role);
    const shares = daemonThreads.map((thread) => (microsPerSecond[role]?.[thread] ?? 0) / 1e4 / those.length);
    const percents = [shares.reduce((sum, share) => sum + share), ...shares].map((share) => share.toFixed(2));
    return [build, role, ...percents, mean(those.map(privateMiB)).toFixed(0)];
  });
}

/** Boots one VM after the other, and keeps them all until `use` has returned. */
async function withClusters(
  setup: Setup,
  checkout: string,
  count: number,
  use: (clusters: readonly Cluster[]) => Promise<void>,
): Promise<void> {
  if (count === 0) return use([]);
  const rate = integer(process.env, 'RATE', 0, 0, 100);
  const backups = process.env['BACKUPS'] ?? 'default';
  const witness = integer(process.env, 'WITNESS', 0, 0, 1) === 1;
  const deployment = { checkout, fabric: 'tcp', lan: 'learn', backups, witness, fsyncMs: 0 };
  const create = (scratch: string): Cluster => new Cluster(scratch, setup, deployment);
  await withTarget(setup, create, async (cluster) => {
    await cluster.settle();
    await withProbe(cluster, setup.service, async (probe) => {
      if (rate > 0) await probe.say(`pace ${rate}`, limits.outageMs);
      await withClusters(setup, checkout, count - 1, (others) => use([cluster, ...others]));
    });
  });
}

async function main(): Promise<void> {
  const { services, machines, against } = parseOptions({ SERVICES: 'redis', CPUS: '1', ...process.env });
  const count = integer(process.env, 'VMS', 1, 1, 50);
  const service = services[0]!;
  const setup = { service, machine: machines[0]!, image: await buildImage(service), interrupt };
  const builds = { this: repositoryRoot, ...(against !== null && { other: against }) };
  const rows: string[][] = [];
  for (const [build, checkout] of Object.entries(builds))
    await withClusters(setup, checkout, count, async (clusters) => {
      rows.push(...(await measure(build, clusters)));
    });
  const head = [
    'Build',
    'Each falcond',
    '% of a core',
    'Reactor',
    'Event loop',
    'Log',
    'Other',
    'Private MiB',
  ];
  process.stdout.write(`${table(head, rows)}\n`);
}

await runBenchmark('bench-idle', interrupt, main);
