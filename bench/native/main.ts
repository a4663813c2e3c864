/** make bench-native: the data path under a guest at native rates, beside plain QEMU. See docs/performance.md. */
import { FalconError } from '../../src/lib/errors.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runBenchmark } from '../run-benchmark.js';
import { Cluster } from '../services/cluster.js';
import { meterCpu } from '../services/cpu.js';
import { choices, integer, otherCheckout } from '../services/options.js';
import { PlainGuest } from '../services/plain.js';
import { type GuestSetup, type Target, withScratch, withStarted } from '../services/target.js';
import { buildPrograms, type LoadName, loads, type Programs, runLoad } from './loads.js';
import { report, type Run } from './report.js';

/** With `auto`, connections are translated. */
const clusters = {
  witness: { backups: 'passive', witness: true },
  two: { backups: 'passive', witness: false },
  default: { backups: 'auto', witness: false },
} as const;

type Create = (scratch: string) => Target;

const interrupt = new Interrupt();
const { env } = process;
/** Until most pages have been sent once. */
const warmUpSeconds = 4;

function targetsOf({ kernel }: Programs): (readonly [name: string, create: Create])[] {
  const setup: GuestSetup = {
    // A direct boot needs an initrd, which this kernel ignores.
    image: { kind: 'bare', kernel, initrd: kernel, append: '', diskMiB: 256 },
    machine: { accelerator: 'tcg', cpus: 1, memoryMiB: 2048, idle: 0 },
    interrupt,
  };
  const against = otherCheckout(env['AGAINST'] ?? '');
  return choices(env, 'CASES', ['plain', 'witness', 'two', 'default']).flatMap((name): [string, Create][] => {
    if (name === 'plain') return [[name, (scratch): Target => new PlainGuest(scratch, setup)]];
    const deployment = { ...clusters[name], fabric: 'tcp', lan: 'learn', fsyncMs: 0 };
    return (against === null ? [repositoryRoot] : [repositoryRoot, against]).map((checkout, other) => [
      other === 0 ? name : `${name}, other build`,
      (scratch): Target => new Cluster(scratch, setup, { ...deployment, checkout }),
    ]);
  });
}

async function measure(
  target: Target,
  client: string,
  load: LoadName,
  seconds: number,
): Promise<Omit<Run, 'target'>> {
  interrupt.check();
  const meter = await meterCpu(await target.processes());
  const [{ count, medianMs }, cluster] = await target.watch(() =>
    runLoad(client, target.netns, loads[load], seconds),
  );
  const cpu = meter(count);
  if (cpu === null) throw new FalconError('START_FAILED', `a process has ended during ${load}`);
  return { load, perSecond: count / seconds, medianMs, cpu, cluster };
}

async function main(folder: string): Promise<void> {
  const names = choices(env, 'LOADS', Object.keys(loads) as LoadName[]);
  const [rounds, seconds] = [integer(env, 'RUNS', 1, 1, 99), integer(env, 'DURATION', 3, 1, 60)];
  const programs = await buildPrograms(folder);
  const runs: Run[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const [name, create] of targetsOf(programs)) {
      process.stderr.write(`bench-native: run ${round} of ${rounds}: ${name}\n`);
      await withStarted(create, async (target) => {
        await target.settle();
        await runLoad(programs.client, target.netns, loads.words, warmUpSeconds);
        for (const load of names)
          runs.push({ target: name, ...(await measure(target, programs.client, load, seconds)) });
      });
    }
  }
  process.stdout.write(report(runs));
}

await runBenchmark('bench-native', interrupt, () => withScratch(main));
