/** Recovery from a power cut at each step of a passive backup's disk batch, and at each step of the recovery. */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { mebibyte } from '../../src/lib/disks.js';
import { repositoryRoot } from '../../src/lib/root.js';

const pageBytes = 4096;
const pages = [256, 3, 255, 2];
const head = fs.readFileSync(join(repositoryRoot, 'test/golden/disk-journal.hex'), 'utf8').split('\n')[1]!;
const record = Buffer.concat([
  Buffer.from(head, 'hex'),
  ...pages.map((_, at) => Buffer.alloc(pageBytes, at + 1)),
]);

/** Both images, with the first `written` pages of the batch. */
function imagesWith(written: number): Buffer {
  const images = Buffer.alloc(2 * mebibyte);
  for (const [at, page] of pages.slice(0, written).entries())
    images.fill(at + 1, page * pageBytes, (page + 1) * pageBytes);
  return images;
}

async function cutHost(test: Test, journalBytes: Buffer, written: number) {
  const directory = test.testdir();
  const file = (name: string): string => join(directory, name);
  const start = (names = ['a', 'b'], bytes = mebibyte): DiskNoteFile =>
    new DiskNoteFile(
      directory,
      names.map((name) => ({
        name,
        path: file(name),
        beside: file(`${name}.copy`),
        bytes,
        bus: 'virtio-blk',
      })),
    );
  const notes = start();
  await notes.write({ ...notes.note, content: 'whole', servedView: 3, levelAt: 5 });
  fs.writeFileSync(file('a'), imagesWith(written).subarray(0, mebibyte));
  fs.writeFileSync(file('b'), imagesWith(written).subarray(mebibyte));
  const journal = file('a.copy.journal');
  fs.writeFileSync(journal, journalBytes);
  const image = (name: string): Buffer => fs.readFileSync(file(name)).subarray(0, mebibyte);
  const holds = (count: number): boolean => Buffer.concat([image('a'), image('b')]).equals(imagesWith(count));
  return { file, start, notes, journal, holds };
}

/** Runs `work` with a failure of the `step`th call that changes a file. False: it makes fewer calls. */
function failsAt(step: number, work: () => void): boolean {
  const { writeSync, fsyncSync, renameSync, rmSync } = fs;
  const originals = { writeSync, fsyncSync, renameSync, rmSync };
  let calls = 0;
  for (const [name, original] of Object.entries(originals)) {
    const failing = (...values: unknown[]): unknown => {
      if (++calls === step) throw new Error('power cut');
      return Reflect.apply(original, fs, values);
    };
    Object.assign(fs, { [name]: failing });
  }
  syncBuiltinESMExports();
  try {
    work();
    return false;
  } catch (error) {
    if (calls < step) throw error;
    return true;
  } finally {
    Object.assign(fs, originals);
    syncBuiltinESMExports();
  }
}

const incomplete = {
  'an empty journal': Buffer.alloc(0),
  'a cut in the header': record.subarray(0, 12),
  'a cut in the contents': record.subarray(0, -512),
  'a lost sector': Buffer.from(record).fill(0, 1024, 1536),
  'an invalidated record': Buffer.from(record).fill(0, 0, 8),
};
for (const [name, bytes] of Object.entries(incomplete)) {
  void t.test(`${name} is not replayed`, async (t) => {
    const host = await cutHost(t, bytes, 0);
    t.same([host.start().note.content, host.holds(0), fs.existsSync(host.journal)], ['whole', true, false]);
  });
}

void t.test('zero ranges are replayed before the pages, across disks', async (t) => {
  const text = fs.readFileSync(join(repositoryRoot, 'test/golden/disk-journal-ranges.hex'), 'utf8');
  const ranges = Buffer.concat([Buffer.from(text.split('\n')[1]!, 'hex'), Buffer.alloc(pageBytes, 9)]);
  const cut = await cutHost(t, ranges.subarray(0, 44), 4);
  t.same([cut.start().note.content, cut.holds(4)], ['whole', true], 'not from a record that is cut');

  const host = await cutHost(t, ranges, 4);
  t.equal(host.start().note.content, 'whole');
  const images = Buffer.concat(['a', 'b'].map((name) => fs.readFileSync(host.file(name))));
  t.same(
    [2, 3, 255, 256].map((page) => images[page * pageBytes]),
    [4, 2, 9, 0],
  );
});

