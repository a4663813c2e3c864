/** Which paths a pair has, and which it uses while they fail and return. */
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { PathChoice } from '../../src/paths/choice.js';
import { pathsBetween, reversed } from '../../src/paths/pairs.js';

const h1 = { address: '10.0.0.1', fallbacks: ['192.168.1.1'] };
const h2 = { address: '10.0.0.2', fallbacks: ['192.168.1.2'] };
const witness = { address: '172.16.0.3' };

void t.test('addresses are paired in order, and alike from both ends', async (t) => {
  t.same(pathsBetween(h2, h1), [
    { from: '10.0.0.2', to: '10.0.0.1', isFallback: false, isOptional: false },
    { from: '192.168.1.2', to: '192.168.1.1', isFallback: true, isOptional: false },
  ]);
  t.same(pathsBetween(witness, h1), [
    { from: '172.16.0.3', to: '10.0.0.1', isFallback: false, isOptional: true },
    { from: '172.16.0.3', to: '192.168.1.1', isFallback: true, isOptional: true },
  ]);
  const six = { address: 'fd00::1', fallbacks: ['192.168.1.1'] };
  t.same(pathsBetween(witness, six), [
    { from: '172.16.0.3', to: '192.168.1.1', isFallback: true, isOptional: false },
  ]);
  const mixed = { address: '10.0.0.2', fallbacks: ['fd00::2', '192.168.1.2'] };
  for (const other of [h1, witness, six])
    t.same(pathsBetween(mixed, other).map(reversed), pathsBetween(other, mixed));
});

void t.test('the configuration refuses addresses that cannot work', async (t) => {
  const parse = (...nodes: object[]) =>
    parseConfig({
      ...{ version: 1, cluster: 'paths-00000001', vm: { kind: 'none', tap: null } },
      nodes: nodes.map((node, i) => ({ name: `h${i + 1}`, ...node })),
    });
  t.same(parse({ address: 'FD00:0:0::1' }).nodes[0]!.address, 'fd00::1');
  t.throws(() => parse({ address: 'fe80::1' }), /link-local/);
  t.throws(() => parse({ ...h1, fallbacks: ['h1.example'] }), /fallbacks\[0\]/);
  t.throws(() => parse(h1, { ...h2, fallbacks: h1.fallbacks }, witness), /used twice/);
  t.throws(() => parse(h1, h2, { address: 'fd00::3' }), /no IP version in common/);
});

/** A pair whose paths have these round trips. Its fabric is silent while the path in use is dead. */
class Pair {
  now = 0;
  current = 0;
  busy = false;
  connected = true;
  readonly moves: { to: number; at: number }[] = [];
  readonly works = [true, true];
  readonly choice = new PathChoice([{ isOptional: false }, { isOptional: false }], [1, 0]);
  roundTripMs = [1, 1];
  isSuspected = (): boolean => !this.works[this.current];
  private answers: { path: number; sentAt: number }[] = [];
  private suspectedAt = -Infinity;

  pass(ms: number): void {
    for (const end = this.now + ms; this.now < end; this.now++) {
      const { now, current, busy } = this;
      const isDue = ({ path, sentAt }: (typeof this.answers)[number]) =>
        sentAt + this.roundTripMs[path]! <= now;
      for (const { path, sentAt } of this.answers.filter(isDue)) this.choice.answered(path, sentAt, now);
      this.answers = this.answers.filter((one) => !isDue(one));
      if (this.isSuspected()) this.suspectedAt = now;
      const { probe, move } = this.choice.step({
        now,
        current,
        busy,
        connected: this.connected,
        suspectedAt: this.suspectedAt,
      });
      this.answers.push(...probe.filter((path) => this.works[path]).map((path) => ({ path, sentAt: now })));
      if (move === null) continue;
      this.moves.push({ to: move.to, at: now });
      this.current = move.to;
    }
  }

  states(): string[] {
    return [0, 1].map((path) => this.choice.stateOf(path, this.now).state);
  }
}

function started(): Pair {
  const pair = new Pair();
  pair.pass(10_000);
  return pair;
}

void t.test(
  'a failed path is left within 150 ms, and used again once it has worked for a while',
  async (t) => {
    const pair = started();
    pair.works[0] = false;
    pair.pass(150);
    t.same([pair.current, pair.states()], [1, ['down', 'standby']]);
    pair.works[0] = true;
    pair.pass(5000);
    t.same([pair.current, pair.states()], [1, ['standby', 'standby']]);
    pair.busy = true;
    pair.pass(10_000);
    t.equal(pair.current, 1, 'not during a resync');
    pair.busy = false;
    pair.pass(1);
    t.equal(pair.current, 0);
  },
);

void t.test('a dead standby is found, and moves nothing', async (t) => {
  const pair = started();
  pair.works[1] = false;
  pair.pass(3100);
  t.same([pair.moves, pair.states()], [[], ['standby', 'down']]);
});

void t.test('a peer that is silent on every path, or only on the fabric, moves nothing', async (t) => {
  const pair = started();
  pair.works.fill(false);
  pair.pass(5000);
  pair.works.fill(true);
  pair.isSuspected = () => true;
  pair.pass(5000);
  t.same(pair.moves, []);
});

void t.test('a path that answers probes is left when the connection over it keeps breaking', async (t) => {
  const pair = started();
  const breakAfter = (ms: number): void => {
    pair.pass(ms);
    pair.choice.broke(pair.now);
    pair.connected = false;
    pair.pass(20);
    pair.connected = true;
  };
  for (let count = 0; count < 4; count++) breakAfter(40_000);
  t.equal(pair.current, 0, 'rare breaks are no failure');
  breakAfter(5000);
  t.equal(pair.current, 1);
});

void t.test('a long round trip is no failure', async (t) => {
  const pair = new Pair();
  pair.roundTripMs = [150, 1];
  pair.pass(3000);
  pair.isSuspected = () => true;
  pair.pass(5000);
  t.same(pair.moves, []);
});

for (const [upMs, mostMoves] of [
  [3000, 1],
  [15_000, 5],
] as const) {
  void t.test(`a path that fails again after ${upMs} ms is left alone`, async (t) => {
    const pair = started();
    while (pair.now < 300_000) {
      pair.works[0] = false;
      pair.pass(2500);
      pair.works[0] = true;
      pair.pass(upMs);
    }
    t.ok(pair.moves.length <= mostMoves, JSON.stringify(pair.moves));
    t.equal(pair.current, 1);
  });
}
