/** `vm.backups: auto`, the default, follows the service, and the VM is protected at every moment of a switch. */
import t from 'tap';

import { slowDown } from '../../../cluster/faults/gray-faults.js';
import { waitUntil } from '../../../src/lib/time.js';
import { LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { expectNothingLost } from '../../support/serving.js';

t.setTimeout(400_000);

void t.test('backups become active, and passive again', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp');
  t.match(await cluster.up(), { status: 0 });
  t.match((await withPassive(cluster, 2)).backups, { setting: 'auto', mode: 'passive' });
  const lapses: unknown[] = [];
  const becomes = (passive: number): Promise<boolean> =>
    waitUntil(
      async () => {
        const { backups, protection } = await cluster.primary();
        if (protection?.tolerated !== 1) lapses.push({ at: Date.now(), protection, backups });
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
  // Until then, failure detection adapts to the links.
  const tries = async (): Promise<boolean> => (await cluster.primary()).backups?.reason === 'trial';
  t.ok(await waitUntil(tries, { timeoutMs: 150_000, everyMs: 20 }), 'a trial begins');
  t.ok(await becomes(0), 'for responses that are equal');
  const asked = redisCli(cluster, '-r', '500', 'TIME');
  t.ok(await becomes(2), 'for responses that differ');
  await asked;
  t.same(lapses, [], 'the VM is protected throughout');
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
