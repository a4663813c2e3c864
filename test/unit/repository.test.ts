/** Repositories of backup points, with the real images. qemu-img is the judge of what they hold. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import {
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { qcow2Writer } from '../../src/adapters/archive/image-writer.js';
import { Qcow2Builder } from '../../src/adapters/archive/qcow2-builder.js';
import { formatManifest } from '../../src/api/archive/manifest.js';
import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import { squashedOwner, whyNotPrivate } from '../../src/lib/private.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { Catalog } from '../../src/operations/archive/catalog.js';
import { removePoints, verifyPoints } from '../../src/operations/archive/point-commands.js';
import { describePoints } from '../../src/operations/archive/point-list.js';
import { nameAt } from '../../src/operations/archive/points.js';
import { openTarget } from '../../src/operations/archive/repository-link.js';
import type { RepositoryOrder } from '../../src/operations/archive/repository.js';
import type { Doubt } from '../../src/operations/archive/salvage.js';
import { Verifier } from '../../src/operations/archive/verifier.js';
import { Work } from '../../src/operations/archive/work.js';
import { type RestoreParams, restoreVm, verifyArchive } from '../../src/operations/create/restore.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';
import { sshToHere } from '../support/points.js';
import { refusal } from '../support/refusal.js';
import { roomUsed, withFaults } from '../support/repository/faulty-files.js';
import { day, hour, ModelVm, order, quiet, start } from '../support/repository/model-vm.js';
import { SmallVm } from '../support/repository/small-vm.js';

const cluster = 64 * 1024;
t.setTimeout(300_000);

const compressible = (bytes: number): Buffer => Buffer.from(randomBytes(bytes / 2).toString('hex'));

/** One disk with compressed, plain and zero clusters. It grows on the third day. */
async function withFourDays(t: Test): Promise<ModelVm> {
  const vm = new ModelVm(join(temporaryDirectory(t), 'repository'), [compressible(3 * mebibyte)]);
  for (const index of [0, 1, 2, 3]) {
    if (index === 2) vm.disks[0] = Buffer.concat([vm.disks[0]!, compressible(cluster)], 4 * mebibyte);
    const change = [
      compressible(4 * cluster),
      randomBytes(cluster),
      Buffer.alloc(cluster),
      Buffer.alloc(cluster, 7),
    ];
    Buffer.concat(change).copy(vm.disks[0]!, 3 * index * cluster);
    await vm.backUp(start + index * day);
  }
  return vm;
}

function contentsOf(image: string): Buffer {
  const raw = join(image, '../../check.raw');
  execFileSync('qemu-img', ['check', '-q', image]);
  execFileSync('qemu-img', ['convert', '-O', 'raw', image, raw]);
  return readFileSync(raw);
}

/** For each point: Falcon finds it intact, and it holds what was backed up. */
async function verdicts(vm: ModelVm): Promise<boolean[]> {
  await verifyPoints(vm.repository, {}, quiet);
  return vm.points.map(
    (point) =>
      point.problem === null &&
      point.disks.every(({ path }, index) => contentsOf(path).equals(vm.disksOf(point)[index]!)),
  );
}

async function restored(
  { repository }: ModelVm,
  more: Partial<RestoreParams> = {},
): Promise<{ disk: Buffer; doubts: Doubt[] }> {
  const directory = join(repository, '../restored');
  const hosts = { machines: [], bridges: [], namespaces: true, autoAccelerator: false, unchecked: false };
  const saved = { name: null, nodes: 1, fabric: null, durability: null, lan: null, release: null };
  const machine = { qemu: null, accelerator: 'tcg', cpuModel: null, backups: null };
  rmSync(directory, { recursive: true, force: true });
  await restoreVm(directory, { file: repository, cluster: { ...hosts, ...saved }, machine, ...more }, quiet);
  const report = join(directory, 'salvage.json');
  return {
    disk: readFileSync(join(directory, 'h1/disks/disk0.raw')),
    doubts: existsSync(report) ? (JSON.parse(readFileSync(report, 'utf8')) as Doubt[]) : [],
  };
}

function flip(path: string, at = statSync(path).size >> 1): void {
  const bytes = readFileSync(path);
  bytes[at]! ^= 1;
  writeFileSync(path, bytes);
}

