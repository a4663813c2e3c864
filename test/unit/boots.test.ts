/** Whom a VM waits for when the guests that are left may lack what clients know. */
import t from 'tap';

import { Boots } from '../../src/engine/boots.js';
import type { BootsPorts, LeadingFacts } from '../../src/engine/boots.js';
import { GuestKeeper } from '../../src/engine/guest-keeper.js';
import { countOnWord, encodeInSync, InSyncSet } from '../../src/guest/in-sync.js';
import type { DataPlane } from '../../src/ports/data-plane.js';
import type { GuestCallbacks, GuestRunner } from '../../src/ports/guest.js';
import type { EngineOptions } from '../../src/engine/types.js';
import { noGuest } from '../../src/wire/engine-mail.js';
import type { GuestReport } from '../../src/wire/engine-mail.js';

const wait = 100;
const ready: GuestReport = { ...noGuest, bootOp: 2, ready: true, admittedBootOp: 2 };

/** Member 0 leads without a guest. Member 1 has the one that clients know, member 2 one that lacks something. */
function withoutOwn(apart: readonly number[]): Boots {
  const inSync = new InSyncSet(0, true, 0);
  inSync.changes(1, encodeInSync({ members: [0, 1], count: 1 }));
  const reports = new Map([
    [1, ready],
    [2, { ...ready, syncOp: 5 }],
  ]);
  const keeper = { own: noGuest, fit: false, readyAt: null, lastBootOp: 2 };
  const peers = { reports, report: (peer: number) => reports.get(peer) ?? noGuest };
  const boot = { mode: 'clone', firstBootWaitMs: wait, fillWaitMs: wait, rebootWaitMs: wait };
  const options = {
    core: { self: 0, members: [0, 1, 2], witnesses: [] },
    tail: { last: { op: 9 } },
    boot: { ...boot, quorumReadyWaitMs: wait, againMinMs: wait, againMaxMs: wait },
    canRunGuest: true,
  } as unknown as EngineOptions;
  const boots = new Boots(options, {
    keeper,
    peers,
    inSync,
    disks: null,
    log: () => undefined,
  } as unknown as BootsPorts);
  boots.leads(1, 1);
  const progress = { deliveredOp: 9, lastOp: 9 } as LeadingFacts['progress'];
  boots.decide({ now: 2, committed: true, progress, apart });
  return boots;
}

t.test('whoever has the guest that clients know is to lead', (t) => {
  const boots = withoutOwn([]);
  t.equal(boots.wait, null);
  t.equal(boots.fitness().get(1), true);
  t.end();
});

t.test('if its log cannot go on, it is told that the VM waits for it', (t) => {
  const boots = withoutOwn([1]);
  t.match(boots.wait, { guest: 'behind', members: [1] });
  t.equal(boots.isFit(1), false, 'it cannot lead');
  boots.leadsNot();
  t.equal(boots.isFit(1), true, 'in another view it may');
  t.end();
});

t.test('a disk that fails again and again', (t) => {
  let now = 1000;
  let others = false;
  const told: string[] = [];
  const nothing = (): void => undefined;
  const keeper = new GuestKeeper({
    plane: new Proxy({}, { get: () => nothing }) as DataPlane,
    self: 1,
    inSync: new InSyncSet(1, false, 0),
    disks: null,
    othersFit: () => others,
    tell: () => void told.push('stop'),
    log: nothing,
    fail: (why) => t.fail(why),
    now: () => now,
    changed: nothing,
    panicked: nothing,
    memoryFailed: nothing,
  });
  keeper.becomeWhole(5, 2, true);
  t.notOk(keeper.told.stuck);
  keeper.onDiskError('no space');
  t.ok(keeper.told.stuck, 'others hear that it stands still');
  for (const each of [1000, 1000]) {
    now += each;
    keeper.onDiskError('no space');
  }
  t.equal(keeper.state, 'ready', 'the only guest that is left stays');
  others = true;
  now += 60_000;
  t.notOk(keeper.told.stuck, 'it has gone on meanwhile');
  keeper.onDiskError('no space');
  t.equal(keeper.state, 'ready', 'it is tried once more');
  now += 1000;
  keeper.onDiskError('no space');
  t.equal(keeper.state, 'lost', 'another one goes on');
  t.same(told, ['stop']);
  t.end();
});

t.test("a guest that was booted, and is no copy, serves on an operator's word", async (t) => {
  const calls: GuestCallbacks[] = [];
  const start = (callbacks: GuestCallbacks): Promise<void> => Promise.resolve(void calls.push(callbacks));
  const nothing = (): void => undefined;
  const keeper = new GuestKeeper({
    plane: new Proxy({}, { get: () => nothing }) as DataPlane,
    self: 1,
    inSync: new InSyncSet(1, true, 0),
    disks: null,
    othersFit: () => false,
    tell: (deed) => void deed({ start } as unknown as GuestRunner),
    log: nothing,
    fail: (why) => t.fail(why),
    now: () => 1,
    changed: nothing,
    panicked: nothing,
    memoryFailed: nothing,
  });
  keeper.boot(2);
  calls[0]!.onReady();
  keeper.inSyncChanges(1, encodeInSync({ members: [0, 1], count: 1 }));
  t.equal(keeper.fit, false, 'clients know another');
  keeper.inSyncChanges(1, encodeInSync({ members: [1], count: countOnWord }));
  t.equal(keeper.fit, true);
});
