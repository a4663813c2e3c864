/** Two servers and a witness that run the package of 0.4.0 are upgraded under a client, and then use what is new. */
import { execFileSync } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { formats } from '../../../src/lib/formats.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const timeout = 3_600_000;
const address = '10.88.0.50';
const names = ['h1', 'h2', 'h3'];
t.setTimeout(timeout);

const build = (checkout: string, script: string, ...args: string[]): string =>
  execFileSync(join(checkout, script), args, { encoding: 'utf8' }).trim();

void t.test(
  'an upgrade from the package of 0.4.0',
  { skip: whyNoMachines() ?? false, timeout },
  async (t) => {
    const released = build(repositoryRoot, 'cluster/build/released', '21290e8b');
    const deb = build(repositoryRoot, 'cluster/package/build', '--for-tests');
    const machines = await Machines.start({
      names,
      deb: build(released, 'cluster/package/build', '--for-tests'),
    });
    t.teardown(() => machines.stop());
    const falcon = (verb: string, options = ''): string =>
      machines.output('h1', `falcon ${verb} /root/shop ${options}`);
    const replicas = (): ReplicaStatus[] => JSON.parse(falcon('status', '--json')) as ReplicaStatus[];

    const hosts = '--host root@h1 --host root@h2 --witness root@h3 --bridge br0';
    falcon('init', `${hosts} --address ${address}/24 --disk 128M --accelerator tcg`);
    falcon('up');
    t.match(replicas(), Array(3).fill({ spoken: formats.protocol.oldest }));
    const client = await RemoteClient.start({
      netns: machines.operator,
      host: address,
      port: 6379,
      seed: 6,
      depth: 1,
      thinkMs: 50,
    });
    t.teardown(() => client.stop());
    await client.say('write', 60_000);
    const expectProtected = async (): Promise<void> => {
      await expectServed(t, client);
      const isProtected = (): boolean => machines.ssh('h1', 'falcon health /root/shop').status === 0;
      t.ok(await waitUntil(isProtected, { timeoutMs: 120_000, everyMs: 500 }), 'it is protected');
    };

    for (const name of names) {
      copyFileSync(deb, join(machines.root(name), 'root/falcon.deb'));
      machines.output(name, 'dpkg --force-unsafe-io --install /root/falcon.deb');
      falcon('restart', `--node ${name}`);
      await expectProtected();
    }
    t.match(falcon('restart', '--outdated'), /all replicas run what is installed/);
    t.match(replicas(), Array(3).fill({ spoken: formats.protocol.newest }));

    falcon('snapshot', 'after-upgrade');
    t.match(falcon('points list'), 'after-upgrade');
    await expectProtected();
    t.match(falcon('disk add', '--now --name data --size 16M'), /done: add disk data/);
    await expectProtected();

    const primary = replicas().find(({ role }) => role === 'primary')!;
    t.equal(primary.usage?.disks.length, 2, 'the guest has both disks');
    await machines.kill(primary.node);
    await expectServed(t, client);
    // The client never reconnects, so this is still the first boot.
    await expectNothingLost(t, client);
  },
);
