/** The runner's schedule and its total. */
import { setImmediate } from 'node:timers/promises';

import t from 'tap';

import { runAll } from '../runner/schedule.js';
import { resultsOf, totalLine } from '../runner/totals.js';

/** What runs at the start of each file. */
async function overlaps(names: readonly string[], jobs: number): Promise<string[][]> {
  const running = new Set<string>();
  const seen: string[][] = [];
  await runAll(names, jobs, new AbortController().signal, async (name) => {
    seen.push([...running.add(name)]);
    await setImmediate();
    running.delete(name);
  });
  return seen;
}

void t.test('each file runs once, and a larger machine runs more at a time', async (t) => {
  const clusters = ['e2e/active', 'e2e/default', 'e2e/transparency'];
  const names = [...clusters, ...Array.from({ length: 9 }, (_, i) => `qemu/${i}`)];
  for (const [jobs, clustersAtOnce] of [
    [1, 1],
    [2, 1],
    [4, 2],
    [8, 3],
  ] as const) {
    const seen = await overlaps(names, jobs);
    t.same(seen.map((one) => one.at(-1)).sort(), names);
    t.equal(Math.max(...seen.map((one) => one.length)), jobs);
    t.equal(
      Math.max(...seen.map((one) => one.filter((name) => clusters.includes(name)).length)),
      clustersAtOnce,
    );
  }
});

void t.test('a long test runs alone', async (t) => {
  t.same(await overlaps(['long/disks/a', 'unit/b'], 8), [['unit/b'], ['long/disks/a']]);
});

void t.test('a simulation for each job runs in the background', async (t) => {
  const seen = await overlaps(['sim/a', 'sim/b', 'sim/c', 'qemu/a', 'qemu/b', 'qemu/c'], 2);
  t.same(seen[3], ['qemu/a', 'qemu/b', 'sim/a', 'sim/b']);
  t.equal(Math.max(...seen.map((one) => one.length)), 4);
});

void t.test('one unit test runs beyond the number of jobs, but not beside several guests', async (t) => {
  const seen = await overlaps(['e2e/default', 'unit/a', 'unit/b', 'unit/c', 'unit/d', 'unit/e'], 2);
  const counts = (runs: string[][]): number[] => runs.map((one) => one.length);
  t.same(counts(seen.filter((one) => one.includes('e2e/default'))), [1, 2]);
  t.equal(Math.max(...counts(seen)), 3);
});

void t.test('the total counts tests, not their assertions', async (t) => {
  const total = (...lines: string[]): string => totalLine(resultsOf(lines.join('\n')));
  const passing = ['        ok 1', '        ok 2', '    ok 1 - a'];
  t.equal(total(...passing, 'ok - file'), '1 passed, 0 failed');
  t.equal(total(...passing, '        not ok 1', '    not ok 2 - b', 'not ok - file'), '1 passed, 1 failed');
  t.equal(total(...passing, 'not ok - file'), '1 passed, 1 failed', 'a crash');
  t.equal(total(...passing, '    ok 2 - b # SKIP why', 'ok - file'), '1 passed, 0 failed, 1 skipped');
  t.equal(total('ok - file # SKIP unchanged'), '0 passed, 0 failed, 1 skipped');
});
