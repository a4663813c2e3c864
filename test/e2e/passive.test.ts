/** Passive backups with real guests and a disk, on the defaults of real hosts. One connection lasts through it all. */
import { join } from 'node:path';
import t from 'tap';

import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { run, whyNoNamespaces } from '../support/network.js';
import { redisCli, withPassive } from '../support/passive.js';
import { expectNothingLost, expectServed } from '../support/serving.js';

const answerMs = 40_000;
/** Appends the guest's time to a list, and returns it: no other guest would say the same. */
const draw = "local t = redis.call('TIME'); redis.call('RPUSH', 'drawn', t[1] .. t[2]); return t[1] .. t[2]";
t.setTimeout(300_000);

void t.test('passive backups', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(
    t,
    '--fabric',
    'tcp',
    '--lan',
    'learn',
    '--disk',
    '256M',
    '--backups',
    'passive',
  );
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(71);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);

  await t.test('output is committed by the stream, without sessions', async (t) => {
    const before = await withPassive(cluster, 2);
    await redisCli(cluster, '-r', '100', 'TIME');
    const after = await withPassive(cluster, 2);
    t.ok(after.backups!.stream.epochs >= before.backups!.stream.epochs + 100);
    t.equal(after.sync.last.length, before.sync.last.length);
    t.match((await falcon('status', cluster.directory)).out, /backups are passive: set by vm.backups/);
  });

  await t.test('every non-deterministic response survives the primary', async (t) => {
    const old = await withPassive(cluster, 2);
    const told = redisCli(cluster, '-r', '400', 'EVAL', draw, '0');
    const begun = async (): Promise<boolean> => Number(await redisCli(cluster, 'LLEN', 'drawn')) > 50;
    t.ok(await waitUntil(begun, { timeoutMs: answerMs, everyMs: 10 }));
    cluster.signalHost(old, 'SIGKILL');
    await cluster.primary(old.view);
    t.equal(await told, await redisCli(cluster, 'LRANGE', 'drawn', '0', '-1'));
    t.match(
      (await withPassive(cluster, 1)).sync.last.at(-1),
      { ok: true, based: true },
      'the other backup resyncs only what changed',
    );
    t.match(await cluster.up('--node', old.node), { status: 0 });
    await expectServed(t, client);
  });

  await t.test('a backup that hangs leaves the in-sync set, and returns', async (t) => {
    const primary = await withPassive(cluster, 2);
    const slow = await cluster.replica(primary.backups!.passive[0]!);
    cluster.signalHost(slow, 'SIGSTOP');
    await expectServed(t, client);
    cluster.signalHost(slow, 'SIGCONT');
    t.match((await withPassive(cluster, 2)).protection, { tolerated: 1 });
  });

  await t.test('a burst of writes larger than the staging memory', async (t) => {
    t.equal(await redisCli(cluster, 'SETRANGE', 'large', String(40 * 2 ** 20), 'x'), `${40 * 2 ** 20 + 1}\n`);
    await redisCli(cluster, 'BITOP', 'NOT', 'large', 'large');
    t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
    t.equal(Number(await redisCli(cluster, 'BITCOUNT', 'large')), 8 * 40 * 2 ** 20 + 4);
    await redisCli(cluster, 'DEL', 'large');
  });

  await t.test('daily operations', async (t) => {
    const image = join(cluster.directory, 'image');
    for (const command of [
      ['backup', cluster.directory, '--to', image, '--format', 'raw'],
      ['verify', cluster.directory],
      ['disk', 'resize', cluster.directory, '--size', '320M'],
      ['verify', cluster.directory, '--disks'],
    ]) {
      await withPassive(cluster, 2);
      const ran = await falcon(...command);
      t.equal(ran.status, 0, command.join(' '), ran);
      t.notMatch(ran.out, /damaged|repaired/);
    }
    // 1: the journal was replayed.
    t.ok([0, 1].includes(run('e2fsck', '-p', image).status ?? -1));
    await expectNothingLost(t, client);
  });

  await t.test('flushed writes survive the loss of all hosts', async (t) => {
    await withPassive(cluster, 2);
    const last = await redisCli(cluster, 'EVAL', draw, '0');
    for (const replica of await cluster.replicas()) cluster.signalHost(replica, 'SIGKILL');
    t.match(await cluster.up(), { status: 0 });
    const isThere = async (): Promise<boolean> => (await redisCli(cluster, 'LINDEX', 'drawn', '-1')) === last;
    t.ok(await waitUntil(isThere, { timeoutMs: answerMs, everyMs: 200 }));
  });
});