void t.test("a lap's records are replayed in order, up to one that is cut or of another lap", async (t) => {
  const text = fs.readFileSync(join(repositoryRoot, 'test/golden/disk-journal-laps.hex'), 'utf8');
  const [, ...heads] = text.split('\n').map((line) => Buffer.concat([Buffer.from(line, 'hex')], pageBytes));
  const first = Buffer.concat([heads[0]!, record.subarray(-pages.length * pageBytes)]);
  const [second, stale] = [1, 2].map((at) => Buffer.concat([heads[at]!, Buffer.alloc(pageBytes, 9)]));
  for (const [following, expected] of [
    [second!, [4, 2, 9, 0]],
    [second!.subarray(0, -512), [4, 2, 3, 1]],
    [Buffer.concat([stale!, second!]), [4, 2, 3, 1]],
  ] as const) {
    const host = await cutHost(t, Buffer.concat([first, following]), 1);
    t.equal(host.start().note.content, 'whole');
    const images = Buffer.concat(['a', 'b'].map((name) => fs.readFileSync(host.file(name))));
    t.strictSame(
      [2, 3, 255, 256].map((page) => images[page * pageBytes]),
      expected,
    );
  }
});

for (let written = 0; written <= pages.length; written++) {
  void t.test(`a batch that was cut after ${written} pages is completed`, async (t) => {
    const host = await cutHost(
      t,
      Buffer.concat([record, Buffer.from('the rest of a longer record')]),
      written,
    );
    t.same([host.start().note.content, host.holds(4), fs.existsSync(host.journal)], ['whole', true, false]);
  });
}

void t.test(
  'recovery is repeatable, also with sealed disks that have since grown and changed order',
  async (t) => {
    let torn = 0;
    for (let step = 1, pending = true; pending; step++) {
      const host = await cutHost(t, record, 1);
      await host.notes.seal({ sizes: [1, 1], lineage: [[7, 1, 3]], since: 0, runs: [[1, 1, 3]] });
      const start = (): DiskNoteFile => host.start(['new', 'b', 'a'], 2 * mebibyte);
      t.ok(failsAt(step, start));
      pending = fs.existsSync(host.journal);
      if (!host.holds(1) && !host.holds(4)) torn++;
      const { note, sealed } = start();
      t.same([note.content, sealed, host.holds(4)], ['whole', null, true], `cut at step ${step}`);
    }
    t.equal(torn, 2);
  },
);

void t.test('an image that the operator replaced is not written', async (t) => {
  const host = await cutHost(t, record, 1);
  fs.copyFileSync(host.file('a'), host.file('restored'));
  fs.renameSync(host.file('restored'), host.file('a'));
  t.same([host.start().note.content, host.holds(1), fs.existsSync(host.journal)], ['outdated', true, false]);
});

void t.test('images that were edited before the replay count as inconsistent', async (t) => {
  const host = await cutHost(t, record, 1);
  const longAgo = new Date(Date.now() - 3_600_000);
  fs.utimesSync(host.file('disks.json'), longAgo, longAgo);
  t.same([host.start().note.content, host.holds(1)], ['partial', true]);
});

void t.test('the record of a failed batch is never replayed over later writes', async (t) => {
  const { notes, ...host } = await cutHost(t, record, 2);
  await notes.write({ ...notes.note, content: 'partial' });
  t.notOk(fs.existsSync(host.journal));
  for (const name of ['a', 'b']) fs.writeFileSync(host.file(name), Buffer.alloc(mebibyte));
  await notes.write({ ...notes.note, content: 'whole' });
  t.same([host.start().note.content, host.holds(0)], ['whole', true]);
});

void t.test('disks do not become consistent while such a record cannot be removed', async (t) => {
  const { notes, journal } = await cutHost(t, record, 2);
  fs.rmSync(journal);
  fs.mkdirSync(journal);
  for (const content of ['partial', 'whole'] as const)
    await t.rejects(notes.write({ ...notes.note, content }));
  t.equal(notes.note.content, 'partial');
});

void t.test('the file behind the disks is that of the UEFI variables', async (t) => {
  const directory = t.testdir();
  const [path, variables] = [join(directory, 'a'), join(directory, 'uefi-variables.fd')];
  const places = [{ name: 'a', path, beside: `${path}.copy`, bytes: mebibyte, bus: 'virtio-blk' as const }];
  const notes = new DiskNoteFile(directory, places);
  await notes.write({ ...notes.note, content: 'whole', servedView: 3, levelAt: 5 });
  fs.writeFileSync(variables, Buffer.alloc(mebibyte));
  fs.writeFileSync(`${path}.copy.journal`, record);
  t.equal(new DiskNoteFile(directory, places).note.content, 'whole');
  t.ok(Buffer.concat([fs.readFileSync(path), fs.readFileSync(variables)]).equals(imagesWith(pages.length)));
});
