/** The stamps of disk extents against a plain array, and their cost on the largest disk. */
import t from 'tap';

import { dirtyExtentsOf } from '../../src/adapters/disks/dirty-log.js';
import { ExtentStamps } from '../../src/guest/extent-stamps.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import { Random } from '../../src/lib/random.js';

void t.test('stamps are those of a plain array', async (t) => {
  const random = new Random(1);
  const plain = new Array<number>(3500).fill(0);
  const stamps = new ExtentStamps(plain.length);
  const place = (): number => (random.chance(0.3) ? 1024 * random.below(4) : random.below(plain.length + 1));
  let wrong = 0;
  for (let step = 0; step < 2000; step++) {
    const [first = 0, end = 0] = [place(), place()].sort((a, b) => a - b);
    const stamp = random.below(6);
    if (random.chance(0.8)) {
      stamps.fill(first, end - first, stamp);
      for (let at = first; at < end; at++) plain[at] = Math.max(plain[at]!, stamp);
    } else {
      stamps.update(stamp, (one) => one - 1);
      plain.forEach((one, at) => (plain[at] = one > stamp ? one - 1 : one));
    }
    const oldest = random.below(5);
    const found = new Array<number>(plain.length).fill(0);
    for (const [at, count, one] of stamps.runsAfter(oldest)) found.fill(one, at, at + count);
    const from = random.below(plain.length - 1500);
    const part = plain.slice(from, from + 1500);
    const newest = Math.max(1, ...part);
    const extents = part.flatMap((one, at) => (one === newest ? [from + at] : [])).slice(0, 20);
    if (found.some((one, at) => one !== (plain[at]! > oldest ? plain[at] : 0))) wrong++;
    if (stamps.newestOf(from, 1500, 20).join() !== extents.join()) wrong++;
  }
  t.equal(wrong, 0);
});

void t.test('on a large disk a stamp is never too old, and recent ones are exact', async (t) => {
  const random = new Random(2);
  const stamps = new ExtentStamps(2 ** 24 + 5);
  const plain = new Map<number, number>();
  const generations = 200;
  for (let stamp = 1; stamp <= generations; stamp++) {
    for (let write = 0; write < 500; write++) {
      const count = stamp < generations - 1 && random.chance(0.01) ? 1 + random.below(700) : 1;
      const first = random.below(stamps.length - count + 1);
      stamps.fill(first, count, stamp);
      for (let at = first; at < first + count; at++) plain.set(at, stamp);
    }
  }
  const runs = stamps.runsAfter(0);
  t.ok(runs.length <= bounds.diskStampCells + 2 * bounds.diskStampsExact, `${runs.length} runs`);
  let [next, tooOld] = [0, 0];
  for (const [extent, stamp] of [...plain].sort((a, b) => a[0] - b[0])) {
    while (runs[next]![0] + runs[next]![1] <= extent) next++;
    if (runs[next]![0] > extent || runs[next]![2] < stamp) tooOld++;
  }
  t.equal(tooOld, 0);
  const newest = [...plain].filter(([, stamp]) => stamp === generations).map(([extent]) => extent);
  t.equal(
    stamps.runsAfter(generations - 1).reduce((sum, [, count]) => sum + count, 0),
    newest.length,
  );
  t.same(new Set(stamps.newestOf(0, stamps.length, 4096)), new Set(newest));
});

void t.test('the history of a disk of 64 TiB holds what was written', async (t) => {
  const extents = 2 ** 26;
  const before = process.memoryUsage().arrayBuffers;
  const generations = new DiskGenerations([extents]);
  generations.advance(1);
  generations.written([[5, extents - 10]]);
  generations.advance(1);
  generations.written([[2 ** 25, 1]]);
  generations.advance(1);
  t.same(generations.export(2).runs, [[2 ** 25, 1, 3]]);
  t.same(generations.lastWritten(0), [2 ** 25]);
  t.ok(process.memoryUsage().arrayBuffers - before < 4 * mebibyte);
});

void t.test('a dirty log names the extents that were written', async (t) => {
  const runs = [
    [2, 1, 1n],
    [7, 6, 2n ** 64n - 1n],
    [15, 1, 2n ** 63n],
    [47, 1, 4n],
  ] as const;
  const log = Buffer.alloc(4 + 16 * runs.length);
  log.writeUInt32LE(runs.length);
  for (const [index, [first, count, bits]] of runs.entries()) {
    log.writeUInt32LE(first, 4 + 16 * index);
    log.writeUInt32LE(count, 8 + 16 * index);
    log.writeBigUInt64LE(bits, 12 + 16 * index);
  }
  t.same(dirtyExtentsOf(log, 2 * mebibyte, 10 * mebibyte), [
    [0, 2],
    [9, 1],
  ]);
  for (const misfit of [
    () => dirtyExtentsOf(log, 2 * mebibyte, 9 * mebibyte),
    () => dirtyExtentsOf(log.subarray(0, -8), 2 * mebibyte, 10 * mebibyte),
  ])
    t.throws(misfit, { code: 'GUEST_STATE_INVALID' });
});

void t.test('a dirty log of writes all over a large disk gives a bounded number of runs', (t) => {
  const [writes, extentsApart, wordsPerExtent] = [200_000, 40, 4];
  const extents = writes * extentsApart + 1;
  const log = Buffer.alloc(4 + 16 * writes);
  log.writeUInt32LE(writes);
  for (let write = 0; write < writes; write++) {
    log.writeUInt32LE((write + 1) * extentsApart * wordsPerExtent, 4 + 16 * write);
    log.writeUInt32LE(1, 8 + 16 * write);
    log.writeUInt32LE(1, 12 + 16 * write);
  }
  const runs = dirtyExtentsOf(log, 0, extents * mebibyte);
  t.ok(runs.length <= bounds.diskStampsExact + bounds.diskStampCells, `${runs.length} runs`);
  const covered = new Uint8Array(extents);
  for (const [first, count] of runs) covered.fill(1, first, first + count);
  const written = Array.from({ length: writes }, (_unused, write) => (write + 1) * extentsApart);
  t.ok(written.every((extent) => covered[extent] === 1));
  t.ok(runs.every(([first, count]) => first + count <= extents));
  t.end();
});
