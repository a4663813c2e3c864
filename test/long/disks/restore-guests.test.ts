/** Backups become running VMs again: a Linux guest with its data, and the images of earlier releases. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from 'tap';

import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli } from '../../support/passive.js';
import { pointsOf, shows, sshToHere } from '../../support/points.js';

const options = { skip: whyNoNamespaces() ?? false, timeout: 1_500_000 };
t.setTimeout(4 * options.timeout);

function releasedProgram(revision: string): string {
  const build = join(repositoryRoot, 'cluster/build/released');
  return join(execFileSync(build, [revision], { encoding: 'utf8' }).trim(), 'dist/src/cli/main.js');
}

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
  const program = releasedProgram('47f5b79');
  const released: typeof falcon = (...args) => runLong(process.execPath, [program, ...args]);
  const folder = temporaryDirectory(t);
  const [image, file] = [writeBootCounter(join(folder, 'disk.raw')), join(folder, 'backup.qcow2')];
  const guest = ['--memory', '64M', '--accelerator', 'tcg'];
  const boots = (cluster: LiveCluster, node: string, count: number) =>
    bootsOn(join(cluster.directory, node, 'disks/disk0.raw'), count);

  const old = await LiveCluster.initBy((_init, ...args) => released('import', ...args), t, image, ...guest);
  t.match(await released('up', old.directory), { status: 0 });
  // Only its own program reads the status of that release.
  const { out } = await released('status', old.directory, '--json');
  const replicas = JSON.parse(out) as { node: string; role: string }[];
  t.equal(await boots(old, replicas.find(({ role }) => role === 'primary')!.node, 1), 1);
  // That release may save a backup replica that lags.
  for (const backup of replicas.filter(({ role }) => role !== 'primary'))
    t.match(await released('sync', old.directory, '--node', backup.node), { status: 0 });
  t.match(await released('backup', old.directory, '--to', file), { status: 0 });
  t.match(await released('down', old.directory), { status: 0 });

  const imported = await LiveCluster.initBy((_init, ...args) => falcon('import', ...args), t, file, ...guest);
  t.match(await imported.up(), { status: 0 });
  const { node } = await imported.primary();
  t.equal(await boots(imported, node, 2), 2, 'it continues from what the old VM wrote');
});

void t.test(
  'from a closed repository: a clone beside its original, and a VM that continues it',
  options,
  async (t) => {
    const folder = temporaryDirectory(t);
    const target = `vault:${folder}/shop`;
    sshToHere(t, `exec falcon points restricted ${folder}`);
    const restore = (...more: string[]): Promise<LiveCluster> =>
      LiveCluster.initBy((_init, ...args) => falcon('restore', ...args), t, target, ...more);
    const keysOf = async (cluster: LiveCluster): Promise<string[]> =>
      (await redisCli(cluster, 'KEYS', '*')).trim().split('\n').sort();
    const original = await LiveCluster.init(t, '--disk', '64M', '--name', 'shop');
    t.match(await original.up(), { status: 0 });
    await redisCli(original, 'SET', 'first', '1');
    t.match(await falcon('backup', original.directory, '--repository', target, '--name', 'first'), {
      status: 0,
    });
    await redisCli(original, 'SET', 'second', '2');
    t.match(await falcon('backup', original.directory, '--repository', target), { out: /incremental/ });

    const clone = await restore('--at', 'first', '--clone', '--nodes', '1');
    const started = await clone.up();
    t.match(started, { status: 0 });
    t.notMatch(started.err, /same VM/);
    t.not(qemuVmOf(clone.place.config).mac, qemuVmOf(original.place.config).mac);
    t.same([await keysOf(clone), await keysOf(original)], [['first'], ['first', 'second']]);
    t.match(await falcon('schedule', clone.directory, '--to', target, '--continue'), {
      status: 8,
      err: /another UUID/,
    });
    for (const cluster of [clone, original]) t.match(await cluster.down(), { status: 0 });

    const restored = await restore();
    t.match(await restored.up(), { status: 0 });
    t.same(await keysOf(restored), ['first', 'second']);
    t.match(await falcon('schedule', restored.directory, '--to', target), { status: 8, err: /--continue/ });
    t.match(await falcon('schedule', restored.directory, '--to', target, '--continue'), { status: 0 });
    const isStored = async (): Promise<boolean> => (await restored.primary()).schedule?.last?.ok === true;
    t.ok(await waitUntil(isStored, { timeoutMs: 180_000, everyMs: 500 }));
    t.same(
      (await pointsOf(restored.directory)).map(({ label, problem }) => [label, problem]),
      [
        ['first', null],
        [null, null],
        [null, null],
      ],
    );
  },
);

void t.test('a sender or a target may run the previous release', options, async (t) => {
  const [folder, program] = [temporaryDirectory(t), releasedProgram('21290e8b')];
  const released: typeof falcon = (...args) => runLong(process.execPath, [program, ...args]);
  const guest = [writeBootCounter(join(folder, 'disk.raw')), '--memory', '64M', '--accelerator', 'tcg'];
  const { directory } = await LiveCluster.initBy(
    (_init, ...args) => released('import', ...args),
    t,
    ...guest,
  );
  const repository = join(folder, 'shop');
  const backup = ['backup', directory, '--repository', `vault:${repository}`];
  sshToHere(t, `exec falcon points restricted ${repository}`);
  t.match(await released(...backup), { status: 0 });
  sshToHere(t, `exec sh -c "${process.execPath} ${program} \${SSH_ORIGINAL_COMMAND#falcon }"`);
  t.match(await falcon(...backup), { status: 0 });
  const image = join(directory, 'h1/disks/disk0.raw');
  t.same(
    (await pointsOf(`vault:${repository}`)).map(({ file }) => shows(file, image)),
    [true, true],
  );
});
