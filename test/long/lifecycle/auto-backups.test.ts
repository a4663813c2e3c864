/** `vm.backups: auto`, the default, follows the service, and the VM is protected at every moment of a switch. */
import t from 'tap';

import { slowDown } from '../../faults/gray-faults.js';
import { waitUntil } from '../../../src/lib/time.js';
import { LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { expectNothingLost } from '../../support/serving.js';

t.setTimeout(400_000);

const isInSync = ({ standing }: { standing: string }): boolean => standing === 'in-sync';

void t.test('backups become active, and passive again', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp');
  t.match(await cluster.up(), { status: 0 });
  const first = await withPassive(cluster, 2);
  t.match(first.backups, { setting: 'auto', mode: 'passive' });
  const lapses: unknown[] = [];
  const becomes = (passive: number): Promise<boolean> =>
    waitUntil(
      async () => {
        const { backups, protection, lease } = await cluster.primary();
        // A full link queues 62 ms of traffic, so the default lease can expire before it has adapted.
        const isProtected = lease.held ? protection?.tolerated === 1 : protection?.members.every(isInSync);
        if (!isProtected) lapses.push({ at: Date.now(), protection, backups, lease });
        return backups?.passive.length === passive && backups.reason === 'cheaper';
      },
      { timeoutMs: 150_000, everyMs: 20 },
    );

  // On fast links the machine's spare cores would decide which kind is cheaper.
  const { cluster: name, nodes } = cluster.place.config;
  for (const node of nodes)
    slowDown({ clusterId: name.slice(-8), node: node.name, network: 'rep0' }, '20mbit');
  const client = await cluster.client(72, 1);
  t.teardown(() => client.stop());
  await client.say('write', 40_000);
  const tries = async (): Promise<boolean> => (await cluster.primary()).backups?.reason === 'trial';
  t.ok(await waitUntil(tries, { timeoutMs: 150_000, everyMs: 20 }), 'a trial begins');
  t.ok(await becomes(0), 'for responses that are equal');
  const asked = redisCli(cluster, '-r', '500', 'TIME');
  t.ok(await becomes(2), 'for responses that differ');
  await asked;
  t.same(lapses, [], 'the VM is protected throughout');
  t.equal((await cluster.primary()).view, first.view, 'there was no election');
  await expectNothingLost(t, client);
});

void t.test('synchronised output uses the stream', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(t, '--release', 'synchronised', '--nodes', '5');
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(73);
  t.teardown(() => client.stop());
  await client.say('write', 40_000);
  const old = await withPassive(cluster, 4);
  for (const replica of [await cluster.replica(old.backups!.passive[0]!), old])
    cluster.signalHost(replica, 'SIGKILL');
  await cluster.primary(old.view);
  await withPassive(cluster, 2);
  await expectNothingLost(t, client);
});
