/** Naming points, and reading parts of them here and over ssh. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import type { Range } from '../../src/adapters/archive/archive-filter.js';
import { mebibyte } from '../../src/lib/disks.js';
import { removePoints } from '../../src/operations/archive/point-commands.js';
import { openPoint } from '../../src/operations/archive/point-link.js';
import type { PointReader } from '../../src/operations/archive/point-reader.js';
import type { PointChoice } from '../../src/operations/archive/points.js';
import { Work } from '../../src/operations/archive/work.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';
import { sshToHere } from '../support/points.js';
import { refusal } from '../support/refusal.js';
import { day, ModelVm, quiet, start } from '../support/repository/model-vm.js';
import { SmallVm } from '../support/repository/small-vm.js';

const page = 4096;
const whole = [{ start: 0, length: 5 * mebibyte }];
t.setTimeout(300_000);

/** The second point is named, has a cluster zeroed and one rewritten, and its disk has grown. */
async function withThreePoints(t: Test): Promise<ModelVm> {
  const text = Buffer.from(randomBytes(mebibyte / 2).toString('hex'));
  const disk = Buffer.concat([text, randomBytes(2 * mebibyte)]);
  const vm = new ModelVm(join(temporaryDirectory(t), 'repository'), [disk]);
  await vm.backUp(start);
  vm.disks[0] = Buffer.concat([disk, randomBytes(page)], 4 * mebibyte).fill(0, 0, 17 * page);
  await vm.backUp(start + day, { name: 'before-upgrade' });
  randomBytes(page).copy(vm.disks[0], 100 * page);
  await vm.backUp(start + 2 * day);
  return vm;
}

function open({ repository }: ModelVm, ssh: string | null, choice?: PointChoice): Promise<PointReader> {
  const context = { work: new Work(() => undefined), warn: (): void => undefined };
  return openPoint({ target: { ssh, directory: repository }, host: null }, choice, context);
}

/** Returns how many bytes it has written to `disk`. */
async function apply(point: PointReader, disk: Buffer, ranges: Range[], compares: boolean): Promise<number> {
  const present = async ({ start, length }: Range): Promise<Buffer> => disk.subarray(start, start + length);
  let written = 0;
  for await (const { start, length, data } of point.read(0, ranges, compares ? present : undefined)) {
    disk.fill(data ?? 0, start, start + length);
    written += length;
  }
  return written;
}

for (const ssh of [null, 'vault']) {
  void t.test(`a point is read ${ssh === null ? 'here' : 'over ssh'}`, async (t) => {
    const away = sshToHere(t);
    const vm = await withThreePoints(t);
    const [first, named] = vm.points;
    const expected = Buffer.concat([vm.disksOf(named!)[0]!], 5 * mebibyte);
    const point = await open(vm, ssh, 'before-upgrade');
    t.teardown(() => point.close());
    t.match(point, { name: named!.name, label: 'before-upgrade', manifest: { kernelAppend: '1' } });
    t.match(await point.history(), { since: 1 });
    await point.verify();
    t.equal((await point.readFile('.initrd')).toString(), 'initrd 1');

    await removePoints(
      vm.repository,
      { which: { names: [first!.name], force: false }, dryRun: false },
      quiet,
    );
    const disk = randomBytes(5 * mebibyte);
    t.equal(await apply(point, disk, whole, false), disk.length);
    t.ok(disk.equals(expected), 'with zeros beyond its end, although a merge has replaced its image');
    for (const index of [3, 300, 1200]) disk[index * page]! ^= 1;
    t.equal(await apply(point, disk, whole, true), 3 * page, 'only the pages that differ');
    t.ok(disk.equals(expected));
    t.match(await refusal(open(vm, ssh, 'other')), /^USAGE .*has no point other/);

    const image = readFileSync(named!.file);
    image[image.indexOf(expected.subarray(2 * mebibyte, 2 * mebibyte + page))]! ^= 1;
    writeFileSync(named!.file, image);
    const damaged = await open(vm, ssh, 'before-upgrade');
    t.teardown(() => damaged.close());
    await damaged.verify([[{ start: 0, length: mebibyte }]]);
    t.match(await refusal(apply(damaged, disk, whole, false)), /^BACKUP_INVALID .*wrong checksum/);
    t.match(await refusal(open(vm, ssh)), /^BACKUP_INVALID /, 'the damage was recorded');
    if (ssh === null) return;
    writeFileSync(away, '');
    t.match(await refusal(open(vm, ssh)), /^HOST_UNREACHABLE .*No route/);
  });
}

void t.test('a point without its records is verified as a whole, and has no history', async (t) => {
  const vm = await withThreePoints(t);
  for (const name of readdirSync(vm.repository).filter((one) => /\.(checks|history)\.json$/.test(one)))
    rmSync(join(vm.repository, name));
  const point = await open(vm, null);
  t.teardown(() => point.close());
  const path = join(vm.repository, '../disk.raw');
  await point.saveFile('', path);
  t.ok(readFileSync(path).equals(vm.disks[0]!));
  t.ok(statSync(path).blocks * 512 < 3.5 * mebibyte, 'it is sparse');
  t.equal(await point.history(), null);
});

void t.test('a named point is kept until it is removed', async (t) => {
  const vm = new SmallVm(t);
  const retention = { keepDaily: 1, keepWeekly: 0 };
  for (let index = 0; index < 6; index++) {
    vm.write(0, index);
    await vm.backUp(start + index * day, { retention, ...(index === 1 && { name: 'v1.2' }) });
  }
  t.same(
    vm.points.map(({ label }) => label),
    ['v1.2', null],
  );
  vm.check();
  t.match(await refusal(vm.backUp(start + 6 * day, { name: 'v1.2' })), /^BACKUP_REFUSED .*is named v1.2/);
  t.match(
    (await falcon('points', 'list', vm.repository, '--at', 'v1.2')).out,
    /NAME .*\n2026-03-03T.* v1.2 +-\n?$/,
  );
  t.match((await falcon('points', 'remove', vm.repository, 'v1.2')).out, 'removed 2026-03-03T01:00:00Z');
  t.same(
    readdirSync(vm.repository).filter((name) => name.includes('v1.2')),
    [],
  );
  await vm.backUp(start + 6 * day, { name: 'v1.2' });
  t.equal(vm.points.at(-1)!.label, 'v1.2');
  t.match(
    (await falcon('points', 'receive', vm.repository, '--cluster=a', '--name=../a')).err,
    /USAGE.*a letter/,
  );
});
