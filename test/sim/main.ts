/**
 * make sim SEEDS=n [SEED=first] [KIND=faults|drill] [BACKUPS=active|passive|auto]: runs seeds and lists those that fail; a
 * single seed prints its trace. Without BACKUPS each seed draws its own.
 * Without KIND every fourth seed is a run of random faults (run.ts), and the others are drills (drill-run.ts).
 */
import { assert } from '../../src/lib/assert.js';
import { backupSettings } from '../../src/lib/release-mode.js';
import { randomPlan, runDrill } from './drill-run.js';
import { runSeed, SeedFailure } from './run.js';

const count = Number(process.env['SEEDS'] ?? '200');
const first = Number(process.env['SEED'] ?? '1');
const only = process.env['KIND'];
assert(only === undefined || only === 'faults' || only === 'drill', 'KIND is faults or drill');
const backups = backupSettings.find((one) => one === process.env['BACKUPS']);
assert(backups === process.env['BACKUPS'], 'BACKUPS is active, passive or auto');
const progressMs = 10_000;

const totals = { faults: new Map<string, number>(), drill: new Map<string, number>() };
const failures: string[] = [];
const started = performance.now();
let nextProgress = started + progressMs;
for (let seed = first; seed < first + count; seed++) {
  const kind = only ?? (seed % 4 === 0 ? 'faults' : 'drill');
  try {
    const result = await (kind === 'faults' ? runSeed(seed, backups) : runDrill(randomPlan(seed, backups)));
    for (const [name, value] of Object.entries({ passed: 1, ...result }))
      if (name !== 'seed' && name !== 'members')
        totals[kind].set(name, (totals[kind].get(name) ?? 0) + value);
  } catch (error) {
    if (!(error instanceof SeedFailure)) throw error;
    if (count === 1) console.error(error.trace.join('\n'), '\n', error.cause);
    console.error(error.message);
    failures.push(
      `${error.message}\n  replay: make sim SEEDS=1 SEED=${seed} KIND=${kind}${backups ? ` BACKUPS=${backups}` : ''}`,
    );
  }
  if (performance.now() > nextProgress) {
    nextProgress = performance.now() + progressMs;
    console.error(`${seed - first + 1} of ${count} seeds, ${failures.length} failed`);
  }
}
for (const failure of failures) console.log(failure);
for (const [kind, total] of Object.entries(totals))
  if (total.size > 0)
    console.log(`${kind}: ${[...total].map(([name, value]) => `${name} ${value}`).join(', ')}`);
const seconds = ((performance.now() - started) / 1000).toFixed(1);
console.log(`${count - failures.length} of ${count} seeds passed in ${seconds} s`);
process.exitCode = failures.length === 0 ? 0 : 1;
