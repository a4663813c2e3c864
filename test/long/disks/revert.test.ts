/** Snapshots and reverts of real guests on two servers and a witness: what is refused, what a kill leaves, and UEFI and TPM. */
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, openSync, readdirSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { fillVolume, whyNoVolumes } from '../../faults/volumes.js';
import { loadConfig } from '../../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../../src/api/directory/vm-shape.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { shell } from '../../support/hardware-shell.js';
import { cli, falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { makePoint, pointsOf, sshToHere } from '../../support/points.js';
import { mountVolumes } from '../../support/power-cut.js';
import { withProtection } from '../../support/steps/bed.js';

const timeout = 1_500_000;
const options = (): { skip: string | false; timeout: number } => ({
  skip: whyNoNamespaces() ?? whyNoVolumes() ?? false,
  timeout,
});
t.setTimeout(2 * timeout);

async function imported(t: Test, image: string, ...args: string[]): Promise<LiveCluster> {
  const common = ['--accelerator', 'tcg', '--fabric', 'tcp', '--lan', 'learn', '--format', 'raw'];
  const cluster = await LiveCluster.initBy(
    (_init, ...words) => falcon('import', ...words),
    t,
    image,
    ...common,
    ...args,
  );
  cluster.configure(({ nodes }) => ({ nodes: nodes.map((node, index) => ({ ...node, vm: index < 2 })) }));
  return cluster;
}

/** Kills the command once it has printed `line`. */
async function killAt(line: RegExp, args: readonly string[]): Promise<void> {
  const child = spawn(process.execPath, [cli, ...args]);
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => line.test(chunk.toString()) && child.kill('SIGKILL'));
  const [, signal] = (await once(child, 'close')) as unknown[];
  if (signal !== 'SIGKILL') throw new Error(`the command has not printed ${line.source}`);
}

