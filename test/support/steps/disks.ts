/** Steps for a VM with a disk whose hosts have file systems of their own. No acknowledged write may be lost. */
import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { Session } from '../../chaos/programs.js';
import { reach } from '../../../cluster/demo/stage.js';
import { hang } from '../../faults/gray-faults.js';
import { fillVolume } from '../../faults/volumes.js';
import { timeoutOf } from '../../../src/api/config/timeouts.js';
import { sleep, waitUntil } from '../../../src/lib/time.js';
import { falcon, type LiveCluster } from '../live-cluster.js';
import { redisCli } from '../passive.js';
import { cutPower } from '../power-cut.js';
import { answerMs, fillMs, type Step } from './bed.js';
import { draw } from './passive.js';

const stored = async (cluster: LiveCluster): Promise<string[]> =>
  (await redisCli(cluster, 'LRANGE', 'drawn', '0', '-1')).split('\n');

const runId = async (cluster: LiveCluster): Promise<string | undefined> =>
  /run_id:(\w+)/.exec(await redisCli(cluster, 'INFO', 'server'))?.[1];

/** Redis refuses commands while it loads its file. */
async function awaitRedis(cluster: LiveCluster): Promise<void> {
  await cluster.primary(0, 2 * fillMs);
  const answers = async (): Promise<boolean> =>
    (await redisCli(cluster, 'PING').catch(() => '')) === 'PONG\n';
  if (!(await waitUntil(answers, { timeoutMs: answerMs, everyMs: 200 })))
    throw new Error('Redis does not answer');
}

export const volumeFills: Step = async (t, bed) => {
  const { cluster } = bed;
  const { node, view } = await bed.protected();
  const repair = fillVolume(join(cluster.directory, node));
  t.not((await cluster.primary(view)).node, node, 'the primary hands over');
  await bed.expectServed(t);
  await bed.expectHealth(
    t,
    new RegExp(`^UNPROTECTED: ${node} is faulty \\(\\w+_VOLUME_FULL.*Free space on ${node}`),
  );
  t.match(
    (await falcon('doctor', cluster.directory)).out,
    new RegExp(`${node} is not ready.*\\n *free space`),
  );
  t.not(
    (await falcon('transfer-leader', cluster.directory, '--to', node)).status,
    0,
    'it is given no leadership',
  );
  repair();
  await bed.protected();
  await bed.expectServed(t);
};

export const reboot: Step = async (t, bed) => {
  const { cluster } = bed;
  await bed.protected();
  await bed.disconnect(t);
  const [before, id] = [await stored(cluster), await runId(cluster)];
  t.match(await falcon('reboot', cluster.directory), { status: 0 });
  await awaitRedis(cluster);
  t.not(await runId(cluster), id, 'the guest has booted');
  t.same(await stored(cluster), before);
  await bed.connect();
  await bed.expectServed(t);
};

/** The primary serves alone and is then cut off, while both other hosts restart. */
export const lastCopy: Step = async (t, bed) => {
  const { cluster } = bed;
  const holder = await bed.protected();
  const others = await bed.backupsOf(holder);
  hang(...others.map(({ guest }) => guest.pid!));
  t.ok(
    await cluster.becomes(holder.node, ({ release }) => release.inSync?.length === 1),
    'it is alone in sync',
  );
  await bed.expectServed(t);
  await bed.client.say('rest', answerMs);
  t.equal(cluster.net('partition', holder.node).status, 0);
  for (const other of others) cluster.signalHost(other, 'SIGKILL');
  await waitUntil(async () => (await cluster.replicas()).length === 1, { timeoutMs: answerMs, everyMs: 50 });
  for (const { node } of others) t.match(await cluster.launch(node), { status: 0 });
  await sleep(timeoutOf(cluster.place.config, 'silentMemberMs') + 3000);
  for (const { node, guest } of await bed.backupsOf(holder))
    t.equal(guest.state, 'none', `${node} does not boot`);
  await bed.expectHealth(t, new RegExp(`waits for the newest state, last known on ${holder.node}`));
  t.equal(cluster.net('heal', holder.node).status, 0);
  t.equal((await cluster.primary(holder.view, fillMs)).node, holder.node);
  await bed.client.say('write', answerMs);
  await bed.expectServed(t);
};

/** All daemons die. The backups return with disks that could boot, and the primary long after them. */
export const lastGuestWaits: Step = async (t, bed) => {
  const { cluster } = bed;
  const holder = await bed.protected();
  const others = await bed.backupsOf(holder);
  await Promise.all([holder, ...others].map((replica) => cluster.kill(replica)));
  for (const { node } of others) t.match(await cluster.launch(node), { status: 0 });
  const shown = `The guest still exists on ${holder.node}, and falcon boot \\S+ gives up its memory`;
  await bed.expectHealth(t, new RegExp(`${shown}.*Run: falcon up \\S+ --node ${holder.node}`));
  await sleep(timeoutOf(cluster.place.config, 'silentMemberMs') + 1000);
  t.match(
    (await cluster.replicas()).flatMap(({ bootWait }) => bootWait ?? []),
    [{ bootAt: null, members: [{ name: holder.node, showsGuest: true }] }],
  );
  t.match(await cluster.launch(holder.node), { status: 0 });
  await bed.expectServed(t);
  t.equal((await bed.protected()).guest.pid, holder.guest.pid, 'the same QEMU serves');
};

/** All hosts lose their page caches in the middle of writes, and the primary's disk is destroyed. */
export const powerCut: Step = async (t, bed) => {
  const { cluster } = bed;
  await bed.disconnect(t);
  const primary = await bed.protected();
  const { netns, host: address } = reach(cluster.place);
  const session = new Session(['ip', 'netns', 'exec', netns, 'redis-cli', '-h', address]);
  const acknowledged: string[] = [];
  const writing = (async (): Promise<void> => {
    for (;;) acknowledged.push(await session.request(`EVAL "${draw}" 0`));
  })().catch(() => undefined);
  t.ok(await waitUntil(() => acknowledged.length >= 100, { timeoutMs: answerMs, everyMs: 5 }));

  await cutPower(t, cluster, bed.images);
  await session.close();
  await writing;
  const destroyed = join(cluster.directory, primary.node);
  execFileSync('umount', ['--lazy', destroyed]);
  rmSync(destroyed, { recursive: true });

  for (const node of bed.images.keys())
    if (node !== primary.node) t.match(await cluster.launch(node), { status: 0 });
  await awaitRedis(cluster);
  const found = new Set(await stored(cluster));
  t.same(
    acknowledged.filter((id) => !found.has(id)),
    [],
    `all ${acknowledged.length} acknowledged writes are there`,
  );

  t.match(await falcon('member', 'replace', cluster.directory, '--node', primary.node), { status: 0 });
  t.match(await cluster.up('--node', primary.node), { status: 0 });
  await bed.protected();
  await bed.connect();
  await bed.expectServed(t);
};
