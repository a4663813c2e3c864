/** `falcon disk move` and `falcon disk remove`, on two servers with a witness, and on hosts that are reached by ssh. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { whyNoVolumes } from '../../faults/volumes.js';
import { diskPlaces, loadConfig, nodeNamed } from '../../../src/api/directory/cluster.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { waitUntil } from '../../../src/lib/time.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { FakeHosts } from '../../support/fake-hosts.js';
import { cli, falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { Bed, down, fillMs, type Step, withProtection } from '../../support/steps/bed.js';

const timeout = 900_000;
const skip = whyNoNamespaces() ?? whyNoVolumes() ?? false;
const diskMiB = 128;
t.setTimeout(2 * timeout);

const ssd = temporaryDirectory(t);

function imageOf({ directory }: LiveCluster, node: string): string {
  const config = loadConfig(directory);
  return diskPlaces({ directory, config }, nodeNamed(config, node))[0]!.path;
}

function makeThirdWitness(cluster: LiveCluster): void {
  cluster.configure(({ nodes }) => ({ nodes: nodes.map((node) => ({ ...node, vm: node.name !== 'h3' })) }));
}

async function daemonsOf(cluster: LiveCluster): Promise<Record<string, number>> {
  return Object.fromEntries((await cluster.replicas()).map(({ node, pid }) => [node, pid]));
}

async function backupOf(bed: Bed): Promise<string> {
  return (await bed.protected()).node === 'h1' ? 'h2' : 'h1';
}

const refusals: Step = async (t, { cluster }) => {
  const [daemons, config] = [await daemonsOf(cluster), loadConfig(cluster.directory)];
  const move = (...args: string[]): ReturnType<typeof falcon> =>
    falcon('disk', 'move', cluster.directory, ...args);
  t.match(await move('--storage', ssd, '--check'), {
    status: 0,
    out: /nothing was changed/,
    err: /unprotected/,
  });
  t.match(await move('--path', `h1=${ssd}/one`, '--path', `h2=${ssd}/one`), { err: /would hold two disks/ });
  const small = join(ssd, 'small');
  mkdirSync(small);
  // The image then needs more than the room that every volume must keep free.
  const image = imageOf(cluster, 'h1');
  const unusedEnd = [`skip=${diskMiB - 16}`, `seek=${diskMiB - 16}`, 'bs=1M', 'conv=notrunc', 'status=none'];
  execFileSync('dd', [`if=${image}`, `of=${image}`, ...unusedEnd]);
  for (const [size, why] of [
    ['4k', /CHANGE_REFUSED: .*small is full/],
    ['10m', /CHANGE_REFUSED: .* has 10.0 MiB free, and the disks need/],
  ] as const) {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size},mode=700`, 'tmpfs', small]);
    const full = await move('--storage', small).finally(() => execFileSync('umount', [small]));
    t.match(full.err, why);
  }
  t.same([await daemonsOf(cluster), loadConfig(cluster.directory)], [daemons, config]);
};

const failedStart: Step = async (t, bed) => {
  const { cluster } = bed;
  const node = await backupOf(bed);
  const [image, daemon] = [imageOf(cluster, node), join(ssd, 'daemon.mjs')];
  writeFileSync(
    daemon,
    `import { readFileSync } from 'node:fs';
    if (readFileSync('falcon.json', 'utf8').includes('"storage"')) process.exit(1);
    await import(${JSON.stringify(join(cli, '../../daemon/main.js'))});`,
  );
  const args = [cli, 'disk', 'move', cluster.directory, '--storage', ssd];
  const { err } = await runLong(process.execPath, args, { FALCON_DAEMON: daemon });
  t.match(err, new RegExp(`${node} runs with its former disks again[^]*START_FAILED`));
  t.equal(imageOf(cluster, node), image);
  await bed.protected();
  await bed.expectServed(t);
};

const oneHost: Step = async (t, bed) => {
  const { cluster } = bed;
  const node = await backupOf(bed);
  const [before, former] = [await daemonsOf(cluster), imageOf(cluster, node)];
  const { status, out } = await falcon('disk', 'move', cluster.directory, '--storage', ssd, '--node', node);
  t.equal(status, 0);
  t.match(out, `${node} no longer needs its former disks, so you may delete them: ${former}`);
  const after = await daemonsOf(cluster);
  t.same(
    Object.keys(after).filter((name) => after[name] !== before[name]),
    [node],
    'no other replica restarts',
  );
  t.ok(imageOf(cluster, node).startsWith(ssd));
  t.ok(statSync(imageOf(cluster, node)).blocks * 512 < (diskMiB * mebibyte) / 2, 'the image stays sparse');
  t.match(await falcon('reload', cluster.directory), { status: 0, out: /all hosts have this configuration/ });
  rmSync(former);
};

const killedCommand: Step = async (t, bed) => {
  const { cluster } = bed;
  const { node } = await bed.protected();
  const former = imageOf(cluster, node);
  const args = ['disk', 'move', cluster.directory, '--storage', ssd];
  const command = spawn(process.execPath, [cli, ...args], { stdio: 'ignore' });
  const exited = once(command, 'exit');
  t.ok(await waitUntil(() => imageOf(cluster, node) !== former, { timeoutMs: fillMs, everyMs: 2 }));
  command.kill('SIGKILL');
  await exited;
  t.match(await falcon(...args), { status: 0, out: new RegExp(`${node} is in sync`) });
  rmSync(former);
  await bed.expectServed(t);
};

const blockDevice: Step = async (t, bed) => {
  const { cluster } = bed;
  const [node, file] = [await backupOf(bed), join(ssd, 'volume')];
  writeFileSync(file, '');
  truncateSync(file, diskMiB * mebibyte);
  const device = execFileSync('losetup', ['--find', '--show', file], { encoding: 'utf8' }).trim();
  // The kernel detaches it once the replica has closed it.
  t.teardown(() => void execFileSync('losetup', ['--detach', device]));
  t.match(await falcon('disk', 'move', cluster.directory, '--path', `${node}=${device}`), { status: 0 });
  t.equal(imageOf(cluster, node), device);
  const old = await bed.protected();
  t.match(await falcon('verify', cluster.directory, '--disks'), { status: 0 });
  cluster.signalHost(old, 'SIGKILL');
  t.equal((await cluster.primary(old.view)).node, node);
  await bed.expectServed(t);

  t.match(
    await falcon('disk', 'move', cluster.directory, '--no-storage'),
    { status: 0 },
    'the dead member comes first',
  );
  t.ok(imageOf(cluster, node).startsWith(cluster.directory));
  await bed.protected();
};

void t.test('a serving VM moves its disks', { skip, timeout }, async (t) => {
  const args = ['--fabric', 'tcp', '--lan', 'learn', '--backups', 'passive', '--disk', `${diskMiB}M`];
  const bed = await Bed.start(t, args, { thinkMs: 40, prepare: makeThirdWitness });
  await bed.run(t, {
    'a rehearsal and a refusal change nothing': refusals,
    'a replica that does not start returns to its former disks': failedStart,
    'one host moves': oneHost,
    'a killed command is run again': killedCommand,
    'to a block device, which takes over, and back': blockDevice,
    'nothing is lost, and no connection has broken': down,
  });
});

void t.test('on other hosts, disks move and one is removed', { skip, timeout }, async (t) => {
  const [hosts, place] = [new FakeHosts(t), temporaryDirectory(t)];
  const directory = join(place, 'c');
  const run = async (...args: string[]): Promise<string> => {
    const { status, out } = await falcon(...args);
    t.equal(status, 0, args.join(' '));
    return out;
  };
  const options = ['--accelerator', 'tcg', '--memory', '32M', '--address', '10.78.0.50/24', ...hosts.options];
  await run('import', directory, writeBootCounter(join(place, 'raw')), ...options);
  for (const size of ['2M', '3M']) await run('disk', 'add', directory, '--size', size);
  await run('up', directory);
  const cluster = LiveCluster.at(directory);
  const name = cluster.place.config.cluster;
  const onTank = (node: string, disk: string): string =>
    join(hosts.clustersOf(node), `../tank/${name}-${node}/${disk}.raw`);
  for (const node of hosts.names) mkdirSync(join(hosts.clustersOf(node), '../tank'));
  await withProtection(cluster);

  await run('disk', 'move', directory, '--storage', '/var/lib/tank');
  t.match(await run('reload', directory), /all hosts have this configuration/);
  for (const node of hosts.names) t.equal(await bootsOn(onTank(node, 'disk0'), 1), 1, `${node} has the data`);

  t.match(
    await run('disk', 'remove', directory, '--disk', 'disk1'),
    `h2: /var/lib/tank/${name}-h2/disk1.raw`,
  );
  t.match(await run('status', directory), /pending until the next boot: remove disk disk1/);
  const before = await withProtection(cluster);
  t.equal(before.hardware?.disks.length, 3);
  await run('reset', directory);
  for (const node of hosts.names)
    t.ok(await cluster.becomes(node, ({ hardware }) => hardware?.disks.length === 2, fillMs));
  const { node } = await withProtection(cluster);
  t.equal(await bootsOn(onTank(node, 'disk0'), 2), 2);
  await run('verify', directory, '--disks');
  t.match(await run('disk', 'add', directory, '--size', '1M'), /add disk disk3/);

  await run('down', directory, '--force');
  t.match(await run('destroy', directory, '--yes'), /disk1\.raw/);
  for (const one of hosts.names)
    t.same(
      [readFileSync(onTank(one, 'disk1')).length, existsSync(onTank(one, 'disk2'))],
      [2 * mebibyte, false],
    );
});