/** As a failing disk does: the file keeps its mtime. */
async function rot(vm: ModelVm, path: string): Promise<void> {
  utimesSync(path, 1, 1);
  await verifyPoints(vm.repository, {}, quiet);
  flip(path);
  utimesSync(path, 1, 1);
}

void t.test('points are a standard, compressed chain, also after merging and trimming', async (t) => {
  const vm = await withFourDays(t);
  const [first, second, third] = vm.points;
  t.match(describePoints(new Catalog(vm.repository)), [
    { kind: 'full', verifiedAt: null },
    { kind: 'incremental', bytes: statSync(second!.file).size + 'initrd 1'.length },
  ]);
  t.same(await verdicts(vm), [true, true, true, true]);
  t.match(describePoints(new Catalog(vm.repository))[3], { verifiedAt: String });
  t.match(execFileSync('qemu-img', ['info', first!.file], { encoding: 'utf8' }), 'compression type: zstd');
  t.ok(statSync(first!.file).size < 2.2 * mebibyte);
  t.equal(statSync(third!.file).mode & 0o777, 0o600);
  for (const choice of [start + 2.5 * day, third!.name])
    t.match(await verifyArchive(vm.repository, quiet, choice), { kernelAppend: '2' });
  t.match(await refusal(verifyArchive(vm.repository, quiet, start - 1)), /^USAGE .*oldest point/);

  const remove = (...names: string[]) =>
    removePoints(vm.repository, { which: { names, force: false }, dryRun: false }, quiet);
  await remove(second!.name);
  t.same([await verdicts(vm), existsSync(second!.file)], [[true, true, true], false]);
  const capacity = roomUsed(vm.repository);
  await withFaults(vm.repository, { capacity }, () => remove(first!.name));
  t.ok(existsSync(first!.file) && roomUsed(vm.repository) < capacity - cluster, 'a full target gets holes');
  t.same(await verdicts(vm), [true, true]);
  t.ok((await restored(vm)).disk.equals(vm.disks[0]!));
  await remove();
  t.same([await verdicts(vm), existsSync(first!.file)], [[true, true], false]);
});

void t.test('an overlay stores only the clusters that differ, in whatever order they come', async (t) => {
  const folder = join(temporaryDirectory(t), 'images');
  mkdirSync(folder);
  const write = async (
    name: string,
    bytes: number,
    backing: string | null,
    writes: [number, Buffer][],
  ): Promise<string> => {
    const path = join(folder, name);
    const writer = await qcow2Writer(
      path,
      bytes,
      backing === null ? null : { path: backing, onUnreadable: () => t.fail() },
    );
    for (const [at, data] of writes) await writer.write(at, data);
    await writer.finish().finally(() => writer.release());
    return path;
  };
  const old = Buffer.concat([randomBytes(mebibyte / 2), compressible(mebibyte / 2)]);
  const changed = Buffer.from(old).fill(1, 4096, 8192);
  const scattered = (data: Buffer) =>
    Array.from({ length: 20 }, (_, index): [number, Buffer] => [index * 50 * 2 ** 30, data]);
  const full = await write('full', 2 ** 40, null, scattered(old));
  const { size } = statSync(await write('next', 2 ** 40, full, scattered(changed)));
  t.ok(size < 4 * mebibyte, `twenty writes of 4 KiB on 1 TiB take ${size} bytes`);
  const undone = await write('undone', mebibyte, full, [
    [0, Buffer.from(old).reverse()],
    [0, old],
    [4096, Buffer.alloc(4096, 1)],
  ]);
  t.ok(contentsOf(undone).equals(changed));
  const [plain, packed] = [randomBytes(cluster), Buffer.alloc(cluster, 'packed')];
  const reused = await write('reused', mebibyte, null, [
    [0, packed],
    [0, plain],
    [cluster, packed],
  ]);
  t.ok(
    contentsOf(reused).equals(Buffer.concat([plain, packed], mebibyte)),
    'a freed cluster is not used twice',
  );
});

