import t from 'tap';
import type { Test } from 'tap';

import { IdlePace } from '../../src/engine/idle-pace.js';

const quiet = { heldSince: null };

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

void t.test('output that is held for long, or an event, restores the full rate at once', (t) => {
  const pace = idlePace(t);
  t.equal(pace.isDue(996, { heldSince: 995 }, false), false);
  t.equal(pace.isDue(996, { heldSince: 980 }, false), true);
  pace.wake(996);
  t.equal(surveys(pace, 1000), 100);
  t.end();
});
