/** Incremental and scheduled backups of a Linux guest, through all that changes its primary or its QEMU. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { machineIdentity } from '../../src/api/archive/repository-state.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { mebibyte } from '../../src/lib/disks.js';
import { waitUntil } from '../../src/lib/time.js';
import { changeOwner } from '../../src/operations/archive/repository-directory.js';
import { portAnswers } from '../../src/operations/lifecycle/reach.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';
import { Site } from '../support/network-suite/site.js';
import { whyNoNamespaces } from '../support/network.js';
import { makePoint, pointsOf, shows, sshToHere } from '../support/points.js';
import { allRounds } from '../support/rounds.js';
import { withProtection } from '../support/steps/bed.js';

const timeout = 900_000;
const dataMiB = 16;
t.setTimeout(timeout);

/**
 * The data is older than the VM's first start. Had the guest written it seconds before the first point, an increment
 * after a failover could read it again (docs/operating/backup-restore.md).
 */
function fillSecondDisk(directory: string): void {
  const disks = join(directory, 'h1/disks');
  mkdirSync(disks, { mode: 0o700 });
  writeFileSync(join(disks, 'disk1.raw'), randomBytes(dataMiB * mebibyte));
  truncateSync(join(disks, 'disk1.raw'), 1024 * mebibyte);
}

