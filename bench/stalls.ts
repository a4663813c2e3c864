/** make bench-stalls: what a trial of active backups, and a failover beside a spare one, cost a client. See docs/performance.md. */
import { table } from '../tools/reference/markdown.js';
import type { ReplicaStatus } from '../src/api/admin/status.js';
import { FalconError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { signal } from '../src/lib/processes.js';
import { repositoryRoot } from '../src/lib/root.js';
import { monotonicMs } from '../src/lib/time.js';
import { runBenchmark } from './run-benchmark.js';
import { Cluster } from './services/cluster.js';
import { limits } from './services/constants.js';
import { buildImage } from './services/images.js';
import { choices, integer, parseOptions } from './services/options.js';
import { type Probe, withProbe } from './services/probe.js';
import { withTarget } from './services/target.js';
import { primaryAmong } from './services/watch.js';
import { median } from './statistics.js';

const interrupt = new Interrupt();
/** Until a backup that stands still has left the in-sync set. */
const stallMs = 150;
/** For the resyncs that follow. */
const afterMs = 4000;

async function until(cluster: Cluster, holds: (primary: ReplicaStatus) => boolean): Promise<void> {
  const { node } = primaryAmong(await cluster.replicas());
  for (const began = monotonicMs(); !holds(await cluster.status(node)); interrupt.check()) {
    if (monotonicMs() - began > limits.readyMs) throw new FalconError('START_FAILED', 'no trial has ended');
    await interrupt.pause(limits.sampleMs);
  }
}

async function trial(cluster: Cluster): Promise<void> {
  await until(cluster, ({ backups }) => backups?.reason === 'cheaper');
}

async function failoverBesideSpare(cluster: Cluster, probe: Probe): Promise<void> {
  const pid = (await cluster.replicas()).find(({ role }) => role !== 'primary')!.guest.pid!;
  signal(pid, 'SIGSTOP');
  await interrupt.pause(stallMs);
  signal(pid, 'SIGCONT');
  await probe.say('gap', limits.outageMs);
  await cluster.killPrimary();
}

/** The date in a response differs between guests. */
const cases = {
  trial: { service: 'redis', backups: 'auto', act: trial },
  'failed-trial': { service: 'https', backups: 'auto', act: trial },
  'spare-failover': { service: 'redis', backups: 'active', act: failoverBesideSpare },
} as const;
type CaseName = keyof typeof cases;

async function longestWaitMs(name: CaseName, checkout: string): Promise<number> {
  const { service: SERVICES, backups, act } = cases[name];
  const { services, machines } = parseOptions({ CPUS: '1', ...process.env, SERVICES });
  const service = services[0]!;
  const setup = { service, machine: machines[0]!, image: await buildImage(service), interrupt };
  const deployment = { checkout, fabric: 'tcp', backups, witness: false, fsyncMs: 0 };
  let waitMs = NaN;
  const create = (scratch: string): Cluster => new Cluster(scratch, setup, deployment);
  await withTarget(setup, create, (cluster) =>
    withProbe(cluster, service, async (probe) => {
      await probe.say('gap', limits.outageMs);
      await cluster.settle();
      await probe.say('gap', limits.outageMs);
      await act(cluster, probe);
      await interrupt.pause(afterMs);
      waitMs = await probe.say('gap', limits.outageMs);
    }),
  );
  return waitMs;
}

async function main(): Promise<void> {
  const { against } = parseOptions(process.env);
  const builds = Object.entries({ this: repositoryRoot, ...(against !== null && { other: against }) });
  const rows: string[][] = [];
  for (const name of choices(process.env, 'CASES', Object.keys(cases) as CaseName[])) {
    const waits = builds.map((): number[] => []);
    for (let left = integer(process.env, 'RUNS', 1, 1, 99); left > 0; left--)
      for (const [at, [build, checkout]] of builds.entries()) {
        const ms = await longestWaitMs(name, checkout);
        process.stderr.write(`bench-stalls: ${name}, ${build} build: ${ms.toFixed(0)} ms\n`);
        waits[at]!.push(ms);
      }
    rows.push(
      ...waits.map((ms, at) => [name, builds[at]![0], median(ms).toFixed(0), ms.map(Math.round).join(', ')]),
    );
  }
  process.stdout.write(`${table(['Case', 'Build', 'Longest wait, ms', 'Runs'], rows)}\n`);
}

await runBenchmark('bench-stalls', interrupt, main);
