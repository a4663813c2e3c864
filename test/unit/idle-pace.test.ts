import t from 'tap';
import type { Test } from 'tap';

import { IdlePace } from '../../src/engine/idle-pace.js';
import type { Deadlines } from '../../src/engine/idle-pace.js';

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

function restOf(pace: IdlePace, now: number, deadlines: Partial<Deadlines> = {}): number {
  pace.rest(now, { heldSince: null, electionAt: null, leaseMs: 40, stretchedLeaseMs: 40, ...deadlines });
  return pace.restMs;
}

void t.test('only an idle replica rests, and for at most half a lease', (t) => {
  const pace = new IdlePace(100);
  t.equal(restOf(pace, 0), 5);
  t.equal(restOf(pace, 500), 20);
  t.equal(restOf(pace, 500, { leaseMs: 4000 }), 20);
  t.equal(restOf(pace, 500, { leaseMs: 16 }), 8);
  t.end();
});

void t.test('a rest ends at the election timeout, and when held output makes a backup late', (t) => {
  const pace = idlePace(t);
  t.equal(restOf(pace, 1000, { electionAt: 1012 }), 12);
  t.equal(restOf(pace, 1000, { electionAt: 900 }), 5);
  t.equal(restOf(pace, 1000, { heldSince: 996 }), 16);
  t.equal(restOf(pace, 1000, { heldSince: 990 }), 5);
  t.end();
});

void t.test('an event cuts a rest short, once', (t) => {
  const pace = idlePace(t);
  let wakes = 0;
  pace.onWake = () => wakes++;
  t.equal(restOf(pace, 1000), 20);
  pace.wake(1001);
  pace.wake(1002);
  t.same([wakes, pace.restMs, restOf(pace, 1006)], [1, 0, 5]);
  t.end();
});

function asleep(t: Test): IdlePace {
  const pace = idlePace(t);
  for (const now of [0, 1000]) pace.lull.watch(now, { guestFrames: 0, heldSince: null, lastOp: 0 });
  return pace;
}

void t.test('in a lull it sleeps, if the lease is long, until the election timeout at most', (t) => {
  const pace = asleep(t);
  t.equal(restOf(pace, 1000), 20);
  t.notOk(pace.hasSlept(1020));
  t.equal(restOf(pace, 1000, { stretchedLeaseMs: 160, electionAt: 1146 }), 146);
  t.equal(restOf(pace, 1000, { stretchedLeaseMs: 160 }), 150);
  t.ok(pace.hasSlept(1155));
  t.notOk(pace.hasSlept(1300), 'a stall is no sleep');
  t.end();
});

void t.test('asleep, it surveys on every other tick', (t) => {
  const pace = asleep(t);
  const due = [1020, 1170, 1316, 1466, 1612].map((now) => {
    const surveys = pace.isDue(now, quiet, false);
    restOf(pace, now, { stretchedLeaseMs: 160 });
    return surveys;
  });
  t.same(due, [true, false, true, false, true]);
  t.end();
});

void t.test('mail ends a sleep, and leaves the slow rate', (t) => {
  const pace = asleep(t);
  let wakes = 0;
  pace.onWake = () => wakes++;
  restOf(pace, 1000, { stretchedLeaseMs: 160 });
  pace.stir();
  pace.stir();
  t.same([wakes, pace.restMs, restOf(pace, 1001, { stretchedLeaseMs: 160 })], [1, 0, 20]);
  t.end();
});