void t.test('backups of a VM', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const folder = temporaryDirectory(t);
  const away = sshToHere(t);
  const site = await Site.start(t, { kind: 'auto', disksGiB: [1, 1], beforeStart: fillSecondDisk });
  const { cluster } = site;
  const { directory } = cluster;
  const repository = join(folder, 'shop');
  const soon = (holds: () => Promise<boolean>): Promise<boolean> =>
    waitUntil(holds, { timeoutMs: 180_000, everyMs: 500 });
  const write = (at: number, count: number): Promise<string> =>
    site.guest(
      `yes ${Math.random()} | head -c ${count}m | dd of=/dev/vdb bs=1M seek=${at} conv=fsync 2>/dev/null`,
    );
  const guestSum = async (): Promise<string> =>
    (await site.guest(`head -c ${dataMiB}m /dev/vdb | md5sum`)).slice(0, 32);
  const pointSum = (file: string): string => {
    const raw = join(folder, 'raw');
    execFileSync('qemu-img', [
      'dd',
      '-f',
      'qcow2',
      '-O',
      'raw',
      `if=${file}.1`,
      `of=${raw}`,
      `bs=${mebibyte}`,
      `count=${dataMiB}`,
    ]);
    return createHash('md5').update(readFileSync(raw)).digest('hex');
  };
  const expectIncrement = async (what: string, { node = '', limitMiB = dataMiB / 2 } = {}): Promise<void> => {
    await withProtection(cluster);
    const options = node === '' ? [] : ['--node', node];
    const { file, kind, readMiB, line } = await makePoint(directory, '--repository', repository, ...options);
    t.ok(kind === 'incremental' && readMiB < limitMiB, `${what}: ${line}`);
    t.equal(pointSum(file), await guestSum(), 'and holds what the guest has');
  };
  const answers = (): Promise<boolean> =>
    soon(() =>
      site.guest('busybox --install -s /bin').then(
        () => true,
        () => false,
      ),
    );

  await withProtection(cluster);
  const first = await makePoint(directory, '--repository', repository);
  t.ok(first.kind === 'full' && first.readMiB >= dataMiB, first.line);
  const firstSum = await guestSum();

  await write(3, 2);
  await site.guest(`dd if=/dev/zero of=/dev/vdb bs=1M seek=9 count=1 conv=fsync 2>/dev/null`);
  await expectIncrement('from the primary', { node: (await cluster.primary()).node });
  t.match(await falcon('snapshot', directory, 'early', '--repository', repository), { status: 0 });
  const earlySum = await guestSum();
  await write(4, 2);
  // The restart and the schedule below have a boot and a failover too.
  if (allRounds) {
    const crashed = await withProtection(cluster);
    await site.failOver();
    await write(10, 1);
    // The host that crashed also reads the regions of its write intents, which include those of the boot.
    await expectIncrement('after a failover', { node: (await cluster.primary(crashed.view)).node });
    await write(11, 1);
    t.match(await falcon('reset', directory), { status: 0 });
    await answers();
    await expectIncrement('after a reboot');
  }

  await write(12, 1);
  const { node } = await withProtection(cluster);
  t.match(await cluster.down(), { status: 0 });
  const cold = await makePoint(directory, '--repository', repository);
  t.match(cold, { kind: 'incremental', line: /of the stopped VM/ });
  for (const [index, suffix] of ['', '.1'].entries())
    t.ok(
      shows(`${cold.file}${suffix}`, join(directory, node, `disks/disk${index}.raw`)),
      `disk ${index} is as on ${node}`,
    );
  const revert = await falcon('revert', directory, 'early', '--repository', repository, '--yes');
  t.match(revert, { status: 0, out: /to undo this: falcon revert \S+ before-revert-/ });
  await answers();
  t.equal(await guestSum(), earlySum, 'a revert starts the VM with the disks of the snapshot');
  await write(13, 1);
  // An increment reads what the revert has undone, and the rounds above have written 2 MiB more.
  const limitMiB = dataMiB / 2 + (allRounds ? 2 : 0);
  await expectIncrement('after a revert, which restarts all replicas', { limitMiB });
  t.equal(pointSum(first.file), firstSum, 'the first point is as it was');

  // long/disks/second-site promotes a standby, and fails back.
  if (allRounds)
    await t.test('a standby follows the repository', async (t) => {
      const second = join(folder, 'second');
      t.match(await falcon('restore', second, repository, '--at', 'early'), { status: 0 });
      t.match(await falcon('standby', second, '--from', `vault:${repository}`), { status: 0 });
      const { file } = (await pointsOf(repository)).at(-1)!;
      for (const node of ['h1', 'h3']) t.ok(shows(`${file}.1`, join(second, node, 'disks/disk1.raw')), node);
      t.match(await falcon('health', second), { out: /is a standby of vault:\S+, with a lag of/ });
      t.match(await falcon('up', second), { status: 8, err: /STANDBY_REFUSED/ });
      t.match(await falcon('up', second, '--promote'), { status: 8, err: /TWIN_RUNNING/ });
    });

  if (allRounds)
    await t.test('on a schedule, to another machine', async (t) => {
      const target = `vault:${repository}`;
      const count = async (): Promise<number> => (await pointsOf(repository)).length;
      const before = await count();
      t.match(await falcon('backup', directory), { status: 2, err: /no schedule/ });
      t.match(await falcon('schedule', directory, '--to', 'vault:/no/such/place'), {
        status: 8,
        err: /h1 cannot write.*no directory/,
      });
      t.match(await falcon('schedule', directory, '--to', target, '--every', '2h'), {
        status: 0,
        out: /every 2 h/,
      });
      t.ok(
        await soon(async () => (await cluster.primary()).schedule?.last?.ok === true),
        'the first runs at once',
      );

      const old = await withProtection(cluster);
      cluster.signalHost(old, 'SIGKILL');
      const next = await cluster.primary(old.view);
      await write(14, 1);
      // long/hosts/schedule waits for the interval instead.
      t.match(await falcon('backup', directory), { status: 0 });
      const ranThere = async (): Promise<boolean> =>
        (await cluster.primary()).schedule?.last?.detail.endsWith(next.node) === true;
      t.ok(await soon(ranThere), 'the next primary has the schedule');
      const points = await pointsOf(directory);
      t.match(points.slice(before), [{ kind: 'incremental' }, { kind: 'incremental' }]);
      t.equal(pointSum(points.at(-1)!.file), await guestSum());

      t.match(await falcon('schedule', directory, '--every', '1h'), {
        status: 0,
        out: /every 1 h to vault:/,
      });
      t.match(await cluster.up('--node', old.node), { status: 0 });
      await withProtection(cluster);
      writeFileSync(away, '');
      t.match(await falcon('backup', directory), { status: 1, err: /No route to host/ });
      t.match(await falcon('health', directory), {
        status: 1,
        out: /^PROTECTED: .*backup has failed.*No route to host/,
      });
      rmSync(away);
      t.match(await falcon('sync', directory, '--node', old.node, '--whole'), { status: 0 });
      t.match(await makePoint(directory), { kind: 'full' }, 'a repair of the disks ends the chain');
      await withProtection(cluster);
      t.match(await falcon('health', directory), { status: 0 });
      t.match(await falcon('points', 'verify', directory), { status: 0 });
    });

  await t.test('a site that another has replaced is cut off, and keeps its guest', async (t) => {
    const { config } = cluster.place;
    const sshAnswers = (): Promise<boolean> =>
      portAnswers({ ...config, vm: { ...qemuVmOf(config), port: 22 } });
    if (!allRounds) {
      t.match(await falcon('schedule', directory, '--to', `vault:${repository}`, '--every', '1h'), {
        status: 0,
      });
      t.ok(await soon(async () => (await cluster.primary()).schedule?.last?.ok === true), 'it has run');
    }
    const { pid } = (await cluster.primary()).guest;
    t.ok(await sshAnswers());
    changeOwner(repository, { cluster: 'successor', id: null }, machineIdentity(qemuVmOf(config)));
    // It makes the primary read the repository now.
    t.match(await falcon('schedule', directory, '--every', '2h'), { status: 0 });
    t.ok(
      await soon(async () =>
        /successor has replaced.*falcon standby/.test((await falcon('health', directory)).out),
      ),
    );
    t.notOk(await sshAnswers());
    t.match(await falcon('up', directory), { status: 8, err: /TWIN_RUNNING/ });
    t.match(await falcon('schedule', directory, '--to', `vault:${repository}`, '--continue'), { status: 0 });
    t.ok(await soon(() => sshAnswers()));
    t.equal((await cluster.primary()).guest.pid, pid);
    t.match(await falcon('schedule', directory, '--off'), { status: 0, out: /no backups are scheduled/ });
  });
});
