/** A cluster of the previous release is upgraded host by host, with a disk and under load, and then gets passive backups. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { formats } from '../../../src/lib/formats.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli, withPassive } from '../../support/passive.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const timeout = 1_800_000;
t.setTimeout(2 * timeout);

const revision = '21290e8b';
const { oldest: protocol, newest: current } = formats.protocol;

for (const backups of ['auto', 'active']) {
  void t.test(
    `a rolling upgrade from ${revision} with ${backups} backups loses no write and no connection`,
    { skip: whyNoNamespaces() ?? false, timeout },
    async (t) => {
      const checkout = execFileSync(join(repositoryRoot, 'cluster/build/released'), [revision], {
        encoding: 'utf8',
      }).trim();
      const released: typeof falcon = (...args) =>
        runLong(process.execPath, [join(checkout, 'dist/src/cli/main.js'), ...args]);
      const cluster = await LiveCluster.initBy(
        released,
        t,
        '--disk',
        '128M',
        '--fabric',
        'tcp',
        '--lan',
        'learn',
        ...(backups === 'active' ? ['--backups', backups] : []),
      );
      t.match(await released('up', cluster.directory), { status: 0 });
      const client = await cluster.client(81);
      t.teardown(() => client.stop());
      await client.say('write', 40_000);

      const step = async (command: string, ...args: string[]): Promise<void> => {
        const ran = await falcon(command, cluster.directory, ...args);
        t.equal(ran.status, 0, [command, ...args].join(' '), ran);
        // An active backup's reply differs, and needs a repair or a resync.
        await redisCli(cluster, '-r', '5', 'TIME');
        await expectServed(t, client);
      };
      const protocols = async (): Promise<number[]> =>
        (await cluster.replicas()).map(({ formats }) => formats.protocol.newest).sort();
      const { node: oldest } = await cluster.primary();
      const [first = '', second = ''] = cluster.place.config.nodes
        .map(({ name }) => name)
        .filter((name) => name !== oldest);
      t.same(await protocols(), [protocol, protocol, protocol]);

      await step('restart', '--node', first);
      t.same(await protocols(), [protocol, protocol, current]);
      // Each release is the source of a resync for the other.
      await step('transfer-leader', '--to', first);
      await step('sync', '--node', second);
      await step('transfer-leader', '--to', oldest);
      if (backups === 'auto') await withPassive(cluster, 2);
      await step('restart', '--node', second);
      t.not(
        (await falcon('verify', cluster.directory, '--disks')).status,
        0,
        'no scrub before all are upgraded',
      );
      await step('restart', '--node', oldest);
      t.same(await protocols(), [current, current, current]);
      t.match(await cluster.primary(), { spoken: current, backups: { setting: backups } });
      await step('verify', '--disks');

      if (backups !== 'auto') {
        cluster.configure(({ vm }) => ({ vm: { ...vm, backups: 'auto' } }));
        await step('reload', '--restart');
      }
      await redisCli(cluster, '-r', '300', 'TIME');
      const primary = await withPassive(cluster, 2);
      cluster.signalHost(primary, 'SIGKILL');
      await cluster.primary(primary.view);
      await expectServed(t, client);
      await expectNothingLost(t, client);
    },
  );
}
