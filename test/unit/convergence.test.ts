/** A resync against a model of a guest that dirties pages, and of a link that carries them. */
import t from 'tap';

import { nextInitialSpareRound, nextRound, nextSpareRound } from '../../src/transfer/convergence.js';
import { transferOptions } from '../../src/transfer/defaults.js';

const options = transferOptions(0);
const [memoryPages, linkPagesPerMs] = [1_000_000, 30];

function resync(dirtyPagesPerMs: number) {
  let [roundPages, throttle] = [memoryPages, 0];
  for (let rounds = 1; rounds < 100; rounds++) {
    const roundMs = roundPages / linkPagesPerMs;
    const pendingPages = Math.min(memoryPages, roundMs * dirtyPagesPerMs * (1 - throttle / 100));
    const next = nextRound(
      { rounds, roundPages, roundMs, pendingPages, throttle, slowestPageMs: 0 },
      options,
    );
    if (next === null) return { throttle, pauseMs: pendingPages / linkPagesPerMs };
    [roundPages, throttle] = [pendingPages, next];
  }
  throw new Error('the rounds do not end');
}

void t.test('a guest is throttled only if the link cannot follow it, and until the pause fits', async (t) => {
  for (const times of [0.01, 0.3, 1, 2, 10, 50]) {
    const { throttle, pauseMs } = resync(times * linkPagesPerMs);
    t.equal(throttle > 0, times >= 1, `${times} times the link: throttled by ${throttle} %`);
    t.ok(pauseMs <= options.pauseMaxMs / 4);
  }
  t.equal(resync(1000 * linkPagesPerMs).throttle, 99, 'the rounds end even when nothing helps');
});

void t.test('for a spare backup the guest is not throttled, and pauses only briefly', async (t) => {
  const last = { rounds: 20, roundPages: 200, pendingPages: 200, throttle: 0, slowestPageMs: 0 };
  t.equal(nextRound({ ...last, roundMs: 800 }, options), null, 'a backup that is needed gets the pause');
  t.equal(nextSpareRound({ ...last, roundMs: 800 }, options), 0);
  t.equal(nextSpareRound({ ...last, roundMs: 800, pendingPages: 20 }, options), null);
});

void t.test("a spare backup's pause is planned for the slowest round, not for the last", async (t) => {
  // 20 Mbit/s, and a last round of pages that were equal.
  const last = { rounds: 5, roundPages: 4000, roundMs: 20, throttle: 0, slowestPageMs: 1.6 };
  t.equal(nextSpareRound({ ...last, pendingPages: 400 }, options), 0);
  t.equal(nextSpareRound({ ...last, pendingPages: 50 }, options), null);
});

void t.test("a spare backup's initial sync ends behind a link that the guest outpaces", async (t) => {
  const last = { rounds: 3, roundPages: 1000, roundMs: 1600, throttle: 0, slowestPageMs: 1.6 };
  t.equal(nextInitialSpareRound({ ...last, pendingPages: 500 }, options), 0, 'not while its rounds shrink');
  t.equal(nextInitialSpareRound({ ...last, pendingPages: 1000 }, options), null);
  const large = { ...last, pendingPages: options.copiedPages };
  t.equal(nextInitialSpareRound(large, options), 0, 'nor if the guest might have to wait for the link');
});
