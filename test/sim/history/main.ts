/**
 * node dist/test/sim/history/main.js [--seed N] [--seeds COUNT] [--length STEPS] [--steps 'STEP, ...'] [--planted] [--unplanted]
 *   [--trace] [--json]
 *
 * Runs histories of a VM at two sites with the real operations on small images, and compares them with a model. It replaces
 * this process's clock, and the modules that have a namesake in fakes/. --unplanted runs the histories of --planted without
 * their faults.
 */
import { mkdtempDisposableSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { basename } from 'node:path';
import { parseArgs } from 'node:util';

import { bounds } from '../../../src/lib/bounds.js';
import { Random } from '../../../src/lib/random.js';
import type { Report } from '../overlap/rounds.js';
import { installClock } from './clock.js';
import { planted, plants, withPlants } from './planted.js';
import type { History } from './run.js';

const replaced = [
  'hosts/ssh',
  'api/archive/ask-repository',
  'daemon/archive/job',
  'adapters/archive/archive-tool',
];

registerHooks({
  resolve(specifier, context, next) {
    const found = next(specifier, context);
    const isReplaced = replaced.some((module) => found.url.endsWith(`/dist/src/${module}.js`));
    if (!isReplaced || context.parentURL?.includes('/dist/src/') !== true) return found;
    return { ...found, url: new URL(`fakes/${basename(found.url)}`, import.meta.url).href };
  },
  load(url, context, next) {
    const loaded = next(url, context);
    if (!url.includes('/dist/src/') || loaded.format !== 'module') return loaded;
    return { ...loaded, source: withPlants(url, Buffer.from(loaded.source as Uint8Array).toString()) };
  },
});

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '1' },
    length: { type: 'string', default: '40' },
    steps: { type: 'string' },
    planted: { type: 'boolean' },
    unplanted: { type: 'boolean' },
    trace: { type: 'boolean' },
    json: { type: 'boolean' },
  },
});

// In memory, since every file is fsynced.
using folder = mkdtempDisposableSync('/dev/shm/falcon-history-');
// The sites have different operators, whose machines do not know of each other's cluster.
process.env['FALCON_REGISTRY'] = '/dev/null/registry';
process.setMaxListeners(0);
Object.assign(bounds, {
  pollMs: 2,
  statusWatchMs: 10,
  ownRepositoryReserveBytes: 0,
  diskUpdateSlackBytes: 0,
});
installClock();
const { runHistory } = await import('./run.js');
const { drawStep } = await import('./draw.js');

function report(title: string, { steps, failure }: History): void {
  const failures = failure === null ? [] : [failure];
  const trace = failure === null && !values.trace ? [] : [`--steps '${steps.join(', ')}'`];
  if (failure !== null) process.exitCode = 1;
  const line = JSON.stringify({ title, runs: steps.length, failures, trace } satisfies Report);
  console.log(
    values.json ? line : [...trace, `${title}: ${failure ?? `ok, ${steps.length} steps`}`].join('\n'),
  );
}

function runSteps(text: string): Promise<History> {
  return runHistory(folder.path, ({ step }) => text.split(', ')[step]);
}

if (values.steps !== undefined) report('the steps', await runSteps(values.steps));
else if (values.planted || values.unplanted)
  for (const [title, plant] of Object.entries(plants)) {
    planted.title = values.planted ? title : null;
    const { steps, failure } = await runSteps(plant.steps);
    const isCaught = steps.join(', ') === plant.steps && plant.harm.test(failure ?? '');
    const miss = isCaught ? null : `its harm was not reported: ${failure}`;
    report(title, { steps, failure: values.planted ? miss : failure });
  }
else
  for (let seed = Number(values.seed); seed < Number(values.seed) + Number(values.seeds); seed++) {
    const random = new Random(seed);
    const history = await runHistory(folder.path, (model) =>
      model.step < Number(values.length) ? drawStep(model, random) : undefined,
    );
    report(`seed ${seed}`, history);
  }
