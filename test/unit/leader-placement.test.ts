/** When a primary moves, and what it measures for that. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { HostLoad } from '../../src/adapters/host/host-load.js';
import { changesOf } from '../../src/api/config/config-changes.js';
import { type ClusterConfig, parseConfig } from '../../src/api/config/config.js';
import { placementOf } from '../../src/api/config/placement-config.js';
import { type Candidate, LeaderPlacement, type PlacementFacts } from '../../src/guest/leader-placement.js';
import { Random } from '../../src/lib/random.js';
import { decodeOffer, encodeOffer } from '../../src/wire/placement-mail.js';
import { temporaryDirectory } from '../support/directory.js';
import { threeHosts } from '../support/verdicts.js';

const load = { highPercent: 80, lowPercent: 50 };
const options = { sustainMs: 10, cooldownMs: 30, load };

function host(node: number, priority: number, loadPercent: number | null): Candidate {
  return { node, priority, loadPercent, ready: true };
}

function facts(own: Candidate, ...candidates: Candidate[]): PlacementFacts {
  return { view: 1, own, candidates, calm: true };
}

/** The moves within 100 ms, like `30: 1 for load`. */
function moves(at: (now: number) => PlacementFacts | null, policy = new LeaderPlacement(options)): string[] {
  return Array.from({ length: 100 }, (_unused, now) => now).flatMap((now) => {
    const move = policy.look(now, at(now));
    return move === null ? [] : [`${now}: ${move.to.node} for ${move.cause}`];
  });
}

t.test('which member suits better', (t) => {
  const first = (...hosts: [Candidate, ...Candidate[]]): string | undefined =>
    moves(() => facts(...hosts))[0];
  t.equal(first(host(0, 1, 10), host(1, 2, 10), host(2, 3, 50)), '30: 2 for priority');
  t.equal(first(host(0, 1, 79), host(1, 1, 0)), undefined, 'an equal priority, and no overload');
  t.equal(first(host(0, 1, 10), host(1, 9, 51)), undefined, 'a preferred host that is busy');
  t.equal(first(host(0, 9, 80), host(1, 0, 40), host(2, 0, 20)), '30: 2 for load');
  t.equal(first(host(0, 0, 99), host(1, 0, 51), host(2, 0, null)), undefined, 'nowhere to go');
  t.equal(first(host(0, 0, null), host(1, 0, 0)), undefined, 'an unknown load is no overload');
  const byPriority = new LeaderPlacement({ ...options, load: null });
  t.equal(moves(() => facts(host(0, 0, null), host(1, 1, null)), byPriority)[0], '30: 1 for priority');
  t.end();
});

t.test('when it moves', (t) => {
  const preferred = facts(host(0, 0, 0), host(1, 1, 0));
  const loaded = (is: boolean): PlacementFacts => facts(host(0, 0, is ? 90 : 70), host(1, 0, 0));
  t.same(
    moves(() => preferred),
    ['30: 1 for priority', '60: 1 for priority', '90: 1 for priority'],
    'retries',
  );
  t.same(
    moves((now) => loaded(now % 10 !== 0)),
    [],
    'peaks do not add up',
  );
  t.same(
    moves((now) => loaded(now >= 80)),
    ['90: 1 for load'],
  );
  t.same(
    moves((now) => ({ ...preferred, calm: now >= 95 })),
    ['95: 1 for priority'],
  );
  t.same(
    moves((now) => facts(host(0, 0, 0), { ...host(1, 1, 0), ready: now >= 95 })),
    ['95: 1 for priority'],
  );
  t.same(
    moves((now) => (now < 50 ? null : preferred)),
    ['80: 1 for priority'],
    'a new primary stays',
  );
  t.same(
    moves((now) => ({ ...preferred, view: Math.floor(now / 20) })),
    [],
    'also when it is elected again',
  );
  t.end();
});

t.test('on constant facts leadership settles after one move', (t) => {
  const random = new Random(1);
  const counts = new Set<number>();
  for (let round = 0; round < 300; round++) {
    const draw = (below: number): number => Math.floor(random.float() * below);
    const hosts = [0, 1, 2, 3, 4].map((node) => host(node, draw(3), draw(101)));
    const policy = new LeaderPlacement(options);
    let own = hosts[0]!;
    let view = 0;
    for (let now = 0; now < 300; now++) {
      const move = policy.look(now, { ...facts(own, ...hosts.filter((other) => other !== own)), view });
      if (move !== null) [own, view] = [move.to, view + 1];
    }
    counts.add(view);
  }
  t.same([...counts].sort(), [0, 1]);
  t.end();
});

t.test('offers on the wire', (t) => {
  for (const offer of [
    { priority: 255, loadPercent: 100 },
    { priority: 0, loadPercent: null },
  ])
    t.same(decodeOffer(encodeOffer(offer)), offer);
  t.equal(decodeOffer(encodeOffer({ priority: 1, loadPercent: 101 })), null);
  t.equal(decodeOffer(encodeOffer({ priority: 1, loadPercent: 1 }).subarray(0, 2)), null);
  t.end();
});

await t.test("the load of a host leaves out the replica's own", async (t) => {
  const proc = temporaryDirectory(t);
  mkdirSync(join(proc, '7'));
  const write = (n: number): void => {
    writeFileSync(
      join(proc, 'stat'),
      `cpu  ${50 * n} 0 ${10 * n} ${25 * n} ${5 * n} 0 0 ${10 * n} ${40 * n} 0\ncpu0 1 2\n`,
    );
    writeFileSync(join(proc, '7/stat'), `7 (a) b) S 1 7 7 0 -1 0 0 0 0 0 ${25 * n} ${5 * n} 999 999 20 0\n`);
  };
  const meter = new HostLoad(proc);
  const after = (n: number, pids: number[]): Promise<number | null> => {
    write(n);
    return meter.measure(pids);
  };
  t.equal(await after(1, [7]), null);
  t.equal(await after(2, [7]), 40);
  t.equal(await after(3, []), null, 'the guest has ended');
  t.equal(await after(4, []), 70);
  t.equal(await after(5, [8]), null, 'no such process');
});

t.test('it is off unless configured', (t) => {
  const configured = (more: object): ClusterConfig => parseConfig({ ...threeHosts, ...more });
  const withNode = (more: object): ClusterConfig =>
    configured({ nodes: threeHosts.nodes.with(1, { ...threeHosts.nodes[1]!, ...more }) });
  t.equal(placementOf(threeHosts), null);
  t.notMatch(JSON.stringify(threeHosts), /placement|priority/, 'older releases refuse these keys');
  t.same(placementOf(withNode({ priority: 1 })), { sustainMs: 60_000, cooldownMs: 300_000, load: null });
  t.match(placementOf(configured({ placement: { load: {} } })), { load });
  t.throws(() => configured({ placement: { load: { lowPercent: 80 } } }), /lowPercent: must be less/);
  t.throws(() => withNode({ vm: false, priority: 1 }), /nodes\[1\].priority: must be 0 for a witness/);
  for (const after of [withNode({ priority: 1 }), configured({ placement: {} })])
    t.match(changesOf(threeHosts, after), [{ reach: 'restart' }]);
  t.end();
});
