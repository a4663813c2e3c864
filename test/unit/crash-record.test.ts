/** After a crash the stored history counts only with its write intents, and only for the images that its run has left. */
import { execFileSync } from 'node:child_process';
import { readFileSync, renameSync, rmSync, truncateSync, utimesSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { intendedSince, intentsOf, resetIntents } from '../../src/adapters/disks/write-intents.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { mebibyte } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { run } from '../support/network.js';

const noLoop = run('losetup', '-f').status === 0 ? false : 'there are no loop devices';
const sizeMiB = 8;
const knownUntil = 5000;

async function overwrite(path: string, offset: number, bytes: Uint8Array): Promise<void> {
  const file = await open(path, 'r+');
  await file.write(bytes, 0, bytes.length, offset).finally(() => file.close());
}

function intend(path: string, slot: number, untilMs: number): Promise<void> {
  return overwrite(path, 8 * slot, new Uint8Array(BigUint64Array.of(BigInt(untilMs)).buffer));
}

/** It has stored generation 2, which wrote extent 2. Since then it may have written extent 5. */
async function crashed(test: Test, kind: 'file' | 'device' = 'file') {
  const directory = temporaryDirectory(test);
  let path = join(directory, 'disk.raw');
  writeFileSync(path, Buffer.alloc(sizeMiB * mebibyte, 1));
  if (kind === 'device') {
    path = execFileSync('losetup', ['--show', '-f', path], { encoding: 'utf8' }).trim();
    test.teardown(() => void run('losetup', '-d', path));
  }
  const beside = join(directory, 'disk.copy');
  const disk = { name: 'disk', path, beside, bytes: sizeMiB * mebibyte, bus: 'virtio-blk' } as const;
  const start = (hasOrphan = false, bytes = disk.bytes): DiskNoteFile =>
    new DiskNoteFile(directory, [{ ...disk, bytes }], undefined, undefined, {
      orphan: hasOrphan ? { files: null, isOnlyWriter: true } : undefined,
    });
  const notes = start();
  await notes.write({ ...notes.note, content: 'whole', servedView: 3, levelAt: 5 });
  const generations = new DiskGenerations([sizeMiB]);
  generations.advance(1);
  const intents = intentsOf(disk);
  await intend(intents, 2, knownUntil - 1);
  await overwrite(path, 2 * mebibyte, Buffer.from('stored'));
  generations.written([[2, 1]]);
  generations.advance(1);
  await notes.crashRecord.store(generations.export(0), knownUntil);
  await intend(intents, 5, knownUntil);
  await overwrite(path, 5 * mebibyte, Buffer.from('later'));
  return { directory, path, intents, notes, start };
}

function changedSince(generation: number, { crashRecord }: DiskNoteFile) {
  if (crashRecord.recovered === null) return null;
  const generations = new DiskGenerations([sizeMiB]);
  generations.adopt(crashRecord.recovered);
  return generations.changedSince(generation).map(([first]) => first);
}

for (const kind of ['file', 'device'] as const) {
  void t.test(
    `of a ${kind} only what may have been written has changed`,
    { skip: kind === 'device' && noLoop },
    async (t) => {
      const { start } = await crashed(t, kind);
      const notes = start();
      t.same([changedSince(2, notes), changedSince(1, notes)], [[5], [2, 5]]);
      t.same(notes.crashRecord.intendedSince(0, [sizeMiB]), [], 'the intents begin anew');
      t.equal(start().crashRecord.recovered, null, 'and so the record is good for one start');
    },
  );
}

void t.test('a guest that has outlived its daemon keeps its intents', async (t) => {
  const { crashRecord } = (await crashed(t)).start(true);
  t.equal(crashRecord.incompleteSince, knownUntil);
  t.same(crashRecord.intendedSince(knownUntil, [sizeMiB]), [[5, 1]]);
});

type Crashed = Awaited<ReturnType<typeof crashed>>;

const doubts: Record<string, (member: Crashed) => unknown> = {
  'the intents are void': ({ intents }) => truncateSync(intents),
  'the intents are missing': ({ intents }) => rmSync(intents),
  'the record is damaged': ({ directory }) => truncateSync(join(directory, 'disk-history'), 20),
  'the record was dropped': ({ notes }) => notes.crashRecord.drop(),
  'the image was rolled back': ({ path }) => utimesSync(path, 1, 1),
  'the image was written after the replica ran': ({ directory }) =>
    utimesSync(join(directory, 'disks.json'), 1, 1),
  'a resync has written the image in place': async ({ notes }) => {
    await notes.write({ ...notes.note, content: 'partial' });
    await notes.write({ ...notes.note, content: 'whole' });
  },
  'an earlier release has run since': ({ directory }) => {
    const path = join(directory, 'disk-identity.json');
    writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), run: undefined }));
  },
};

for (const [name, doubt] of Object.entries(doubts)) {
  void t.test(`everything is compared if ${name}`, async (t) => {
    const member = await crashed(t);
    await doubt(member);
    t.equal(member.start().crashRecord.recovered, null);
  });
}

void t.test('everything is compared if the disk has grown', async (t) => {
  t.equal((await crashed(t)).start(false, 2 * sizeMiB * mebibyte).crashRecord.recovered, null);
});

void t.test('everything is compared if a device was rolled back', { skip: noLoop }, async (t) => {
  const { path, start } = await crashed(t, 'device');
  await overwrite(path, 2 * mebibyte, Buffer.alloc(4096, 1));
  t.equal(start().crashRecord.recovered, null);
});

void t.test('a drop overtakes a record that is being stored', async (t) => {
  const { notes, start } = await crashed(t);
  const history = { sizes: [sizeMiB], lineage: [[1, 1, 3]], since: 0, runs: [] } as const;
  await Promise.all([notes.crashRecord.store(history, knownUntil), notes.crashRecord.drop()]);
  t.equal(start().crashRecord.recovered, null);
});

void t.test('after a failed fsync the record stays the older one', async (t) => {
  const { notes, path, start } = await crashed(t);
  const history = { sizes: [sizeMiB], lineage: [[1, 1, 3]], since: 0, runs: [] } as const;
  renameSync(path, `${path}.away`);
  await t.rejects(notes.crashRecord.store(history, knownUntil + 1));
  renameSync(`${path}.away`, path);
  await notes.crashRecord.store(history, knownUntil + 1);
  t.same(changedSince(2, start()), [5]);
});

void t.test('regions grow with the disk', async (t) => {
  const path = join(temporaryDirectory(t), 'intents');
  resetIntents(path);
  await intend(path, 4096, 9);
  t.same(intendedSince([path], [8192], 9), [[4096, 1]]);
  t.same(intendedSince([path], [8193], 9), [[8192, 1]]);
  t.same(intendedSince([path, path], [3, 2 ** 26], 9), [[3 + 2 ** 25, 8192]]);
});
