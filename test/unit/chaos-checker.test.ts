/** The checker of `make chaos` catches each kind of fault, and excuses only what the operator caused. */
import t from 'tap';

import { Checker } from '../chaos/checker.js';

function running(): Checker {
  const checker = new Checker();
  checker.guestSeen('first');
  checker.recovered();
  return checker;
}

t.test('a read must hold the writes that were acknowledged before it began', async (t) => {
  const checker = running();
  checker.acknowledged('row', 'a', 0, 10);
  checker.acknowledged('row', 'b', 10, 40);
  checker.contents('the backup', 'row', new Set(['a', 'unacknowledged']), 39);
  t.same(checker.violations, []);
  checker.contents('the backup', 'row', new Set(['a', 'unacknowledged']), 41);
  t.match(checker.violations, [/the backup lacks 1 acknowledged rows; the first is b/]);
  t.match(checker.counts, { lostWrites: 1, longestStallMs: 30 });
});

t.test('an id that is drawn twice reveals a rollback', async (t) => {
  const checker = running();
  checker.acknowledged('row', 'a', 0, 1);
  checker.acknowledged('row', 'a', 1, 2);
  t.same(checker.violations, ['a was acknowledged twice']);
});

t.test('a reboot excuses broken connections and stalls, but no lost write', async (t) => {
  const checker = running();
  checker.shutdownOrdered();
  checker.acknowledged('file', 'late', 0, 500);
  checker.connectionBroke('ssh', 'reset');
  checker.guestSeen('second');
  t.same(checker.violations, []);
  checker.contents('the guest', 'file', new Set(), 600);
  checker.connectionBroke('ssh', 'reset');
  t.match(checker.violations, [/lacks 1 acknowledged files/, /ssh broke/]);
  t.match(checker.counts, { reboots: 1, brokenConnections: 1, longestStallMs: 0 });
});

t.test('a host death excuses neither a broken connection nor a reboot', async (t) => {
  const checker = running();
  checker.hostDied('primary', 0, ['active']);
  checker.connectionBroke('psql', 'reset');
  checker.guestSeen('second');
  t.match(checker.violations, [/psql broke/, /rebooted without an order/]);
});

t.test('a reboot must lead to a boot id that was never seen', async (t) => {
  const checker = running();
  for (const bootId of ['first', 'second', 'first']) {
    checker.shutdownOrdered();
    checker.guestSeen(bootId);
  }
  t.match(checker.violations, [/did not reboot/, /did not reboot/]);
  t.equal(checker.counts.reboots, 1);
});

t.test('a command may fail only if a host died while it ran', async (t) => {
  const checker = running();
  const failed = { name: 'sync', startedMs: 10, status: 8, expected: 0, stderr: 'refused' };
  checker.hostDied('backup', 20, ['active']);
  checker.commandEnded(failed);
  t.same(checker.violations, []);
  checker.commandEnded({ ...failed, startedMs: 21 });
  checker.commandEnded({ ...failed, status: null });
  checker.commandEnded({ ...failed, name: 'boot', status: 0, expected: 8 });
  t.match(checker.violations, [/sync exited with 8/, /sync hung/, /boot exited with 0/]);
  t.equal(checker.counts.commandsFailedUnderDeath, 1);
});

t.test('time alone in the in-sync set counts unless a failure explains it', async (t) => {
  const checker = running();
  checker.inSyncSampled(['h1'], 0);
  checker.inSyncSampled(['h1', 'h2'], 100);
  checker.hostDied('backup', 150, ['active']);
  checker.inSyncSampled(['h1'], 200);
  checker.inSyncSampled(['h1', 'h3'], 900);
  checker.recovered();
  checker.inSyncSampled(['h1'], 1000);
  checker.inSyncSampled(null, 1050);
  t.equal(checker.counts.aloneMs, 150);
});

void t.test('deaths are counted by the kinds of backup that they met', async (t) => {
  const checker = new Checker();
  checker.hostDied('primary', 0, ['passive', 'passive']);
  checker.hostDied('backup', 1, ['active', 'passive']);
  t.match(checker.counts, { hostDeaths: 2, deathsWithPassive: 2, deathsWithActive: 1 });
});

void t.test('a wait counts for the fault that came last', async (t) => {
  const checker = running();
  checker.acknowledged('row', 'a', 0, 20);
  checker.faultBegan('qemu-hang, primary');
  checker.acknowledged('row', 'b', 20, 3020);
  checker.acknowledged('row', 'c', 3020, 3030);
  checker.hostDied('witness', 3100, []);
  checker.acknowledged('row', 'd', 3100, 3140);
  checker.commandsBegan();
  checker.acknowledged('row', 'e', 3200, 3230);
  t.strictSame(checker.longestWaitMs, {
    commands: 30,
    'qemu-hang, primary': 3000,
    'host death, witness': 40,
  });
});
