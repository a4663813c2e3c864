import t, { type Test } from 'tap';

import { type Deadlines, IdlePace } from '../../src/engine/idle-pace.js';
import { noGuest, saysTheSame } from '../../src/wire/engine-mail.js';

const quiet = { heldSince: null };

/** How many of 100 ticks survey. */
function surveys(pace: IdlePace, from: number): number {
  const ticks = Array.from({ length: 100 }, (_, at) => from + 5 * at);
  return ticks.filter((now) => pace.isDue(now, quiet, false)).length;
}

function idlePace(t: Test): IdlePace {
  const pace = new IdlePace(100);
  t.equal(surveys(pace, 0), 100);
  t.equal(surveys(pace, 500), 5);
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
  t.equal(pace.isDue(996, { heldSince: 976 }, false), true);
  pace.wake(996);
  t.equal(surveys(pace, 1000), 100);
  t.end();
});

function restOf(pace: IdlePace, now: number, deadlines: Partial<Deadlines> = {}): number {
  pace.rest(now, { heldSince: null, electionAt: null, leaseMs: 40, ...deadlines });
  return pace.restMs;
}

void t.test('only an idle replica rests, and for at most a lease', (t) => {
  const pace = new IdlePace(100);
  t.equal(restOf(pace, 0), 5);
  t.notOk(pace.hasRested(5));
  t.equal(restOf(pace, 500, { leaseMs: 4000 }), 50);
  t.equal(restOf(pace, 500, { leaseMs: 16 }), 16);
  t.equal(restOf(pace, 500), 40);
  t.ok(pace.hasRested(545));
  t.notOk(pace.hasRested(560), 'a stall is no rest');
  t.end();
});

void t.test('a rest ends at the election timeout, and there is none while output is held for long', (t) => {
  const pace = idlePace(t);
  t.equal(restOf(pace, 1000, { electionAt: 1012 }), 12);
  t.equal(restOf(pace, 1000, { electionAt: 900 }), 5);
  t.equal(restOf(pace, 1000, { heldSince: 996 }), 40);
  t.equal(restOf(pace, 1000, { heldSince: 980 }), 5);
  t.end();
});

void t.test('output that waits for a large epoch ends no rest, unless a backup is slow', (t) => {
  const pace = idlePace(t);
  const stream = { fed: 0b10 };
  t.equal(restOf(pace, 1000, { heldSince: 950, stream, lagMs: [0, 0, 0] }), 40);
  t.equal(restOf(pace, 1000, { heldSince: 950, stream, lagMs: [0, 0, 25] }), 5);
  t.equal(restOf(pace, 1000, { heldSince: 900, stream, lagMs: [0, 0, 0] }), 5);
  t.end();
});

void t.test('an event cuts a rest short, once', (t) => {
  const pace = idlePace(t);
  let wakes = 0;
  pace.onWake = () => wakes++;
  t.equal(restOf(pace, 1000), 40);
  pace.wake(1001);
  pace.wake(1002);
  t.same([wakes, pace.restMs, restOf(pace, 1006)], [1, 0, 5]);
  t.end();
});

function underLowLoad(t: Test): IdlePace {
  const pace = idlePace(t);
  for (const now of [0, 1000])
    pace.loadDetector.watch(now, { framesHeard: 0, guestFrames: 0, heldSince: null, lastOp: 0 });
  return pace;
}

void t.test(
  'under low load it sleeps past the lease and the election timeout, and each tick surveys',
  (t) => {
    const pace = underLowLoad(t);
    t.same([pace.sleepMs, restOf(pace, 1000, { electionAt: 1146 })], [300, 300]);
    t.ok([1300, 1599].every((now) => pace.isDue(now, quiet, false)));
    t.end();
  },
);

void t.test('rare reports lengthen no sleep', (t) => {
  const pace = new IdlePace(2000);
  for (const now of [0, 20_000])
    pace.loadDetector.watch(now, { framesHeard: 0, guestFrames: 0, heldSince: null, lastOp: 0 });
  t.equal(pace.sleepMs, 300);
  t.end();
});

void t.test('a tick that comes long after the data plane has ended a sleep was stalled', (t) => {
  const pace = underLowLoad(t);
  restOf(pace, 1000);
  t.ok(pace.hasRested(1200));
  pace.wasDue(1080);
  t.same([pace.hasRested(1085), pace.hasRested(1200)], [true, false]);
  t.end();
});

void t.test('mail ends a low-load period and brings a survey, but leaves the slow rate', (t) => {
  const pace = underLowLoad(t);
  restOf(pace, 1000, { leaseMs: 160 });
  pace.requestTick();
  t.same([pace.restMs, pace.isDue(1001, quiet, false), restOf(pace, 1001, { leaseMs: 160 })], [0, true, 50]);
  t.end();
});

void t.test('a report is news unless only its counters have changed', (t) => {
  t.ok(saysTheSame({ ...noGuest, asOf: 7, heard: 9 }, noGuest));
  t.notOk(saysTheSame({ ...noGuest, conditions: ['reserved'] }, noGuest));
  t.notOk(saysTheSame(noGuest, undefined));
  t.end();
});