void t.test('damage ends the chain, whatever finds it', async (t) => {
  const finders: Record<string, (vm: ModelVm) => Promise<unknown>> = {
    verify: (vm) => verifyPoints(vm.repository, {}, quiet),
    restore: (vm) => refusal(verifyArchive(vm.repository, quiet)),
    prune: (vm) =>
      removePoints(vm.repository, { which: { names: [nameAt(start)], force: false }, dryRun: false }, quiet),
    mtime: async (vm) => utimesSync(`${vm.points[0]!.file}.1`, 2, 2),
    schedule: async () => undefined,
    merge: async (vm) => vm.disks.map((disk) => disk.fill(9)),
  };
  for (const [name, find] of Object.entries(finders)) {
    const vm = new SmallVm(t);
    for (const at of [start, start + day]) await vm.backUp(at);
    const [first] = vm.points;
    await rot(vm, `${first!.file}.1`);
    await find(vm);
    const id = name === 'schedule' ? first!.manifest!.repository! : null;
    const retention = name === 'merge' ? { keepDaily: 0, keepWeekly: 0 } : null;
    const { incremental, damaged } = await vm.backUp(start + 2 * day, { id, retention });
    t.ok(!incremental && damaged > 0, name);
    vm.check();
    flip(`${first!.file}.1`);
    t.ok(
      (await verifyPoints(vm.repository, {}, quiet)).every(({ problem }) => problem === null),
      'a repair is noticed',
    );
  }
});

void t.test('a backup does not build on damage that it finds and cannot record', async (t) => {
  for (const finder of ['schedule', 'merge']) {
    const vm = new SmallVm(t);
    for (const at of [start, start + day]) await vm.backUp(at);
    const { file, manifest } = vm.points[0]!;
    await rot(vm, file);
    for (const disk of vm.disks) disk.fill(9);
    const id = finder === 'schedule' ? manifest!.repository! : null;
    const { result } = await withFaults(vm.repository, { refused: /\.damaged$/ }, () =>
      vm.backUp(start + 2 * day, { id, retention: { keepDaily: 0, keepWeekly: 0 } }),
    );
    t.match(result, { incremental: false }, finder);
    vm.check(vm.points.slice(-1));
  }
});

void t.test('the retry of a failed backup does not repeat its verification', async (t) => {
  const vm = new SmallVm(t);
  await vm.backUp(start);
  const id = vm.points[0]!.manifest!.repository!;
  const partsRead = async (): Promise<number> => {
    let count = 0;
    const context = { work: new Work(() => count++), warn: quiet.say };
    (await openTarget({ ssh: null, directory: vm.repository }, { ...order, id }, context)).close();
    return count;
  };
  const [first, retry] = [await partsRead(), await partsRead()];
  await vm.backUp(start + day);
  t.ok(retry <= 1 && first > 1 && (await partsRead()) > first, `${first} parts, then ${retry}`);
});

void t.test('a large image is verified over several runs', async (t) => {
  const vm = new SmallVm(t);
  await vm.backUp(start);
  const reads: number[] = [];
  while (describePoints(new Catalog(vm.repository))[0]!.verifiedAt === null && reads.length < 9) {
    let count = 0;
    await new Verifier(new Catalog(vm.repository), {
      work: new Work(() => count++),
      warn: quiet.say,
    }).verifyDue(0, 1);
    reads.push(count);
  }
  t.ok(reads.length >= 4 && reads.length < 9 && Math.max(...reads) <= 2, `parts read: ${reads.join()}`);
});

