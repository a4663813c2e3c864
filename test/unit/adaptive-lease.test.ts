/** Adaptive failure detection: the lease grows after a false alarm, up to a ceiling, and shrinks after calm. */
import t from 'tap';

import {
  highestStretch,
  idleStretch,
  longestWaits,
  AdaptiveLease,
  stretched,
} from '../../src/consensus/adaptive-lease.js';

const options = { ceilingMs: 640, falseAlarmMs: 3000, decayMs: 60_000 };
const { ceilingMs, falseAlarmMs, decayMs } = options;
const waits = { leaseMs: 80, driftMarginMs: 10, electionTimeoutMinMs: 100, electionTimeoutMaxMs: 150 };
const tickMs = 10;

class Primary {
  readonly adaptiveLease = new AdaptiveLease(options);
  now = 0;

  /** Renews its lease on every tick for `ms`, and returns the lease then. `wanted`: by another member. */
  lead(ms: number, wanted = 1): number {
    const { adaptiveLease } = this;
    for (let passed = 0; passed < ms; passed += tickMs) {
      const now = (this.now += tickMs);
      const leaseEndsAt = now + adaptiveLease.stretch * waits.leaseMs;
      adaptiveLease.lead({ now, leaseMs: waits.leaseMs, leaseEndsAt, wanted, idle: 1, slept: false });
    }
    return stretched(waits, adaptiveLease.stretch).leaseMs;
  }

  /** Stalls for `ms`, and then finds itself deposed. */
  depose(ms: number): void {
    this.adaptiveLease.deposed((this.now += ms));
  }
}

void t.test('each false alarm doubles the lease, up to the ceiling', async (t) => {
  const primary = new Primary();
  t.equal(primary.lead(1000), 80, 'detection starts fast');
  const leases = Array.from({ length: 5 }, () => {
    primary.depose(1000);
    return primary.lead(1000);
  });
  t.same(leases, [160, 320, 640, 640, 640]);
});

void t.test('a deposed primary asks its successor for a longer lease, for a limited time', async (t) => {
  const primary = new Primary();
  primary.lead(1000);
  primary.depose(200);
  const { adaptiveLease, now } = primary;
  t.equal(adaptiveLease.wanted(now + falseAlarmMs - 1), 2);
  t.equal(adaptiveLease.wanted(now + falseAlarmMs), 1);

  const successor = new Primary();
  t.equal(successor.lead(falseAlarmMs, 2), 160, 'a repeated request doubles the lease once');
  t.equal(successor.lead(1000), 160, 'the lease outlasts the request');
  t.equal(successor.lead(tickMs, 1024), ceilingMs, 'no request exceeds the ceiling');
});

void t.test('a failover that was needed does not stretch the lease', async (t) => {
  const primary = new Primary();
  primary.lead(1000);
  primary.depose(falseAlarmMs);
  t.equal(primary.lead(1000), 80, 'it was away for long');

  const adaptiveLease = new AdaptiveLease(options);
  adaptiveLease.lead({ now: 10, leaseMs: 80, leaseEndsAt: null, wanted: 1, idle: 1, slept: false });
  adaptiveLease.deposed(20);
  t.equal(adaptiveLease.wanted(20), 1, 'it never held a lease');
});

void t.test('each period of calm halves the lease, down to the configured one', async (t) => {
  const primary = new Primary();
  primary.lead(tickMs, 8);
  t.equal(primary.lead(decayMs - 1000), 640);
  t.equal(primary.lead(2000), 320);
  t.same(
    Array.from({ length: 4 }, () => primary.lead(decayMs)),
    [160, 80, 80, 80],
  );
});

void t.test('a stall that uses most of the lease restarts the period of calm', async (t) => {
  const leaseAfter = (stallMs: number): number => {
    const primary = new Primary();
    primary.lead(tickMs, 8);
    primary.lead(decayMs / 2);
    primary.now += stallMs;
    return primary.lead(decayMs - 1000);
  };
  t.equal(leaseAfter(100), 320);
  t.equal(leaseAfter(500), 640);
});

void t.test('a new primary keeps the lease that it acknowledged as a backup', async (t) => {
  const primary = new Primary();
  primary.lead(1000);
  primary.adaptiveLease.follow(4, 2);
  primary.now += 10 * decayMs;
  t.equal(primary.lead(decayMs), 320, 'time as a backup does not count as calm');
  t.equal(primary.lead(tickMs), 160);
});

void t.test('no election starts before a stretched lease has ended', async (t) => {
  t.same(stretched(waits, 1), waits);
  for (const stretch of [2, 4, 8]) {
    const { leaseMs, driftMarginMs, electionTimeoutMinMs, electionTimeoutMaxMs } = stretched(waits, stretch);
    t.same([leaseMs, driftMarginMs], [80 * stretch, 10 * stretch]);
    t.ok(electionTimeoutMinMs > leaseMs + driftMarginMs);
    t.equal(electionTimeoutMaxMs - electionTimeoutMinMs, 50, 'the spread is kept');
  }
  t.same(longestWaits(waits, ceilingMs), stretched(waits, 8), 'a restarted member assumes the longest');
});

void t.test('the highest stretch is a power of two that never grows with the lease', async (t) => {
  const highest = Array.from({ length: 5000 }, (_unused, i) => highestStretch(i + 1, ceilingMs));
  t.ok(highest.every((stretch) => stretch >= 1 && Number.isInteger(Math.log2(stretch))));
  t.same(
    highest,
    highest.toSorted((a, b) => b - a),
  );
  t.same(
    [20, 50, 500, 1000, 5000].map((leaseMs) => leaseMs * highestStretch(leaseMs, ceilingMs)),
    [640, 400, 2000, 2000, 5000],
    'a long lease grows up to four ceilings, and is never cut',
  );
});

void t.test('an idle VM has a longer lease, until its heartbeats are fast again', async (t) => {
  t.same(
    [5, 40, 80, 100, 1000].map((leaseMs) => idleStretch(leaseMs, 160)),
    [32, 4, 2, 1, 1],
  );
  const adaptiveLease = new AdaptiveLease(options);
  const tick = (now: number, idle: number, leftMs: number): number[] => {
    adaptiveLease.lead({ now, leaseMs: 40, leaseEndsAt: now + leftMs, wanted: 1, idle, slept: false });
    return [adaptiveLease.stretch, adaptiveLease.adapted];
  };
  t.same(tick(0, 4, 38), [4, 1]);
  t.same(tick(10, 1, 125), [4, 1], 'the lease would lapse');
  t.same(tick(15, 1, 158), [1, 1]);
});

void t.test('a successor inherits the stretch of false alarms, and not that of idleness', async (t) => {
  const inherited = (...heard: number[]): number => {
    const successor = new Primary();
    for (const stretch of heard) successor.adaptiveLease.follow(stretch, 4);
    successor.adaptiveLease.lead({
      now: 0,
      leaseMs: 40,
      leaseEndsAt: null,
      wanted: 1,
      idle: 1,
      slept: false,
    });
    return successor.adaptiveLease.stretch;
  };
  t.same([inherited(1, 4), inherited(2, 4), inherited(8), inherited(8, 4)], [1, 2, 8, 4]);
});
