/** A run of test/sim/overlap or test/sim/history as a test. It has a process of its own, since it replaces the clock. */
import { join } from 'node:path';

import type { Test } from 'tap';

import { repositoryRoot } from '../../src/lib/root.js';
import type { Report } from '../sim/overlap/rounds.js';
import { runLong } from './live-cluster.js';

const timeout = 1_200_000;

export function testOverlaps(t: Test, name: string, options: readonly string[]): void {
  testDriver(t, 'overlap', name, options);
}

export function testHistories(t: Test, name: string, options: readonly string[]): void {
  testDriver(t, 'history', name, options);
}

function testDriver(t: Test, driver: string, name: string, options: readonly string[]): void {
  t.setTimeout(timeout);
  void t.test(name, { timeout }, async (t) => {
    const main = join(repositoryRoot, `dist/test/sim/${driver}/main.js`);
    const { status, out, err } = await runLong(process.execPath, [main, '--json', ...options], {}, timeout);
    for (const line of out.trimEnd().split('\n')) {
      const { title, runs, failures, trace } = JSON.parse(line) as Report;
      t.same(failures, [], `${title}: ${runs} runs`, { trace });
    }
    t.equal(status, 0, 'the driver ends', { err });
  });
}
