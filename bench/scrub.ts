/** make bench-scrub: what the background scrub costs a client of PostgreSQL, on two servers and a witness. See docs/performance.md. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { table } from '../tools/reference/markdown.js';
import { bounds } from '../src/lib/bounds.js';
import { FalconError } from '../src/lib/errors.js';
import { Interrupt } from '../src/lib/interrupt.js';
import { repositoryRoot } from '../src/lib/root.js';
import { runBenchmark } from './run-benchmark.js';
import { Cluster } from './services/cluster.js';
import { limits } from './services/constants.js';
import { buildImage } from './services/images.js';
import { integer, parseOptions } from './services/options.js';
import { withTarget } from './services/target.js';
import { primaryAmong } from './services/watch.js';
import { median } from './statistics.js';

const interrupt = new Interrupt();

/** The daemons' date jumps ahead at SIGURG, which makes the first pass due. */
function preloadClock(scratch: string): void {
  const file = join(scratch, 'clock.cjs');
  const jump = `const { now } = Date; Date.now = () => now() + ${bounds.scrubFirstAfterMs};`;
  writeFileSync(file, `process.once('SIGURG', () => { ${jump} });`);
  process.env['NODE_OPTIONS'] = `--require ${file}`;
}

async function passState(cluster: Cluster): Promise<'none' | 'running' | 'ended'> {
  const pass = primaryAmong(await cluster.replicas()).disks?.scrub?.pass ?? null;
  return pass === null ? 'none' : pass.ended ? 'ended' : 'running';
}

async function awaitChange(cluster: Cluster, from: string): Promise<void> {
  for (; (await passState(cluster)) === from; interrupt.check()) await interrupt.pause(limits.settleMs);
}

async function main(): Promise<void> {
  const { services, machines } = parseOptions({ CPUS: '1', ...process.env, SERVICES: 'postgres' });
  const service = services[0]!;
  const setup = { service, machine: machines[0]!, image: await buildImage(service), interrupt };
  const deployment = {
    checkout: repositoryRoot,
    fabric: 'tcp',
    backups: 'passive',
    witness: true,
    fsyncMs: 0,
  };
  const create = (scratch: string): Cluster => {
    preloadClock(scratch);
    return new Cluster(scratch, setup, deployment);
  };
  await withTarget(setup, create, async (cluster) => {
    const measure = async (state: string): Promise<number[]> => {
      const p99Ms: number[] = [];
      for (let left = integer(process.env, 'RUNS', 5, 1, 99); left > 0; left--)
        p99Ms.push((await (await service.loads[0]!.tool(cluster, service.seconds)).latency()).p99Ms);
      if ((await passState(cluster)) !== state)
        throw new FalconError('START_FAILED', 'the scrub has begun or ended during the runs; lower RUNS');
      return p99Ms;
    };
    await cluster.settle();
    await service.prepare?.(cluster);
    await service.loads[0]!.tool(cluster, 3 * service.seconds);
    const before = await measure('none');
    for (const { pid } of await cluster.replicas()) process.kill(pid, 'SIGURG');
    await awaitChange(cluster, 'none');
    const during = await measure('running');
    await awaitChange(cluster, 'running');
    const after = await measure('ended');
    const usual = median([...before, ...after]);
    const rows = Object.entries({ before, during, after }).map(([when, ms]) => [
      ...[when, median(ms).toFixed(1), (median(ms) / usual).toFixed(2)],
      ms.map((one) => one.toFixed(1)).join(', '),
    ]);
    process.stdout.write(`${table(['Scrub', 'p99, ms', 'Times usual', 'Runs'], rows)}\n`);
  });
}

await runBenchmark('bench-scrub', interrupt, main);
