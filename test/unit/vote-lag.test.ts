import t from 'tap';

import { VoteLags } from '../../src/guest/vote-lag.js';

const limitMs = 1000;

/** The primary and member 1 have stored `op`, and member 2 `lastOp`. */
function lagOfLast(lags: VoteLags, now: number, op: number, lastOp: number, fsyncsMs = [0, 0, 0]) {
  const voters = [op, op, lastOp].map((storedOp, node) => ({ node, storedOp, fsyncMs: fsyncsMs[node]! }));
  return lags.update(now, op, voters).get(2);
}

void t.test("a voter counts once it has stored the view's first entry", (t) => {
  const lags = new VoteLags(limitMs, 10, 0);
  t.equal(lagOfLast(lags, 5, 10, 9), 0);
  t.equal(lagOfLast(lags, 10, 10, 10), undefined);
  t.end();
});

void t.test('a lag ends with an entry that is stored in time', (t) => {
  const lags = new VoteLags(limitMs, 1, 0);
  t.equal(lagOfLast(lags, 100, 5, 1), undefined);
  t.equal(lagOfLast(lags, 1600, 9, 1), 1500);
  t.equal(lagOfLast(lags, 1700, 9, 9), 1500, 'it has only caught up');
  t.equal(lagOfLast(lags, 1800, 10, 9), 1500);
  t.equal(lagOfLast(lags, 2400, 10, 9), 600, 'half of the limit is too late now');
  t.equal(lagOfLast(lags, 2500, 11, 11), undefined);
  t.end();
});

void t.test("only the majority's slow storage is allowed for", (t) => {
  for (const [fsyncsMs, lagMs] of [
    [[700, 700, 700], undefined],
    [[0, 0, 700], 2000],
  ] as const) {
    const lags = new VoteLags(limitMs, 1, 0);
    lagOfLast(lags, 0, 2, 1, [...fsyncsMs]);
    t.equal(lagOfLast(lags, 2000, 2, 1, [...fsyncsMs]), lagMs);
  }
  t.end();
});

void t.test('a member that returns after a day lags by about that', (t) => {
  const lags = new VoteLags(limitMs, 1, 0);
  const seconds = 86_400;
  for (let op = 1; op < seconds; op++) lagOfLast(lags, op * 1000, op, op);
  const found = lagOfLast(lags, seconds * 1000, seconds, seconds / 2)! / 1000;
  t.ok(found >= seconds / 2 - 1 && found < seconds, `${found} s`);
  t.end();
});
