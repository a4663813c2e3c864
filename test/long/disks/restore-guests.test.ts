/** Backups become running VMs again: a Linux guest with its data, and the images that the release 47f5b79 wrote. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli } from '../../support/passive.js';

const options = { skip: whyNoNamespaces() ?? false, timeout: 1_500_000 };
t.setTimeout(2 * options.timeout);

void t.test(
  'a restored Linux guest has the writes before its backup, and no later one',
  options,
  async (t) => {
    const file = join(temporaryDirectory(t), 'backup');
    const original = await LiveCluster.init(t, '--disk', '64M');
    t.match(await original.up(), { status: 0 });
    await redisCli(original, 'SET', 'before', 'kept');
    t.match(await falcon('backup', original.directory, '--to', file), { status: 0 });
    await redisCli(original, 'SET', 'after', 'lost');
    t.match(await original.down(), { status: 0 });

    const restored = await LiveCluster.initBy((_init, ...args) => falcon('restore', ...args), t, file);
    t.match(await restored.up(), { status: 0, out: /serves/ });
    t.equal((await redisCli(restored, 'KEYS', '*')).trim(), 'before');
    t.equal((await redisCli(restored, 'GET', 'before')).trim(), 'kept');
  },
);

void t.test('a backup of the release 47f5b79 is imported', options, async (t) => {
  const build = join(repositoryRoot, 'cluster/build/released');
  const checkout = execFileSync(build, ['47f5b79'], { encoding: 'utf8' }).trim();
  const released: typeof falcon = (...args) =>
    runLong(process.execPath, [join(checkout, 'dist/src/cli/main.js'), ...args]);
  const folder = temporaryDirectory(t);
  const [image, file] = [writeBootCounter(join(folder, 'disk.raw')), join(folder, 'backup.qcow2')];
  const guest = ['--memory', '64M', '--accelerator', 'tcg'];
  const boots = async (cluster: LiveCluster, count: number) =>
    bootsOn(join(cluster.directory, (await cluster.primary()).node, 'disks/disk0.raw'), count);

  const old = await LiveCluster.initBy((_init, ...args) => released('import', ...args), t, image, ...guest);
  t.match(await released('up', old.directory), { status: 0 });
  t.equal(await boots(old, 1), 1);
  // That release may save a backup replica that lags.
  const { node } = await old.primary();
  for (const backup of (await old.replicas()).filter((one) => one.node !== node))
    t.match(await released('sync', old.directory, '--node', backup.node), { status: 0 });
  t.match(await released('backup', old.directory, '--to', file), { status: 0 });
  t.match(await released('down', old.directory), { status: 0 });

  const imported = await LiveCluster.initBy((_init, ...args) => falcon('import', ...args), t, file, ...guest);
  t.match(await imported.up(), { status: 0 });
  t.equal(await boots(imported, 2), 2, 'it continues from what the old VM wrote');
});