void t.test('a salvage restores all that it does not call doubtful', async (t) => {
  const vm = await withFourDays(t);
  const [first, second, , last] = vm.points;
  const damages: [path: string, damage: (path: string) => void, doubtfulMax: number][] = [
    [first!.file, flip, 4 * cluster],
    [first!.file, (path) => truncateSync(path, statSync(path).size - 100_000), 8 * cluster],
    [second!.file, rmSync, 3.5 * mebibyte],
    [second!.file, (path) => flip(path, 4 * cluster + 29), 3.5 * mebibyte],
    [`${last!.file}.manifest.json`, rmSync, 4 * mebibyte],
    [`${last!.file}.kernel`, rmSync, 0],
  ];
  for (const [path, damage, doubtfulMax] of damages) {
    const saved = readFileSync(path);
    damage(path);
    t.match(await refusal(restored(vm)), /^BACKUP_INVALID/);
    const { disk, doubts } = await restored(vm, { salvage: true });
    if (path.endsWith('.json')) t.ok(disk.equals(vm.disks[0]!), 'the headers lead through the chain');
    const ranges = doubts.flatMap((doubt) => doubt.ranges ?? []);
    const doubtful = ranges.reduce(
      (sum, { start, length }) => sum + vm.disks[0]!.copy(disk, start, start, start + length),
      0,
    );
    t.ok(disk.equals(vm.disks[0]!) && doubtful <= doubtfulMax, `${doubtful} bytes: ${doubts.at(-1)?.why}`);
    t.equal(doubts.length > 0, doubtfulMax > 0);
    writeFileSync(path, saved);
  }
});

/** Commit 9d7e5292 has stored these four days of a ModelVm, and has merged the second into the third. */
function withEarlierRelease(t: Test): ModelVm {
  const folder = temporaryDirectory(t);
  const archive = join(repositoryRoot, 'test/golden/repository-9d7e5292.tar.gz');
  execFileSync('tar', ['-x', '--no-same-owner', '-f', archive, '-C', folder]);
  const vm = new ModelVm(join(folder, 'repository'), [Buffer.alloc(mebibyte, 'first')]);
  for (const index of [0, 1, 2, 3])
    vm.states.push([Buffer.from(vm.disks[0]!.fill(`day ${index}`, index * cluster, (index + 2) * cluster))]);
  return vm;
}

void t.test('a repository of an earlier release restores and continues', async (t) => {
  const vm = withEarlierRelease(t);
  t.ok((await restored(vm)).disk.equals(vm.disks[0]!));
  compressible(cluster).copy(vm.disks[0]!, cluster);
  t.match(await vm.backUp(start + 4 * day), { incremental: true, damaged: 0 });
  t.same(await verdicts(vm), [true, true, true, true]);
  const retention = { keepDaily: 2, keepWeekly: 0 };
  await removePoints(vm.repository, { which: { retention }, dryRun: false }, quiet);
  t.same([await verdicts(vm), new Catalog(vm.repository).all.length], [[true, true], 2]);
});

void t.test('its points keep their order and age across jumps, also among newer ones', async (t) => {
  // In hours. The earlier release has written those with a star.
  for (const history of [
    '0* 1* 2* 9000* 3 4',
    '0 1 900 901* 902',
    '0 1 9000* 2',
    '90 0 1 91* 92',
    '0* 1* -9000 2',
  ]) {
    const vm = new SmallVm(t);
    const times = history.split(' ').map((word) => start + parseInt(word) * hour);
    for (const [index, word] of history.split(' ').entries()) {
      await vm.backUp(times[index]!, { retention: { keepDaily: 0, keepWeekly: 0 } });
      const { file, manifest } = vm.points.at(-1)!;
      const earlier = { ...manifest! };
      delete earlier.timing;
      if (word.endsWith('*')) writeFileSync(`${file}.manifest.json`, formatManifest(earlier));
    }
    t.same(
      vm.points.map(({ at }) => at),
      times,
      history,
    );
    const names = times.splice(-3, 1).map(nameAt);
    for (const which of [{ names, force: false }, { retention: { keepDaily: 0, keepWeekly: 0 } }])
      await removePoints(vm.repository, { which, dryRun: false }, quiet);
    t.same(
      vm.points.map(({ at }) => at),
      times,
      `without ${names.join()}`,
    );
  }
});

