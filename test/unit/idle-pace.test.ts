import t from 'tap';
import type { Test } from 'tap';

import { IdlePace } from '../../src/engine/idle-pace.js';

const quiet = { lastOp: 7, deliveredOp: 7, heldSince: null };

/** How many of 100 ticks survey. */
function surveys(pace: IdlePace, from: number): number {
  const ticks = Array.from({ length: 100 }, (_, at) => from + 5 * at);
  return ticks.filter((now) => pace.isDue(now, quiet, false)).length;
}

function idlePace(t: Test): IdlePace {
  const pace = new IdlePace(100);
  t.equal(surveys(pace, 0), 100);
  t.equal(surveys(pace, 500), 20);
  return pace;
}

void t.test('an idle replica surveys for a report, and stays idle', (t) => {
  const pace = idlePace(t);
  t.equal(pace.isDue(996, quiet, false), false);
  t.equal(pace.isDue(997, quiet, true), true);
  t.equal(pace.isDue(998, quiet, false), false);
  t.end();
});

void t.test('an entry, held output or an event restores the full rate at once', (t) => {
  for (const change of [{ lastOp: 8, deliveredOp: 8 }, { deliveredOp: 6 }, { heldSince: 995 }]) {
    const pace = idlePace(t);
    t.equal(pace.isDue(996, { ...quiet, ...change }, false), true);
    t.equal(surveys(pace, 1000), 100);
  }
  const pace = idlePace(t);
  pace.wake(996);
  t.equal(surveys(pace, 1000), 100);
  t.end();
});
