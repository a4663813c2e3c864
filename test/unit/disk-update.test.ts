/** The atomic update of a stopped member's disks: several disks and the UEFI variables change together. */
import { randomBytes } from 'node:crypto';
import { appendFileSync, existsSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { DiskUpdate, requireUpdateRoom, settleDisks } from '../../src/adapters/disks/disk-update.js';
import { appendWrites, commitLogs, committedLayout } from '../../src/adapters/disks/redo-log.js';
import { examineStopped } from '../../src/adapters/disks/stopped-disks.js';
import {
  type DiskHistory,
  exactGeneration,
  extentsBetween,
  historyFrom,
  historyOfDisks,
} from '../../src/guest/disk-changes.js';
import { type DiskPlace, mebibyte, uefiVariablesName } from '../../src/lib/disks.js';
import { Random } from '../../src/lib/random.js';
import { temporaryDirectory } from '../support/directory.js';
import { PowerFailure } from '../support/power-failure.js';

const history: DiskHistory = { sizes: [3, 1], lineage: [[7, 1, 4]], since: 0, runs: [[1, 1, 4]] };
const page = Buffer.alloc(4096, 9);

/** A disk and a TPM, with data. */
async function member(t: Test): Promise<{ directory: string; disks: DiskPlace[]; contents: () => Buffer[] }> {
  const directory = temporaryDirectory(t);
  const disks = (['virtio-blk', 'tpm'] as const).map((bus, at): DiskPlace => {
    const [path, bytes] = [join(directory, `${bus}.raw`), history.sizes[at]! * mebibyte];
    writeFileSync(path, randomBytes(bytes));
    return { name: bus, path, beside: join(directory, `${bus}.copy`), bytes, bus };
  });
  writeFileSync(join(directory, uefiVariablesName), 'old');
  await new DiskNoteFile(directory, disks).seal(history);
  const paths = [...disks.map(({ path }) => path), join(directory, uefiVariablesName)];
  return { directory, disks, contents: () => paths.map((path) => readFileSync(path)) };
}

const areEqual = (one: readonly Buffer[], other: readonly Buffer[]): boolean =>
  one.every((bytes, at) => bytes.equals(other[at]!));

void t.test('a power failure at any step leaves all files old or all new, with their history', async (t) => {
  const outcomes = new Set<string>();
  for (let step = 0, isStruck = true; isStruck; step++) {
    const { directory, disks, contents } = await member(t);
    const [before, after] = [contents(), contents().with(2, Buffer.from('new'))];
    after[0]!.fill(0, mebibyte, 3 * mebibyte).fill(9, 0, page.length);
    after[1]!.fill(0, 0, page.length);
    const next = historyFrom(history, history.sizes, 8);
    const update = await DiskUpdate.begin(directory, disks, await settleDisks(directory, disks));
    const power = new PowerFailure(step, () => true);
    const run = async (): Promise<void> => {
      const holes = [1, 2].map((extent) => ({ offset: extent * mebibyte, zeros: mebibyte }));
      update.write(0, [{ offset: 0, content: page }, ...holes]);
      update.write(1, [{ offset: 0, zeros: page.length }]);
      await update.commit(next, after[2]!);
    };
    await power.during(new Random(step), run).catch(() => t.not(power.struckAt, null));
    isStruck = power.struckAt !== null;
    const { sealed } = new DiskNoteFile(directory, disks);
    const isNew = areEqual(contents(), after);
    t.ok(isNew || areEqual(contents(), before), `step ${step}`);
    t.same(sealed, isNew ? next : history);
    outcomes.add(`${isStruck} ${isNew}`);
    if (!isStruck) t.ok(statSync(disks[0]!.path).blocks * 512 < 2 * mebibyte, 'zeros become a hole');
  }
  t.same([...outcomes].sort(), ['false true', 'true false', 'true true']);
});

void t.test(
  'a power failure at any step leaves the old set of disks or the new, and loses no image',
  async (t) => {
    const outcomes = new Set<string>();
    const layout = { disks: [{ name: 'virtio-blk', sizeMiB: 4 }] };
    for (let step = 0, isStruck = true; isStruck; step++) {
      const { directory, disks, contents } = await member(t);
      const [path, beside] = [join(directory, 'back.raw'), join(directory, 'back.copy')];
      const nextDisks = [
        { ...disks[0]!, bytes: 4 * mebibyte },
        { ...disks[0]!, name: 'back', path, beside, bytes: mebibyte },
      ];
      writeFileSync(path, 'from before its removal');
      const before = contents();
      const next = historyFrom(history, [4, 1], 8);
      let isFollowed = false;
      const follow = (): void => void (isFollowed ||= committedLayout(directory) !== null);
      const settled = await settleDisks(directory, disks);
      const update = await DiskUpdate.begin(directory, disks, settled, { disks: nextDisks, layout, follow });
      update.write(0, [{ offset: 3 * mebibyte, content: page }]);
      update.write(1, [{ offset: 0, content: page }]);
      const power = new PowerFailure(step, () => true);
      await power
        .during(new Random(step), () => update.commit(next, null))
        .catch(() => t.not(power.struckAt, null));
      isStruck = power.struckAt !== null;
      follow();
      const { note } = new DiskNoteFile(directory, isFollowed ? nextDisks : disks);
      t.equal(note.content, 'whole', `step ${step}`);
      const grown = Buffer.concat([before[0]!, page], 4 * mebibyte);
      t.ok(areEqual(contents(), isFollowed ? before.with(0, grown) : before));
      t.equal(readFileSync(isFollowed ? `${path}.1` : path, 'utf8'), 'from before its removal');
      if (isFollowed) t.ok(readFileSync(path).equals(Buffer.concat([page], mebibyte)));
      t.notOk(existsSync(`${beside}.new`), 'no staged image is left');
      outcomes.add(`${isStruck} ${isFollowed}`);
    }
    t.same([...outcomes].sort(), ['false true', 'true false', 'true true']);
  },
);

void t.test('histories of different sets of disks are compared by name', (t) => {
  const three: DiskHistory = { sizes: [2, 2, 2], lineage: [[7, 1, 9]], since: 0, runs: [[1, 4, 6]] };
  const point: DiskHistory = { sizes: [2, 3, 2], lineage: [[7, 1, 4]], since: 0, runs: [] };
  const own = historyOfDisks(three, [0, -1, 2], point.sizes);
  t.same(extentsBetween(point, own, point.sizes), [[[1, 1]], [[0, 3]], [[0, 1]]]);
  t.end();
});

void t.test('a damaged log makes the disks inconsistent, and is never replayed', async (t) => {
  const { directory, disks, contents } = await member(t);
  const before = contents();
  appendWrites(disks[0]!, [{ offset: 0, content: page }]);
  commitLogs(directory, disks, history, null);
  t.equal(examineStopped(directory, disks).content, 'partial', 'no backup reads them meanwhile');
  appendFileSync(`${disks[0]!.beside}.redo`, 'x');
  t.equal(new DiskNoteFile(directory, disks).note.content, 'partial');
  t.equal(new DiskNoteFile(directory, disks).note.content, 'partial');
  t.ok(areEqual(contents(), before));
});

void t.test('an image that was replaced after the commit is neither written nor sealed', async (t) => {
  const { directory, disks } = await member(t);
  const [{ path, bytes }] = disks as [DiskPlace];
  appendWrites(disks[0]!, [{ offset: 0, content: page }]);
  commitLogs(directory, disks, history, null);
  const other = randomBytes(bytes);
  writeFileSync(`${path}.other`, other);
  renameSync(`${path}.other`, path);
  t.equal(new DiskNoteFile(directory, disks).sealed, null);
  t.ok(readFileSync(path).equals(other));
});

void t.test('disks whose configuration has grown keep their history', async (t) => {
  const { directory, disks } = await member(t);
  const grown = disks.with(0, { ...disks[0]!, bytes: 5 * mebibyte });
  t.same((await settleDisks(directory, grown)).history, { ...history, sizes: [5, 1] });
  t.throws(() => requireUpdateRoom(disks, [2 ** 60, 0]), { code: 'DISK_FAILED' });
});

void t.test("reverted disks do not reuse the point's generations", (t) => {
  // The point has a write after its generation 4, and the VM went on to generation 9.
  const point: DiskHistory = { ...history, runs: [[2, 1, 6]] };
  const later: DiskHistory = { sizes: [4, 1], lineage: [[7, 1, 9]], since: 0, runs: [[3, 2, 5]] };
  const reverted = historyFrom(point, later.sizes, 8);
  t.same(extentsBetween(reverted, later, later.sizes), [[[2, 2]], [[0, 1]]]);
  t.same([point, reverted].map(exactGeneration), [null, '8/5']);
  t.equal(extentsBetween(point, { ...later, lineage: [[3, 1, 9]] }, later.sizes), null);
  t.end();
});
