/** A VM on hosts of its own is backed up to the operator's machine, restored, changed and destroyed. */
import { existsSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { binaryOf } from '../../../src/adapters/qemu/guest-files.js';
import { loadConfig } from '../../../src/api/directory/cluster.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { falcon } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const address = '10.78.0.50';
t.setTimeout(600_000);

t.test('the life of a VM on three hosts', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const base = temporaryDirectory(t);
  process.env['FALCON_REGISTRY'] = join(base, 'registry');
  const hosts = new FakeHosts(t);
  const succeeds = async (...args: string[]): Promise<string> => {
    const { status, out, err } = await falcon(...args);
    if (status !== 0) throw new Error(`falcon ${args.join(' ')}: ${status}: ${out}${err}`);
    return out + err;
  };
  const boots = (directory: string, count: number): Promise<number> =>
    bootsOn(join(hosts.clustersOf('h1'), loadConfig(directory).cluster, 'h1/disks/disk0.raw'), count);
  const binary = binaryOf({ qemu: null }, false);
  const common = [...hosts.options, '--accelerator', 'tcg', '--qemu', binary, '--unchecked'];
  const images = ['a.raw', 'b.raw'].map((name) => writeBootCounter(join(base, name)));
  const guest = [...images, '--memory', '32M', '--address', `${address}/24`];
  const [first, second, file] = ['first', 'second', 'backup'].map((name) => join(base, name)) as [
    string,
    string,
    string,
  ];

  await succeeds('import', first, ...common, ...guest);
  await succeeds('up', 'first');
  t.equal(await boots(first, 1), 1);
  await succeeds('backup', 'first', '--to', file, '--download');
  const files = readdirSync(base).filter((name) => name.startsWith('backup'));
  t.same(files, ['backup', 'backup.1', 'backup.manifest.json']);
  t.same(new Set(files.map((name) => statSync(join(base, name)).mode & 0o777)), new Set([0o600]));
  t.match(await falcon('backup', 'first', '--to', file, '--download'), { status: 8, err: /exists/ });

  t.match(await succeeds('restore', second, file, ...common), /is the same VM, and is running/);
  t.match(await falcon('up', 'second'), { status: 8, err: /TWIN_RUNNING/ });
  t.match(await succeeds('list'), /first +\S+ +serving .*\nsecond +\S+ +down /);

  const original = loadConfig(first);
  const { cluster } = original;
  const partOf = (host: string): string => join(hosts.clustersOf(host), cluster);
  t.match(await falcon('destroy', 'first'), { status: 2, err: /--yes is missing/ });
  hosts.setReachable('h3', false);
  t.match(await falcon('destroy', 'first', '--yes'), { status: 4, err: /nothing was removed.*--without h3/ });
  hosts.setReachable('h3', true);
  t.match(await falcon('status', 'first'), { status: 0 });
  // As a run leaves it that was interrupted while it emptied h2.
  await succeeds('down', 'first', '--force');
  rmSync(partOf('h1'), { recursive: true });
  rmSync(join(partOf('h2'), 'secret'));
  writeFileSync(join(partOf('h3'), 'mine'), 'data');
  t.match(await succeeds('destroy', 'first', '--yes'), /kept on h3: .*mine\n.* is destroyed/);
  t.same([first, partOf('h2')].filter(existsSync), []);
  t.same(readdirSync(partOf('h3')), ['mine']);

  await succeeds('up', 'second');
  t.equal(await boots(second, 2), 2, 'the restored VM has what its original wrote');
  t.same(loadConfig(second).vm, { ...original.vm, tap: loadConfig(second).vm.tap });

  t.match(await falcon('nic', 'add', 'second', '--bridge', 'br7'), { status: 8, err: /no bridge br7/ });
  await succeeds('nic', 'add', 'second', '--bridge', 'br1');
  await succeeds('disk', 'add', 'second', '--size', '2M');
  await succeeds('down', 'second', '--force');
  await succeeds('up', 'second');
  t.match(await succeeds('status', 'second'), /a disk of 4.0 MiB, a disk of 2.0 MiB/);
  t.match(loadConfig(second), { vm: { disks: { length: 3 } }, nodes: [{ bridges: ['br0', 'br1'] }] });
  t.match(await succeeds('reload', 'second'), /all hosts have this configuration/);
  t.equal(await boots(second, 3), 3);
  t.equal(hosts.taps('h2').length, 2);

  t.match(await succeeds('destroy', 'second', '--yes'), /The VM is running/);
  t.same(
    [readdirSync(hosts.clustersOf('h1')), hosts.taps('h1'), readdirSync(join(base, 'registry'))],
    [[], [], []],
  );
});
