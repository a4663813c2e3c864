/** Steps for a VM with a disk and two passive backups. */
import { open } from 'node:fs/promises';
import { join } from 'node:path';

import { withHosts } from '../../../src/hosts/open-cluster.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { waitUntil } from '../../../src/lib/time.js';
import { falcon } from '../live-cluster.js';
import { run } from '../network.js';
import { redisCli, withPassive } from '../passive.js';
import { allRounds } from '../rounds.js';
import { expectServed } from '../serving.js';
import { answerMs, type Step } from './bed.js';

/** Appends the guest's time to a list, and returns it: no other guest would say the same. */
export const draw =
  "local t = redis.call('TIME'); redis.call('RPUSH', 'drawn', t[1] .. t[2]); return t[1] .. t[2]";

export const streamCommits: Step = async (t, { cluster }) => {
  const before = await withPassive(cluster, 2);
  await redisCli(cluster, '-r', '100', 'TIME');
  const after = await withPassive(cluster, 2);
  t.ok(after.backups!.stream.epochs >= before.backups!.stream.epochs + 100);
  t.equal(after.sync.last.length, before.sync.last.length);
  t.match((await falcon('status', cluster.directory, '--verbose')).out, /backups are passive/);
};

export const auditPasses: Step = async (t, { cluster }) => {
  const { node, backups } = await withPassive(cluster, 2);
  const hosts = withHosts(cluster.place);
  await t.rejects(hosts.host(backups!.passive[0]!).ask('audit', {}), { code: 'NOT_PRIMARY' });
  await hosts.host(node).ask('audit', { checkpoints: 3 });
  await redisCli(cluster, '-r', '10', 'TIME');
  t.match(await hosts.host(node).ask('audit', {}), { remaining: 0, audited: 3, differences: 0 });
};

export const drawsSurvive: Step = async (t, { cluster, client }) => {
  const old = await withPassive(cluster, 2);
  const told = redisCli(cluster, '-r', allRounds ? '400' : '200', 'EVAL', draw, '0');
  const begun = async (): Promise<boolean> => Number(await redisCli(cluster, 'LLEN', 'drawn')) > 50;
  t.ok(await waitUntil(begun, { timeoutMs: answerMs, everyMs: 10 }));
  const { commitOp } = await cluster.primary();
  cluster.signalHost(old, 'SIGKILL');
  await cluster.primary(old.view);
  t.equal(await told, await redisCli(cluster, 'LRANGE', 'drawn', '0', '-1'));
  t.same(
    (await withPassive(cluster, 1)).sync.last.filter(({ op, based }) => op > commitOp && !based),
    [],
    'the other backup continues the stream, or resyncs only what changed',
  );
  t.match(await cluster.up('--node', old.node), { status: 0 });
  await expectServed(t, client);
};

export const backupHangs: Step = async (t, { cluster, client }) => {
  const primary = await withPassive(cluster, 2);
  const slow = await cluster.replica(primary.backups!.passive[0]!);
  cluster.signalHost(slow, 'SIGSTOP');
  await expectServed(t, client);
  cluster.signalHost(slow, 'SIGCONT');
  t.match((await withPassive(cluster, 2)).protection, { tolerated: 1 });
};

export const writeBurst: Step = async (t, { cluster }) => {
  t.equal(await redisCli(cluster, 'SETRANGE', 'large', String(40 * 2 ** 20), 'x'), `${40 * 2 ** 20 + 1}\n`);
  await redisCli(cluster, 'BITOP', 'NOT', 'large', 'large');
  t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
  t.equal(Number(await redisCli(cluster, 'BITCOUNT', 'large')), 8 * 40 * 2 ** 20 + 4);
  await redisCli(cluster, 'DEL', 'large');
};

/** After `dailyOperations`, which has added the place to the disk. The guest's file system does not reach it. */
export const rotIsRepaired: Step = async (t, { cluster }) => {
  const { node } = await withPassive(cluster, 2);
  const byte = 300 * mebibyte + 8192;
  await using image = await open(join(cluster.directory, node, 'disks/disk0.raw'), 'r+');
  await image.write('rotten', byte);
  const ran = await falcon('verify', cluster.directory, '--disks');
  t.match(ran, { status: 0, out: new RegExp(`at byte ${byte}\\n[^]*the disks of ${node} are repaired`) });
  t.same((await image.read(Buffer.alloc(6), 0, 6, byte)).buffer, Buffer.alloc(6));
  await withPassive(cluster, 2);
  t.match((await falcon('health', cluster.directory)).out, /^PROTECTED: .*the disks were last scrubbed/);
  t.match((await falcon('events', cluster.directory)).out, `they were damaged: disk0 at byte ${byte}`);
};

export const dailyOperations: Step = async (t, { cluster }) => {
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
};