void t.test('its chains restore at any length, and are not continued', async (t) => {
  const vm = withEarlierRelease(t);
  const { at, file, manifest } = vm.points.at(-1)!;
  for (let index = 1; index <= bounds.backupChainMax; index++) {
    const [path, parent] = [join(vm.repository, nameAt(at + index * hour)), nameAt(at + (index - 1) * hour)];
    const builder = new Qcow2Builder(path, { bytes: mebibyte, clusterBytes: cluster, backing: parent });
    if (index % 50 === 1)
      builder.addPlain(
        index % 16,
        vm.disks[0]!.subarray((index % 16) * cluster)
          .subarray(0, cluster)
          .fill(index),
      );
    builder.finish();
    builder.close();
    const image = readFileSync(path);
    const entry = {
      suffix: '',
      bytes: image.length,
      sha256: createHash('sha256').update(image).digest('hex'),
      parent,
    };
    writeFileSync(
      `${path}.manifest.json`,
      formatManifest({ ...manifest!, files: manifest!.files.with(0, entry) }),
    );
    for (const suffix of ['.kernel', '.initrd', '.history.json'])
      writeFileSync(`${path}${suffix}`, readFileSync(`${file}${suffix}`));
  }
  t.ok((await restored(vm)).disk.equals(vm.disks[0]!));
  t.match(await vm.backUp(at + 10 * day), { incremental: false, damaged: 0 });
});

void t.test('points are pruned and removed by command, also over ssh', async (t) => {
  sshToHere(t);
  const vm = new SmallVm(t);
  for (const index of [0, 1, 2]) await vm.backUp(start + index * day);
  const names = readdirSync(vm.repository);
  const prune = ['points', 'prune', `vault:${vm.repository}`, '--keep-daily', '2', '--keep-weekly', '0'];
  t.match(await falcon(...prune, '--dry-run'), { status: 0, out: /^would remove 2026-03-02T01:00:00Z\s*$/ });
  const remove = (...names: string[]) =>
    refusal(removePoints(vm.repository, { which: { names, force: false }, dryRun: false }, quiet));
  t.match(await remove(nameAt(start), nameAt(start + hour)), /^USAGE .*has no point/);
  t.match(await remove(...vm.points.map(({ name }) => name)), /^BACKUP_REFUSED .*--force/);
  for (const other of [`${nameAt(start)}.gz`, join(vm.repository, '..', nameAt(start))])
    t.match(await falcon('points', 'remove', vm.repository, other), { err: /is not (a point|in the repo)/ });
  t.same(readdirSync(vm.repository), names);
  t.match(await falcon('points', 'remove', vm.repository, '2026-03-02T01:00Z', vm.points[2]!.file), {
    status: 0,
    err: /KiB freed/,
  });
  t.same(
    new Catalog(vm.repository).all.map(({ at }) => at),
    [start + day],
  );
  vm.check();
});

void t.test('a wrong directory is refused before anything is read', async (t) => {
  const folder = temporaryDirectory(t);
  const directory = join(folder, 'shop');
  const open = (path: string, more: Partial<RepositoryOrder> = {}) =>
    openTarget(
      { ssh: null, directory: path },
      { ...order, ...more },
      { work: new Work(quiet.say), warn: quiet.say },
    );
  t.match(await refusal(open(join(folder, 'no/such'))), /^BACKUP_REFUSED .*no directory/);
  t.match(await refusal(open(directory, { id: 'unmounted' })), /^BACKUP_REFUSED .*mount it/);
  const { PATH } = process.env;
  process.env['PATH'] = folder;
  t.match(await refusal(open(directory)), /install the package qemu-utils/);
  process.env['PATH'] = PATH;
  t.notOk(existsSync(directory));
  const first = await open(directory);
  t.match(await refusal(open(directory)), /another backup is writing/);
  first.close();
  t.match(await refusal(open(directory, { cluster: 'other-00000000' })), /another VM/);
  t.match(await refusal(open(directory, { id: 'other' })), /another repository/);
  t.match(await refusal(open(folder)), /holds other files, such as shop/);
  t.throws(() => new Catalog(folder), { code: 'BACKUP_INVALID', message: /no backup repository/ });
});

void t.test(
  "another user's directory is private only on a share that maps us to that user",
  { skip: process.geteuid?.() !== 0 && 'needs root' },
  async (t) => {
    const folder = temporaryDirectory(t);
    chownSync(folder, 65534, 65534);
    const { uid, dev } = statSync(folder);
    t.equal(squashedOwner(folder), null);
    t.match(await refusal(new ModelVm(folder, []).backUp(start)), /^NOT_PRIVATE .*65534/);
    t.equal(whyNotPrivate(folder, { uid, dev }), null);
    t.match(whyNotPrivate(folder, { uid, dev: dev + 1 }), /65534/);
  },
);
