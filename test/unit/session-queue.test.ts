/** Who is resynced next, and how soon. */
import t from 'tap';

import { SessionQueue } from '../../src/backups/session-queue.js';
import { bounds } from '../../src/lib/bounds.js';
import { transferOptions } from '../../src/transfer/defaults.js';
import { plainPeer } from '../support/peer-facts.js';

const options = transferOptions(0);
const peer = { ...plainPeer, node: 1, reachable: true, running: true, upToDate: true, syncOp: 1 };

/** Member 1 is out of sync again right after each resync. Returns how long the next one waits. */
function again(queue: SessionQueue, clock: { now: number }, cause: 'spare' | 'diverged'): number {
  const asked = clock.now;
  while (cause === 'spare' && queue.choose([1], cause, clock.now) === null) clock.now += 100;
  queue.request(1, cause);
  for (; ; clock.now += 100) {
    const slot = queue.next(clock.now, [peer], []);
    if (slot === null) continue;
    queue.succeeded(slot, clock.now);
    return clock.now - asked;
  }
}

void t.test('the first resync begins at once, the next ones wait, and calm is rewarded', async (t) => {
  const expected = {
    spare: [0, 0, 500, 1000, 2000, 4000, 8000, 10_000],
    diverged: [0, 3000, 3000, 3000, 3000, 4000, 8000, 10_000],
  };
  for (const cause of ['spare', 'diverged'] as const) {
    const [queue, clock] = [new SessionQueue(options), { now: 1000 }];
    t.same(
      Array.from({ length: 8 }, () => again(queue, clock, cause)),
      expected[cause],
    );
    t.equal(queue.choose([1, 2], 'spare', clock.now), 2, 'another member is not to blame');
    clock.now += bounds.releaseRetryMs;
    t.equal(queue.choose([1], 'output', clock.now), 1, 'output does not wait for that');
    t.match(
      queue.next(clock.now, [{ ...peer, upToDate: false }], []),
      { reason: 'fill' },
      'nor does an initial sync',
    );
    clock.now += bounds.outputHealCalmMs;
    t.equal(again(queue, clock, cause), 0);
  }
});

void t.test('resyncs for other reasons do not count', async (t) => {
  const queue = new SessionQueue(options);
  for (let now = 0; now < 5000; now += 100) queue.succeeded({ peer: 1, lane: 0, reason: 'asked' }, now);
  t.equal(queue.choose([1], 'spare', 4900), 1);
});

void t.test('the newest state is chosen first, and one that was asked in vain last', async (t) => {
  const queue = new SessionQueue(options);
  for (const node of [1, 2]) queue.succeeded({ peer: node, lane: 0, reason: 'fill' }, node);
  t.equal(queue.choose([1, 2], 'output', 10), 2);
  queue.request(2, 'output');
  t.equal(queue.choose([1, 2], 'output', 11), null, 'not too often');
  t.equal(queue.choose([1, 2], 'output', 10 + bounds.releaseRetryMs), 1);
});

void t.test('initial syncs run side by side, and leave a lane for output', async (t) => {
  const queue = new SessionQueue(options);
  const peers = [1, 2, 3].map((node) => ({ ...peer, node, upToDate: false }));
  const first = queue.next(0, peers, [])!;
  const running = [first, queue.next(0, peers, [first])!];
  t.match(running, [{ reason: 'fill' }, { reason: 'fill' }]);
  t.equal(queue.next(0, peers, running), null);
  queue.request(3, 'output');
  t.match(queue.next(0, peers, running), { peer: 3, reason: 'asked' });
});
