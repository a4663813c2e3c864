/** VMs of a server's size start, sync and fail over without a stray election. Their memory and disks are sparse files. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { shmDirectory } from '../../../src/api/directory/cluster.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';
import { answerMs, withProtection } from '../../support/steps/bed.js';

// tap deletes `timeout` from the options when a test ends, so each test gets its own.
const options = () => ({ skip: whyNoNamespaces() ?? false, timeout: 400_000 });
t.setTimeout(900_000);

/** The hosts claim room for any guest, and take none of it. */
function overcommit(t: Test, cluster: LiveCluster): void {
  const programs = temporaryDirectory(t);
  writeFileSync(join(programs, 'fallocate'), '#!/bin/sh\n', { mode: 0o755 });
  const path = process.env['PATH'];
  process.env['PATH'] = `${programs}:${path}`;
  const shm = shmDirectory(cluster.place.config.cluster);
  mkdirSync(shm, { mode: 0o700 });
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=8T,mode=700', 'falcon-test', shm]);
  t.teardown(() => {
    cluster.clear();
    process.env['PATH'] = path;
    execFileSync('umount', ['--lazy', shm]);
    rmSync(shm, { recursive: true });
  });
}

async function startAndFailOver(t: Test, cluster: LiveCluster): Promise<void> {
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(1);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  const first = await withProtection(cluster);
  // Two candidates at the start raise the view without a second primary.
  const { out } = await falcon('events', cluster.directory, '--json');
  t.equal(out.match(/"decision":"election"/g)?.length, 1, 'one election before the failover');

  cluster.signalHost(first, 'SIGKILL');
  const second = await cluster.primary(first.view);
  await expectServed(t, client);
  t.match(await cluster.up('--node', first.node), { status: 0 });
  t.equal((await withProtection(cluster)).view, second.view, 'and none after it');
  await expectNothingLost(t, client);
}

for (const gibibytes of [512, 1024]) {
  void t.test(`${gibibytes} GiB of memory`, options(), async (t) => {
    const cluster = await LiveCluster.init(t, '--fabric', 'tcp', '--memory', `${gibibytes}G`);
    // Linux would fill a table for all its pages, 16 MiB for each GiB.
    cluster.configure(({ vm }) => ({ vm: { ...vm, append: `${'append' in vm ? vm.append : ''} mem=256M` } }));
    overcommit(t, cluster);
    await startAndFailOver(t, cluster);
  });
}

void t.test('a disk of 8 TiB', options(), async (t) => {
  const cluster = await LiveCluster.init(t, '--fabric', 'tcp', '--disk', '64M');
  const large = { name: 'disk1', sizeMiB: 8 * 2 ** 20 };
  cluster.configure(({ vm }) => ({ vm: { ...vm, disks: [...('disks' in vm ? vm.disks : []), large] } }));
  await startAndFailOver(t, cluster);
});
