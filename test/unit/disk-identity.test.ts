/** Images that come back older or different are not trusted; a directory that is moved as a whole is. */
import {
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { uptime } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { DiskIdentity } from '../../src/adapters/disks/disk-identity.js';
import { DiskPulse } from '../../src/adapters/disks/disk-pulse.js';
import { isSameId } from '../../src/adapters/disks/fingerprint.js';
import type { DiskPlace } from '../../src/lib/disks.js';

const history = { sizes: [2], lineage: [[7, 1, 3]], since: 0, runs: [[1, 1, 3]] } as const;

const writes = (unflushedMs = 0) => ({ lastWritten: () => [], unflushedMs });

function start(directory: string, isOnlyHost = false): DiskNoteFile {
  const path = join(directory, 'disk.raw');
  const disk = { name: 'disk', path, beside: `${path}.copy`, bytes: 2 << 20, bus: 'virtio-blk' } as const;
  return new DiskNoteFile(directory, [disk], undefined, undefined, { isOnlyHost });
}

/** A member that has served, and an older image of its disk. */
async function served(test: Test, ending: 'stop' | 'crash') {
  const directory = join(test.testdir(), 'h1');
  mkdirSync(directory);
  const [image, older] = [join(directory, 'disk.raw'), join(directory, 'older.raw')];
  const notes = start(directory);
  await notes.write({ ...notes.note, content: 'whole', servedView: 3, levelAt: 5 });
  writeFileSync(older, Buffer.alloc(2 << 20).fill(2, 1 << 20));
  writeFileSync(image, Buffer.alloc(2 << 20).fill(1, 1 << 20));
  if (ending === 'stop') await notes.seal(history);
  return { directory, image, older, notes };
}

for (const ending of ['stop', 'crash'] as const) {
  void t.test(`after a ${ending}, untouched`, async (t) => {
    const { directory } = await served(t, ending);
    const notes = start(directory);
    t.same([notes.note.content, notes.sealed], ['whole', ending === 'stop' ? history : null]);
    t.equal(start(directory).sealed, null, 'a seal is good for one start');
  });

  void t.test(`after a ${ending}, another file is at the path`, async (t) => {
    const { directory, image, older } = await served(t, ending);
    renameSync(older, image);
    t.match(start(directory), { note: { content: 'outdated' }, sealed: null });
    t.equal(start(directory).note.content, 'outdated', 'a restart does not forget it');
  });

  void t.test(`after a ${ending}, a blank image of the full size is at the path`, async (t) => {
    const { directory, image, older } = await served(t, ending);
    renameSync(image, older);
    writeFileSync(image, Buffer.alloc(2 << 20));
    const notes = start(directory);
    t.equal(notes.note.content, 'empty');
    await notes.write(notes.note);
    t.equal(start(directory).note.content, 'empty', 'also after a restart');
    t.equal(start(directory, true).note.content, 'outdated', 'the only host may boot it');
    renameSync(older, image);
    t.equal(start(directory).note.content, 'outdated', 'an operator can boot the real image when it is back');
  });

  void t.test(`after a ${ending}, the image is restored in place`, async (t) => {
    const { directory, image, older } = await served(t, ending);
    copyFileSync(older, image);
    const crashedAt = Date.now() / 1000 - 120;
    if (ending === 'crash') utimesSync(join(directory, 'disks.json'), crashedAt, crashedAt);
    t.equal(start(directory).note.content, 'outdated');
  });

  void t.test(`after a ${ending}, the directory is copied elsewhere`, async (t) => {
    const { directory } = await served(t, ending);
    cpSync(directory, `${directory}.new`, { recursive: true });
    t.equal(start(`${directory}.new`).note.content, 'whole');
  });
}

/** A member that crashed `agoMs` ago, after its last pulse. */
async function crashedWithPulse(test: Test, agoMs: number, change = {}) {
  const member = await served(test, 'crash');
  const pulse = join(member.directory, 'disk-pulse');
  member.notes.beat({ ...member.notes.note, servedOp: 77 }, writes());
  while (!existsSync(pulse) || readFileSync(pulse).length === 0) await sleep(5);
  const atMs = Math.round(Date.now() - agoMs);
  const written = JSON.parse(readFileSync(pulse, 'utf8')) as object;
  writeFileSync(pulse, JSON.stringify({ ...written, atMs, ...change }));
  for (const file of [pulse, join(member.directory, 'disks.json')])
    utimesSync(file, atMs / 1000, atMs / 1000);
  return { ...member, pulse, atMs };
}

void t.test('progress since the last note survives a crash', async (t) => {
  const { directory } = await crashedWithPulse(t, 0);
  t.match(start(directory).note, { content: 'whole', servedOp: 77 });
});

void t.test('progress of another term does not count', async (t) => {
  const { directory } = await crashedWithPulse(t, 0, { servedView: 2 });
  t.equal(start(directory).note.servedOp, 0);
});

void t.test('a torn pulse is ignored', async (t) => {
  const { directory, pulse } = await crashedWithPulse(t, 0);
  writeFileSync(pulse, '{"boot');
  t.match(start(directory).note, { content: 'whole', servedOp: 0 });
});

void t.test('an image is restored in place seconds after a crash', async (t) => {
  const { directory, image, older } = await crashedWithPulse(t, 5000);
  copyFileSync(older, image);
  t.equal(start(directory).note.content, 'outdated');
});

void t.test("an image's time is recorded after a flush, and not for unflushed writes", async (t) => {
  const directory = t.testdir({ 'disk.raw': '' });
  const path = join(directory, 'disk.raw');
  const identity = new DiskIdentity(directory, [{ name: 'disk', path, bytes: 0 } as DiskPlace]);
  identity.open();
  const recordsWrite = async (atSeconds: number, unflushedMs: number) => {
    utimesSync(path, atSeconds, atSeconds);
    await identity.advance(writes(unflushedMs));
    return readFileSync(join(directory, 'disk-identity.json'), 'utf8').includes(`:${atSeconds * 1000}}`);
  };
  t.ok(await recordsWrite(1, 60_000), 'a flush before the first record');
  t.notOk(await recordsWrite(2, 60_000), 'none since');
  await sleep(40);
  t.ok(await recordsWrite(3, 20), 'one since the last record');
  await sleep(40);
  t.notOk(await recordsWrite(4, 60_000));
  t.ok(await recordsWrite(4, 20), 'one before the last look, which was reported only after it');
  t.ok(await recordsWrite(5, 0), 'no checkpoints that could tell');
});

function beatMuchLater(test: Test, notes: DiskNoteFile): void {
  const clock = test.capture(performance, 'now', () => Number.MAX_SAFE_INTEGER);
  notes.beat(notes.note, writes());
  clock.restore();
}

/** Like a snapshot of the file system: the same inode, with the content and the time that it had. */
async function crashedAfterSnapshot(test: Test) {
  const directory = test.testdir();
  const [image, identity] = [join(directory, 'disk.raw'), join(directory, 'disk-identity.json')];
  const notes = start(directory);
  await notes.write({ ...notes.note, content: 'whole', servedView: 3, levelAt: 5 });
  const [snapshotAtMs, recorded] = [Date.now() + 100, readFileSync(identity, 'utf8')];
  await sleep(200);
  writeFileSync(image, Buffer.alloc(2 << 20, 1));
  beatMuchLater(test, notes);
  while (readFileSync(identity, 'utf8') === recorded) await sleep(5);
  const rollBack = () => {
    writeFileSync(image, Buffer.alloc(2 << 20, 2));
    utimesSync(image, snapshotAtMs / 1000, snapshotAtMs / 1000);
  };
  return { directory, image, rollBack };
}

void t.test("after a crash, the image's file system is rolled back, and not the directory", async (t) => {
  const { directory, rollBack } = await crashedAfterSnapshot(t);
  rollBack();
  t.equal(start(directory).note.content, 'outdated');
});

void t.test('writes after the last recorded modification time are kept', async (t) => {
  const { directory, image } = await crashedAfterSnapshot(t);
  writeFileSync(image, Buffer.alloc(2 << 20, 2));
  t.equal(start(directory).note.content, 'whole');
});

void t.test('a clean stop keeps its seal while a modification time is being recorded', async (t) => {
  const { directory, notes } = await served(t, 'crash');
  await sleep(20);
  writeFileSync(join(directory, 'disk.raw'), Buffer.alloc(2 << 20, 2));
  beatMuchLater(t, notes);
  await notes.seal(history);
  await sleep(300);
  t.same(start(directory).sealed, history);
});

void t.test("after a power cut, no write since the boot is the guest's", async (t) => {
  const { directory, atMs } = await crashedWithPulse(t, (uptime() + 30) * 1000, { bootId: 'earlier' });
  const ranForMs = new DiskPulse(directory).ranUntil(atMs) - atMs;
  t.equal(Math.round(ranForMs / 30_000), 1, 'until the boot, 30 s after the last pulse on disk');
});

void t.test('a guest writes while its daemon hangs, until the supervisor ends both', async (t) => {
  const { directory } = await crashedWithPulse(t, 20_000);
  new DiskPulse(directory).ended();
  t.equal(start(directory).note.content, 'whole');
});

void t.test('a boot that seems to precede the last writes proves nothing', async (t) => {
  const { directory, atMs } = await crashedWithPulse(t, (uptime() + 6) * 1000, { bootId: 'earlier' });
  t.equal(new DiskPulse(directory).ranUntil(atMs), atMs + 60_000);
});

void t.test('after a stop, an added disk is the only one to be compared in full', async (t) => {
  const { directory, image } = await served(t, 'stop');
  const places = [image, join(directory, 'added.raw')].map((path, at): DiskPlace => {
    return { name: ['disk', 'added'][at]!, path, beside: `${path}.copy`, bytes: 2 << 20, bus: 'virtio-blk' };
  });
  const runs = [...history.runs, [2, 2, Number.MAX_SAFE_INTEGER]];
  t.same(new DiskNoteFile(directory, places).sealed, { ...history, sizes: [2, 2], runs });
});

void t.test(
  'after a crash, a kernel that begins or ceases to report birth times replaces no image',
  async (t) => {
    const { directory, image, older } = await served(t, 'crash');
    const record = join(directory, 'disk-identity.json');
    const forgetBirths = (): void => {
      const text = readFileSync(record, 'utf8');
      t.match(text, /@[1-9]/);
      writeFileSync(record, text.replaceAll(/(?<="\d+@)\d+/g, '0'));
    };
    forgetBirths();
    t.equal(start(directory).note.content, 'whole');
    forgetBirths();
    renameSync(older, image);
    t.equal(start(directory).note.content, 'outdated', 'the directory does not count as moved');
    t.same(
      ['5@0', '5@7', '5@8', '6@0'].map((id) => isSameId('5@7', id)),
      [true, true, false, false],
    );
  },
);
