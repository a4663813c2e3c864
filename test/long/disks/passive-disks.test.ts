/** The disk of a passive backup hangs, or fails. Its paused QEMU notices neither. */
import { join } from 'node:path';
import t from 'tap';

import { mebibyte } from '../../../src/lib/disks.js';
import { FaultyDisk, whyNoFaultyDisk } from '../../support/faulty-disk.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withPassive } from '../../support/passive.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

t.setTimeout(300_000);

void t.test(
  "a passive backup's disk",
  { skip: whyNoNamespaces() ?? whyNoFaultyDisk() ?? false },
  async (t) => {
    const cluster = await LiveCluster.init(t, '--disk', '128M', '--backups', 'passive');
    const disk = await FaultyDisk.make(t, join(cluster.directory, 'faulty'), 128 * mebibyte);
    cluster.configure(({ nodes }) => ({ nodes: nodes.with(2, { ...nodes[2]!, disks: [disk.path] }) }));
    t.match(await cluster.up(), { status: 0 });
    if ((await withPassive(cluster, 2)).node === 'h3') await falcon('transfer-leader', cluster.directory);
    const client = await cluster.client(74);
    t.teardown(() => client.stop());
    await client.say('write', 40_000);

    await t.test('one that hangs is no protection, and does not stop a failover', async (t) => {
      const old = await withPassive(cluster, 2);
      await disk.hangDuring(async () => {
        t.ok(
          await cluster.becomes(old.node, ({ protection }) => protection?.members[2]?.standing === 'faulty'),
        );
        cluster.signalHost(old, 'SIGKILL');
        t.not((await cluster.primary(old.view)).node, 'h3');
        await expectServed(t, client);
      });
      t.match(await cluster.up('--node', old.node), { status: 0 });
    });

    await t.test('one that fails keeps its image, and gets a new QEMU after the repair', async (t) => {
      const { node } = await withPassive(cluster, 2);
      const { pid } = (await cluster.replica('h3')).guest;
      disk.fail();
      t.ok(await cluster.becomes(node, ({ protection }) => protection?.members[2]?.standing === 'faulty'));
      await expectServed(t, client);
      t.match(await cluster.replica('h3'), { guest: { pid }, disks: { content: 'whole' } });
      disk.mend();
      t.ok(await cluster.becomes('h3', ({ guest }) => guest.pid !== pid), 'its QEMU would fail every flush');
      await withPassive(cluster, 2);
      await expectNothingLost(t, client);
    });
  },
);