void t.test('a guest that counts its boots', options(), async (t) => {
  const image = writeBootCounter(join(temporaryDirectory(t), 'disk.raw'));
  const away = sshToHere(t);
  const cluster = await imported(t, image, '--memory', '32M');
  const { directory } = cluster;
  mountVolumes(t, cluster, 512 * mebibyte);
  const revert = ['revert', directory, 'first', '--force', '--yes'];
  const diskOf = (node: string): string => join(directory, node, 'disks/disk0.raw');
  const boots = async (count: number): Promise<number> =>
    bootsOn(diskOf((await withProtection(cluster)).node), count);
  const reset = async (count: number): Promise<void> => {
    await falcon('reset', directory);
    await boots(count);
  };
  t.match(await cluster.up(), { status: 0 });
  t.equal(await boots(1), 1);
  t.match(await falcon(...revert), { status: 2, err: /no snapshots/ });
  t.match(await falcon('snapshot', directory, 'first'), {
    status: 0,
    out: /^first adds .* to \S+\/snapshots, which now holds/,
  });
  t.match(await falcon('snapshot', directory, 'first'), { status: 8, err: /is named first/ });
  t.match(await falcon('snapshot', directory, '2h'), { status: 2 });
  await reset(2);
  await reset(3);

  await t.test('what is refused leaves the guest running', async (t) => {
    const { guest } = await withProtection(cluster);
    t.match(await falcon(...revert.slice(0, 3)), { status: 2, err: /loses its memory[^]*--yes is missing/ });
    t.match(await falcon(...revert, '--check'), { status: 0, out: /can be reverted to first/ });
    t.match(await falcon(...revert.with(2, 'other')), { status: 2, err: /other/ });
    writeFileSync(away, '');
    t.match(await falcon(...revert, '--repository', `vault:${directory}/snapshots`), {
      err: /HOST_UNREACHABLE/,
    });
    rmSync(away);

    const copy = join(temporaryDirectory(t), 'copy');
    execFileSync('cp', ['-a', join(directory, 'snapshots'), copy]);
    const { file } = (await pointsOf(copy))[0]!;
    const damaged = openSync(file, 'r+');
    writeSync(damaged, randomBytes(readFileSync(file).length - 512), 0, undefined, 512);
    closeSync(damaged);
    t.match(await falcon(...revert, '--repository', copy), { status: 9, err: /BACKUP_INVALID/ });
    t.equal((await withProtection(cluster)).guest.pid, guest.pid);
  });

  await t.test('a full volume is found before the shutdown', async (t) => {
    const { node, guest } = await withProtection(cluster);
    const other = node === 'h1' ? 'h2' : 'h1';
    const repair = fillVolume(join(directory, other));
    t.match(await falcon(...revert), { status: 9, err: new RegExp(`(DISK|STORAGE)_FAILED: .*${other}: `) });
    repair();
    t.equal((await withProtection(cluster)).guest.pid, guest.pid);
  });

  await t.test('a revert over ssh, and its undo', async (t) => {
    const { status, out } = await falcon(...revert, '--repository', `vault:${directory}/snapshots`);
    t.equal(status, 0);
    t.equal(await boots(2), 2);
    t.match(await makePoint(directory, '--repository', join(directory, 'snapshots')), {
      kind: 'incremental',
    });
    t.match(await falcon(...revert.with(2, /before-revert-\w+/.exec(out)![0])), { status: 0 });
    t.equal(await boots(4), 4);
    t.match(await falcon('verify', directory, '--disks'), { status: 0 });
  });

  await t.test('the VM returns by itself after the command is killed', async (t) => {
    for (const [line, count] of [
      [/cut the VM's power/, 5],
      [/of the stopped VM/, 6],
      [/the disks are those of/, 2],
    ] as const) {
      const { view } = await withProtection(cluster);
      const { pid } = (await cluster.primary()).guest;
      await killAt(line, revert);
      t.not((await cluster.primary(view - 1, timeout)).guest.pid, pid);
      t.equal(await boots(count), count, `after ${line.source}`);
    }
    t.match(await falcon(...revert), { status: 0 });
    t.equal(await boots(2), 2);
  });

  await t.test('after the loss of all hosts, and with a disk that has grown', async (t) => {
    t.match(await falcon('disk', 'resize', directory, '--disk', 'disk0', '--size', '8M'), { status: 0 });
    await reset(3);
    for (const replica of await cluster.replicas()) cluster.signalHost(replica, 'SIGKILL');
    t.match(await falcon(...revert), { status: 0 });
    t.equal(await boots(2), 2);
    t.equal(readFileSync(diskOf('h1')).length, 8 * mebibyte);
    t.match(await falcon('verify', directory, '--disks'), { status: 0 });
  });

  await t.test('across an added disk and back, with a server whose replica is stopped', async (t) => {
    const names = (): string[] => qemuVmOf(loadConfig(directory)).disks.map(({ name }) => name);
    t.match(await falcon('disk', 'add', directory, '--size', '4M'), { status: 0 });
    const count = (await boots(1)) + 1;
    await reset(count);
    t.same(names(), ['disk0', 'disk1']);
    const { out } = await falcon(...revert);
    t.equal(await boots(2), 2);
    t.same(names(), ['disk0']);
    const away = (await withProtection(cluster)).node === 'h1' ? 'h2' : 'h1';
    t.match(await falcon('down', directory, '--node', away), { status: 0 });
    t.match(await falcon(...revert.with(2, /before-revert-\w+/.exec(out)![0])), { status: 0 });
    t.equal(await boots(count + 1), count + 1);
    t.same(names(), ['disk0', 'disk1']);
    t.match(await falcon('verify', directory, '--disks'), { status: 0 });
  });
  t.match(await falcon('points', 'remove', directory, 'first'), { status: 0 });
  t.match(await falcon('points', 'verify', directory), { status: 0 });
});

void t.test('a VM with one replica, and a standby of one host', options(), async (t) => {
  const folder = temporaryDirectory(t);
  const single = ['--nodes', '1', '--accelerator', 'tcg'];
  const first = await imported(t, writeBootCounter(join(folder, 'disk.raw')), '--memory', '32M', ...single);
  const repository = join(first.directory, 'snapshots');
  const boots = ({ directory }: LiveCluster, count: number): Promise<number> =>
    bootsOn(join(directory, 'h1/disks/disk0.raw'), count);
  t.match(await first.up(), { status: 0 });
  await boots(first, 1);
  t.match(await falcon('snapshot', first.directory, 'first'), { status: 0 });
  const second = await LiveCluster.initBy(
    (_init, ...words) => falcon('restore', ...words),
    t,
    repository,
    ...single,
  );
  t.match(await falcon('standby', second.directory, '--from', repository), { status: 0 });
  await falcon('reset', first.directory);
  await boots(first, 2);
  t.match(await falcon('revert', first.directory, 'first', '--force', '--yes'), { status: 0 });
  t.equal(await boots(first, 2), 2);
  t.match(await makePoint(first.directory, '--repository', repository), { kind: 'incremental' });
  t.match(await falcon('down', first.directory, '--force'), { status: 0 });
  t.match(await second.up('--promote'), { status: 0 });
  t.equal(await boots(second, 3), 3);
  t.match(await falcon('destroy', first.directory, '--yes'), { status: 0 });
  t.same(readdirSync(first.directory), ['snapshots'], 'falcon destroy keeps the snapshots, and nothing else');
});

void t.test('UEFI variables and the TPM', options(), async (t) => {
  const guest = execFileSync(join(repositoryRoot, 'test/hardware/build'), { encoding: 'utf8' }).trim();
  const firmware = ['--firmware', 'uefi', '--tpm', '--ready', 'service', '--memory', '384M'];
  const cluster = await imported(t, join(guest, 'boot.img'), ...firmware);
  cluster.configure((config) => ({ vm: { ...qemuVmOf(config), port: 23 } }));
  const tpm = 'TPM2TOOLS_TCTI=device:/dev/tpmrm0 tpm2';
  const variable = (name: string): string =>
    `/sys/firmware/efi/efivars/${name}-12345678-1234-1234-1234-123456789abc`;
  const store = (word: string): Promise<string> =>
    shell(
      t,
      cluster,
      `printf ${word} | ${tpm} nvwrite -C o -i - 1; printf '\\7\\0\\0\\0${word}' >${variable(word)}`,
    );
  const stored = (): Promise<string> =>
    shell(t, cluster, `${tpm} nvread -C o -s 3 1; tail -q -c 3 ${variable('*')}`);
  t.match(await cluster.up(), { status: 0 });
  await shell(t, cluster, `${tpm} nvdefine -Q -s 3 1`);
  await store('old');
  t.match(await falcon('snapshot', cluster.directory, 'old'), { status: 0 });
  await store('new');
  t.equal(await stored(), 'newnewold');
  t.match(await falcon('revert', cluster.directory, 'old', '--yes'), { status: 0 });
  t.equal(await stored(), 'oldold');
});
