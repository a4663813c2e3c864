/** What an incremental backup costs, and how it works on hosts of their own and on a single one. */
import { randomBytes } from 'node:crypto';
import { appendFileSync, mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { binaryOf } from '../../../src/adapters/qemu/guest-files.js';
import { loadConfig } from '../../../src/api/directory/cluster.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';
import { makePoint, pointsOf, shows } from '../../support/points.js';
import { withProtection } from '../../support/steps/bed.js';

const options = { skip: whyNoNamespaces() ?? false, timeout: 900_000 };
t.setTimeout(3 * options.timeout);

void t.test('4 GiB of data, of which 50 MiB change', options, async (t) => {
  const repository = join(temporaryDirectory(t), 'shop');
  const fill = (directory: string): void => {
    mkdirSync(join(directory, 'h1/disks'), { mode: 0o700 });
    const block = randomBytes(16 * mebibyte);
    for (let written = 0; written < 4096; written += 16)
      appendFileSync(join(directory, 'h1/disks/disk1.raw'), block);
  };
  const site = await Site.start(t, { kind: 'auto', disksGiB: [1, 4], beforeStart: fill });
  const { cluster } = site;
  await withProtection(cluster);
  const full = await makePoint(cluster.directory, '--repository', repository);
  await site.guest(
    'for at in 7 900 1800 2700 4000; do yes $at | head -c 10m | dd of=/dev/vdb bs=1M seek=$at conv=fsync 2>/dev/null; done',
  );
  const crashed = await withProtection(cluster);
  await site.failOver();
  const { node } = await withProtection(cluster);
  // A host that has crashed counts its write intents as written. The second half of this test reads from one.
  const third = cluster.place.config.nodes.find(({ name }) => name !== node && name !== crashed.node)!;
  const next = await makePoint(cluster.directory, '--repository', repository, '--node', third.name);
  t.ok(full.readMiB >= 4096, full.line);
  t.ok(next.readMiB >= 50 && next.readMiB < 60, next.line);
  t.ok(
    statSync(`${next.file}.1`).size < 52 * mebibyte,
    `the overlay has ${statSync(`${next.file}.1`).size} bytes`,
  );
  t.ok(shows(`${next.file}.1`, join(cluster.directory, node, 'disks/disk1.raw')));

  await site.guest('yes crash | head -c 10m | dd of=/dev/vdb bs=1M seek=3333 conv=fsync 2>/dev/null');
  const replicas = await Promise.all(cluster.place.config.nodes.map(({ name }) => cluster.replica(name)));
  for (const replica of replicas) cluster.signalHost(replica, 'SIGSTOP');
  for (const replica of replicas) cluster.signalHost(replica, 'SIGKILL');
  for (const replica of replicas) await cluster.kill(replica);
  t.match(await cluster.up(), { status: 0 });
  const booted = await withProtection(cluster);
  const after = await makePoint(cluster.directory, '--repository', repository);
  t.ok(after.kind === 'incremental' && after.readMiB < 400, `after a crash of all hosts: ${after.line}`);
  t.ok(shows(`${after.file}.1`, join(cluster.directory, booted.node, 'disks/disk1.raw')));
});

void t.test('from hosts of their own, and restored by time', options, async (t) => {
  const base = temporaryDirectory(t);
  process.env['FALCON_REGISTRY'] = join(base, 'registry');
  const hosts = new FakeHosts(t);
  const [vm, repository] = [join(base, 'vm'), join(base, 'repository')];
  const machine = ['--accelerator', 'tcg', '--qemu', binaryOf({ qemu: null }, false)];
  const guest = [writeBootCounter(join(base, 'a.raw')), '--memory', '32M', '--address', '10.78.0.50/24'];
  t.match(await falcon('import', vm, ...hosts.options, ...machine, '--unchecked', ...guest), { status: 0 });
  const image = join(hosts.clustersOf('h1'), loadConfig(vm).cluster, 'h1/disks/disk0.raw');
  t.match(await makePoint(vm, '--repository', repository), { kind: 'full' }, 'before it has ever run');
  t.match(await falcon('up', vm), { status: 0 });
  t.equal(await bootsOn(image, 1), 1);
  await makePoint(vm, '--repository', repository);
  t.match(await falcon('reset', vm), { status: 0 });
  t.equal(await bootsOn(image, 2), 2);
  t.match(await falcon('down', vm, '--force'), { status: 0 });
  hosts.setReachable('h1', false);
  t.match(await falcon('backup', vm, '--repository', repository), {
    status: 8,
    err: /h1 had its newest disks/,
  });
  hosts.setReachable('h1', true);
  const cold = await makePoint(vm, '--repository', repository);
  t.ok(cold.kind === 'incremental' && shows(cold.file, image), cold.line);

  const { at } = (await pointsOf(repository))[1]!;
  const restore = (_init: string, ...args: string[]) => falcon('restore', ...args, '--at', at, ...machine);
  const restored = await LiveCluster.initBy(restore, t, repository);
  t.equal(await bootsOn(join(restored.directory, 'h1/disks/disk0.raw'), 1), 1, 'the point of that time');
});

void t.test('a VM on one host', options, async (t) => {
  const folder = temporaryDirectory(t);
  const guest = [
    writeBootCounter(join(folder, 'a.raw')),
    '--memory',
    '32M',
    '--accelerator',
    'tcg',
    '--nodes',
    '1',
  ];
  const cluster = await LiveCluster.initBy((_init, ...args) => falcon('import', ...args), t, ...guest);
  const [image, repository] = [join(cluster.directory, 'h1/disks/disk0.raw'), join(folder, 'repository')];
  t.match(await cluster.up(), { status: 0 });
  await bootsOn(image, 1);
  await makePoint(cluster.directory, '--repository', repository);
  t.match(await falcon('reset', cluster.directory), { status: 0 });
  await bootsOn(image, 2);
  const next = await makePoint(cluster.directory, '--repository', repository);
  t.ok(next.kind === 'incremental' && shows(next.file, image), next.line);
});
