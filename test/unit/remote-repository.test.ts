/** A repository on another machine: what crosses the link, who may change it, and restores from it. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { bootDirectory } from '../../src/api/directory/cluster.js';
import { mebibyte } from '../../src/lib/disks.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { quoted, splitQuoted } from '../../src/lib/shell.js';
import { Catalog } from '../../src/operations/archive/catalog.js';
import { expiredBy } from '../../src/operations/archive/prune.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';
import { sshToHere } from '../support/points.js';
import { refusal } from '../support/refusal.js';
import { day, hour, ModelVm, start } from '../support/repository/model-vm.js';
import { SmallVm } from '../support/repository/small-vm.js';

const page = 4096;
const run = 'sh -c "$SSH_ORIGINAL_COMMAND"';
const small = ['--nodes', '1', '--accelerator', 'tcg'];
t.setTimeout(300_000);

function isNewestPoint(vm: ModelVm): boolean {
  const raw = join(vm.repository, '../check.raw');
  execFileSync('qemu-img', ['convert', '-O', 'raw', vm.points.at(-1)!.file, raw]);
  return readFileSync(raw).equals(vm.disks[0]!);
}

void t.test('only the pages that differ cross the link', async (t) => {
  const folder = temporaryDirectory(t);
  const [sent, answered] = [join(folder, 'sent'), join(folder, 'answered')];
  sshToHere(t, `tee ${sent} | ${run} | tee ${answered}`);
  const vm = new ModelVm(join(folder, 'shop'), [randomBytes(8 * mebibyte)]);
  const disk = vm.disks[0]!;
  await vm.backUp(start);
  vm.ssh = 'vault';
  for (const [index, full] of [false, true].entries()) {
    for (let at = index * page; at < disk.length; at += mebibyte) randomBytes(page).copy(disk, at);
    disk.fill(0, (100 + index) * page, (101 + index) * page);
    t.match(await vm.backUp(start + (index + 1) * day, { full }), { incremental: !full });
    const bytes = statSync(sent).size + statSync(answered).size;
    t.ok(bytes < 8 * page + 0.007 * disk.length, `${bytes} bytes for 8 pages in 8 MiB`);
    t.ok(isNewestPoint(vm));
  }

  const { file } = vm.points.at(-1)!;
  const image = readFileSync(file);
  image[image.indexOf(disk.subarray(500 * page, 501 * page))]! ^= 1;
  writeFileSync(file, image);
  await vm.backUp(start + 3 * day, { full: true });
  t.ok(isNewestPoint(vm), 'unnoticed damage of the point that it is compared with does not spread');
});

void t.test('a link that breaks stores nothing and restores nothing', async (t) => {
  const folder = temporaryDirectory(t);
  const vm = new ModelVm(join(folder, 'shop'), [randomBytes(4 * mebibyte)]);
  await vm.backUp(start);
  const before = readdirSync(vm.repository);
  const cut = `dd bs=4096 iflag=count_bytes count=${mebibyte} status=none`;
  const lost = 'echo "Connection reset" >&2; exit 255';
  sshToHere(t, `${cut} | ${run} 2>/dev/null; ${lost}`);
  vm.ssh = 'vault';
  vm.disks[0] = randomBytes(4 * mebibyte);
  t.match(await refusal(vm.backUp(start + day)), /^HOST_UNREACHABLE .*Connection reset/);
  t.same(readdirSync(vm.repository), before);
  const halfLine = `echo 'falcon-repository {"opened":{"id":"a","base":null,"hasFreed":false,"takesDeltas":true}}'; printf 'falcon-repository {"ch'`;
  sshToHere(t, `${halfLine}; ${lost}`);
  t.match(await refusal(vm.backUp(start + day)), /^HOST_UNREACHABLE .*Connection reset/, 'within a line');

  const temporary = temporaryDirectory(t);
  sshToHere(t, `TMPDIR=${temporary} ${run} 2>/dev/null | ${cut}; ${lost}`);
  const directory = join(folder, 'restored');
  t.match(
    (await falcon('restore', directory, `vault:${vm.repository}`, ...small)).err,
    /HOST_UNREACHABLE.*reset/,
  );
  t.notOk(existsSync(directory));
  t.same(readdirSync(temporary), [], 'the target has cleaned up');
});

void t.test("the manual's forced command adds and reads points, and removes none", async (t) => {
  const folder = temporaryDirectory(t);
  const manual = readFileSync(join(repositoryRoot, 'docs/operating/backup-repository.md'), 'utf8');
  const forced = /^restrict,command="(.*)" ssh/m.exec(manual)![1]!.replace('/srv/falcon', folder);
  sshToHere(t, `exec ${forced}`);
  const vm = new ModelVm(join(folder, 'shop'), [randomBytes(mebibyte)]);
  const [target, good, begun] = [`vault:${vm.repository}`, Buffer.from(vm.disks[0]!), Date.now()];
  await vm.backUp(begun - 3 * day);
  vm.ssh = 'vault';
  await vm.backUp(begun - 400 * day, { name: 'good', retention: { keepDaily: 30, keepWeekly: 4 } });
  t.match(vm.warnings.at(-1), /^warning: the target keeps only 7 daily and 4 weekly points/);
  vm.disks[0]!.fill('junk');
  await vm.backUp(begun + 400 * day, { retention: { keepDaily: 0, keepWeekly: 0 } });
  const isOfNow = vm.points.map(({ at }) => at > begun - 1000 && at <= Date.now());
  t.same(isOfNow, [false, true, true], "the target's clock and retention apply");

  const before = readdirSync(vm.repository);
  for (const words of [
    ['remove', target, 'good'],
    ['prune', target, '--keep-daily', '0', '--keep-weekly', '0'],
    ['list', `vault:${vm.repository}/below`],
  ])
    t.match(
      await falcon('points', ...words),
      { status: 8, err: /this key (can only add|is for)/ },
      words.join(' '),
    );
  t.throws(
    () => execFileSync(process.env['FALCON_SSH']!, ['vault', 'ls'], { stdio: 'pipe' }),
    /HOST_RESTRICTED/,
  );
  t.same(readdirSync(vm.repository), before);

  const directory = join(temporaryDirectory(t), 'restored');
  t.match(await falcon('restore', directory, target, '--at', 'good', ...small), {
    status: 0,
    out: /is intact/,
  });
  t.ok(readFileSync(join(directory, 'h1/disks/disk0.raw')).equals(good));
  t.equal(readFileSync(join(bootDirectory(directory), 'initrd'), 'utf8'), 'initrd 1');
});

void t.test("a closed repository's own pruning counts no points either", async (t) => {
  const vm = new SmallVm(t);
  const retention = { keepDaily: 1, keepWeekly: 0 };
  const begun = Date.now() - hour / 2;
  for (let index = 0; index < 100; index++) await vm.backUp(begun + index * 1000);
  t.not(expiredBy(new Catalog(vm.repository), retention).length, 0);
  t.match(await vm.backUp(begun, { retention, isClosed: true }), { pruned: 0 });
  t.same(expiredBy(new Catalog(vm.repository), retention), []);
});

void t.test('a new cluster of the same VM continues its repository', async (t) => {
  const vm = new SmallVm(t);
  const [mac, uuid] = ['52:54:00:00:00:01', 'c0ffee00-0000-4000-8000-000000000001'];
  const [original, restored] = [vm.cluster, 'shop-ffffffff'];
  const retention = { keepDaily: 3, keepWeekly: 0 };
  const backUp = (cluster: string, days: number, more = {}): Promise<unknown> => {
    vm.cluster = cluster;
    vm.write(0, days);
    return vm.backUp(start + days * day, { retention, ...more });
  };
  const owners = (): unknown[] => vm.points.map(({ manifest }) => manifest?.cluster);
  vm.machine = { mac, hardware: { uuid } };
  for (const days of [0, 1]) await backUp(original, days);
  t.match(await refusal(backUp(restored, 2)), /^BACKUP_REFUSED .*another VM.*--continue/);
  for (const continues of [
    { mac, uuid: uuid.replace('1', '2') },
    { mac: mac.replace('1', '2'), uuid: null },
  ])
    t.match(await refusal(backUp(restored, 2, { continues })), /^BACKUP_REFUSED .*another UUID or MAC/);
  await backUp(restored, 2, { continues: { mac, uuid } });
  await backUp(restored, 3);
  t.same(owners(), [original, restored, restored], "the former owner's points are listed, and expire");
  t.match(await refusal(backUp(original, 4)), /^BACKUP_REFUSED .*has replaced/);
  await backUp(original, 4, { continues: { mac, uuid } });
  rmSync(join(vm.repository, 'repository.json'));
  t.same(owners(), [restored, restored, original], 'also by the manifests alone');
  vm.check();
});

void t.test('a forced command reads the words that the client has quoted, and no other syntax', async (t) => {
  const words = ['falcon', '', "it's", 'a b', '$HOME', '/srv/a:b', '\n'];
  t.same(splitQuoted(words.map(quoted).join(' ')), words);
  for (const line of ['a; b', 'a $b', "a 'b", 'a  b', 'a\nb']) t.equal(splitQuoted(line), null, line);
});
