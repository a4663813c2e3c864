/** The life of one guest: what the log, the hypervisor and the guard make of it. */
import t from 'tap';

import { GuestKeeper } from '../../src/engine/vm/guest-keeper.js';
import { GuestQueue } from '../../src/engine/vm/guest-queue.js';
import { protection } from '../../src/guest/protection.js';
import { failoverRank } from '../../src/guest/rank.js';
import type { GuestEvent } from '../../src/guest/types.js';
import type { DataPlane } from '../../src/ports/data-plane.js';
import type { GuestRunner } from '../../src/ports/guest.js';
import { noGuest } from '../../src/wire/engine-mail.js';

class Bench {
  now = 1000;
  readonly queue: GuestQueue;
  failure: string | null = null;
  stirs = 0;
  readonly keeper: GuestKeeper;

  constructor(...events: GuestEvent[]) {
    const nothing = (): void => undefined;
    const plane = new Proxy({}, { get: () => nothing }) as DataPlane;
    const stuck = (): void => this.keeper.resumeFailed();
    this.queue = new GuestQueue(
      { plane, guest: null, disks: null, log: nothing, stuck },
      () => '',
      () => true,
    );
    this.keeper = new GuestKeeper(
      { outputWaits: false, haltedMs: 2000 },
      {
        plane,
        queue: this.queue,
        log: nothing,
        fail: (why) => void (this.failure = why),
        now: () => this.now,
        leads: () => false,
        entered: nothing,
        requestTick: () => void this.stirs++,
        panicked: nothing,
        memoryFailed: nothing,
        mark: nothing,
        recordDisruption: nothing,
      },
    );
    this.send(...events);
  }

  /** Returns the phase that the guest is in then. */
  send(...events: GuestEvent[]): string {
    for (const event of events) this.keeper.send(event);
    return this.keeper.state.phase;
  }
}

const booted: GuestEvent[] = [
  { type: 'vm-boot', op: 2, here: true },
  { type: 'ready', bootOp: 2 },
];
const arrived: GuestEvent = { type: 'checkpoint-arrived' };
const loaded: GuestEvent = { type: 'checkpoint-loaded', op: 5, bootOp: 2 };

void t.test('no guest outlives a halt', async (t) => {
  const halt: GuestEvent = { type: 'vm-halt', op: 9 };
  t.equal(new Bench(...booted).send(halt), 'absent');
  t.equal(new Bench(...booted).send(arrived, halt, loaded), 'absent', 'nor one that was being loaded');
  t.equal(
    new Bench(...booted).send(arrived, halt, { ...loaded, op: 12, bootOp: 10 }),
    'running',
    'a later one does',
  );
});

void t.test(
  "a backup's halted guest is kept for a while, a primary's until the log has the halt",
  async (t) => {
    const bench = new Bench(...booted, { type: 'halted', cause: 'reset', as: 'backup' });
    t.equal(bench.send({ type: 'tick', leads: false }), 'halted');
    t.ok(bench.keeper.has('stale'), 'immediate output goes on without it');
    bench.now += 2000;
    t.equal(bench.send({ type: 'tick', leads: true }), 'halted');
    t.equal(bench.send({ type: 'tick', leads: false }), 'absent');
  },
);

void t.test('a checkpoint clears what was wrong with the guest, and keeps a reservation', async (t) => {
  const bench = new Bench(...booted);
  bench.keeper.set('stale', true);
  t.ok(bench.keeper.reserve(500));
  bench.send(arrived, loaded);
  t.same(bench.keeper.summary.conditions, ['reserved']);
  bench.now += 500;
  bench.send({ type: 'tick', leads: false });
  t.same(bench.keeper.summary.conditions, []);
});

void t.test('an in-sync backup still protects the VM while it loads a checkpoint', async (t) => {
  const toleratedWith = (backup: Bench): number => {
    const members = [new Bench(...booted), backup, new Bench()].map(({ keeper }, node) => {
      const report = { ...noGuest, ...keeper.summary };
      const facts = {
        node,
        report,
        witness: node === 2,
        mayHoldSince: 2,
        overdue: false,
        guestOverdue: false,
        apart: false,
      };
      return { ...facts, set: 'in', rank: failoverRank({ ...facts, set: 'in' }, 2) } as const;
    });
    const settings = { proposed: null, outage: null, whenUnprotected: 'serve' } as const;
    return protection({ self: 0, members, following: [1, 2], targets: new Map(), ...settings }).tolerated;
  };
  t.equal(toleratedWith(new Bench(...booted, arrived)), 1);
  t.equal(
    toleratedWith(new Bench({ type: 'overwritten', source: { from: 0, view: 1, primary: 0 } }, arrived)),
    0,
    'unless it had no guest before',
  );
});

void t.test("a guest that was only booted serves on an operator's word", async (t) => {
  const bench = new Bench(...booted, { type: 'set-changed', chosen: false });
  t.ok(bench.keeper.has('stale'), 'clients know another');
  bench.send({ type: 'set-changed', chosen: true });
  bench.keeper.set('stale', true);
  t.notOk(bench.keeper.has('stale'));
});

void t.test('a guest that still boots when the first in-sync set is recorded is stale', async (t) => {
  const [boot, ready] = booted;
  t.ok(new Bench(boot!, { type: 'set-changed', chosen: false }, ready!).keeper.has('stale'));
  t.notOk(new Bench(boot!, { type: 'set-changed', chosen: false }, boot!, ready!).keeper.has('stale'));
});

void t.test('a transition that the table lacks stops the replica', async (t) => {
  t.match(new Bench(arrived).failure, /^INVARIANT_BROKEN .*from absent to applying/);
});

void t.test('what an earlier hypervisor reports is not about this guest', async (t) => {
  const bench = new Bench(...booted);
  const earlier = bench.keeper.callbacks(2);
  bench.send({ type: 'vm-boot', op: 7, here: true });
  earlier.onExit('QEMU_LOST late');
  t.equal(bench.send(), 'booting');
});

void t.test('a disk that fails again and again', async (t) => {
  const bench = new Bench(...booted);
  const { onDiskError } = bench.keeper.callbacks(2);
  const failsAfter = (ms: number): string => {
    bench.now += ms;
    bench.send({ type: 'tick', leads: false });
    onDiskError!('no space');
    return bench.send();
  };
  t.same([0, 1000, 1000].map(failsAfter), ['running', 'running', 'running'], 'the guest stays');
  t.ok(bench.keeper.has('disk-stalled'), 'others hear that it stands still');
  bench.now += 3000;
  bench.send({ type: 'tick', leads: false });
  t.notOk(bench.keeper.has('disk-stalled'), 'until a retry has succeeded');
});

void t.test('a guest that does not resume is kept, and tried again', async (t) => {
  const bench = new Bench(...booted);
  const guest = { resume: () => Promise.reject(new Error('refused')) } as GuestRunner;
  await t.rejects(bench.queue.resume(guest));
  t.same([bench.send(), bench.keeper.summary.conditions], ['running', ['resume-failed']]);
  const enqueued = t.capture(bench.queue, 'enqueue');
  const triesAfter = (ms: number): number => {
    bench.now += ms;
    bench.keeper.retryResume();
    return enqueued().length;
  };
  t.same([0, 1000, 1000].map(triesAfter), [0, 1, 0]);
});

void t.test('a condition that no guest can have ends no sleep', (t) => {
  const bench = new Bench();
  bench.keeper.set('diverged', true);
  t.equal(bench.stirs, 0);
  t.end();
});
