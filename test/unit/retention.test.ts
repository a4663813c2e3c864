/** Which backup points are kept, and what merging the others costs. Points are only sizes here. */
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import { bytesOf, dueMerges, type Layer, unneeded } from '../../src/operations/archive/prune-plan.js';
import { expired, type Timed, timingAfter } from '../../src/operations/archive/retention.js';
import { RateLimit } from '../../src/operations/archive/work.js';

const [hour, day] = [3_600_000, 86_400_000];
const monday = Date.parse('2026-01-05T00:30:00Z');

type Point = Layer & Timed & { readonly problem: string | null };

/** Each change has size 1. None overlaps another, until an image is as large as the disk. */
class Model {
  all: Point[] = [];
  written = 0;
  read = 0;
  longest = 0;
  retention = { keepDaily: 7, keepWeekly: 4 };
  isClosed = false;
  private readonly sizes: { readonly full: number; readonly disk: number };

  constructor(sizes = { full: 100, disk: 100 }) {
    this.sizes = sizes;
  }

  get times(): number[] {
    return this.listed.map(({ at }) => at);
  }

  private get listed(): Point[] {
    return this.all.filter((point) => !point.expired);
  }

  run(from: number, count: number, everyMs = hour): this {
    for (let index = 0; index < count; index++) this.add(from + index * everyMs);
    return this;
  }

  add(at: number, problem: string | null = null): void {
    const parents = this.all.slice(-1).map(({ name }) => name);
    const [bytes, timing] = [parents.length === 0 ? this.sizes.full : 1, timingAfter(this.listed, at)];
    this.all.push({
      name: `${at}`,
      at,
      timing,
      parents,
      bytes,
      problem,
      expired: false,
      intact: true,
      complete: true,
    });
    this.longest = Math.max(this.longest, this.all.length);
    for (const point of expired(this.listed, this.retention, this.isClosed))
      Object.assign(point, { expired: true });
    for (let run; (run = dueMerges(this.all, Infinity)[0]) !== undefined;) {
      const merged = Math.min(bytesOf(run), this.sizes.disk);
      this.written += merged;
      // The verification, the copy, and the new checksum.
      this.read += bytesOf(run) + 2 * merged;
      Object.assign(run[0]!, { bytes: merged, parents: run.at(-1)!.parents });
      const gone = unneeded(this.all);
      this.all = this.all.filter((point) => !gone.includes(point));
    }
  }
}

void t.test('hourly points of ten weeks are thinned out as they come', async (t) => {
  const times = new Model().run(monday, 70 * 24).times.map((at) => new Date(at).toISOString().slice(5, 13));
  const days = ['02-16', '02-23', '03-02', '03-09', '03-10', '03-11', '03-12', '03-13', '03-14'];
  t.same(
    times.slice(0, -24),
    days.map((one) => `${one}T00`),
  );
  t.same([times.at(-24), times.at(-1)], ['03-15T00', '03-15T23']);
});

void t.test('the newest point stays, and so does the newest that can be restored', async (t) => {
  const model = Object.assign(new Model(), { retention: { keepDaily: 0, keepWeekly: 0 } }).run(
    monday,
    3,
    day,
  );
  t.same(model.times, [monday + 2 * day]);
  for (const days of [3, 4]) model.add(monday + days * day, 'damaged');
  t.same(model.times, [monday + 2 * day, monday + 4 * day]);
});

void t.test('a jump of the clock expires nothing, there or back', async (t) => {
  const now = monday + 850 * hour;
  for (const errorMs of [365 * day, 20 * hour, 3 * day, -5 * hour, -50 * 365 * day]) {
    const model = new Model().run(monday, 850);
    const before = model.times;
    model.add(now + errorMs + 1000);
    model.add(now + hour);
    t.same(model.times.slice(0, -2), before, `by ${errorMs / hour} h`);
    model.run(now + 2 * hour, 798);
    t.equal(model.times.length, 33, 'and its point expires in time');
  }
});

void t.test('a jump after a pause or another jump expires nothing', async (t) => {
  for (const gapMs of [3 * day, 365 * day]) {
    const model = new Model().run(monday, 850);
    const before = model.times;
    t.same(model.run(before.at(-1)! + gapMs, 3, gapMs).times.slice(0, -3), before);
  }
});

void t.test('points expire although the pauses between them vary', async (t) => {
  const office = new Model();
  for (let days = 0; days < 90; days++) if (days % 7 < 5) office.run(monday + days * day + 8 * hour, 8);
  t.equal(office.times.length, 8 + 6 + 3);
  t.equal(new Model().run(monday, 20, 30 * day).times.length, 7);
});

void t.test(
  'a year of hourly pruning writes at most 4 times and reads at most 15 times the changes',
  async (t) => {
    const points = 365 * 24;
    const disks = [
      { full: 500, disk: 500 },
      { full: 500, disk: Infinity },
      { full: 100_000, disk: Infinity },
    ];
    for (const sizes of disks) {
      const { written, read, longest } = new Model(sizes).run(monday, points);
      const cost = `writes ${(written / points).toFixed(1)}, reads ${(read / points).toFixed(1)}, chain ${longest}`;
      t.ok(
        written <= 4 * points && read <= 15 * points,
        `full image ${sizes.full}, disk ${sizes.disk}: ${cost}`,
      );
      t.ok(longest < bounds.backupChainMax);
    }
  },
);

for (const isClosed of [false, true]) {
  const name = `a backup each minute keeps hourly points and needs no new chain, ${isClosed ? 'closed' : 'open'}`;
  void t.test(name, async (t) => {
    const model = Object.assign(new Model({ full: 1e6, disk: 1e6 }), { isClosed });
    // Months of daily points have left expired ones in the chain.
    const begun = model.run(monday - hour / 2, 230, day).times.at(-1)! + hour;
    const { times, longest } = model.run(begun, 48 * 60, 60_000);
    const hours = Array.from({ length: 24 }, (_, index) => begun + (24 + index) * hour);
    t.same(
      hours.filter((at) => !times.includes(at)),
      [],
    );
    t.ok(longest < bounds.backupChainMax, `${longest} images`);
  });
}

void t.test('in a closed repository a flood of points expires nothing early', async (t) => {
  const keptAfter = (isClosed: boolean, flood: number): number[] => {
    const model = Object.assign(new Model(), { isClosed }).run(monday, 10, day);
    const end = model.run(model.times.at(-1)! + hour, 96, hour / 4).times.at(-1)!;
    model.run(end + 1000, flood, 1000).add(end + hour / 4);
    return model.times.filter((at) => at <= end);
  };
  t.same(keptAfter(true, 300), keptAfter(true, 0));
  t.same(keptAfter(true, 0), keptAfter(false, 0));
  t.ok(keptAfter(false, 300).length < keptAfter(false, 0).length, 'unlike in an open one');
});

void t.test('the rate limit allows only a short burst, also after a pause', async (t) => {
  const limit = new RateLimit(10);
  for (const begun of [0, hour]) {
    let now = begun;
    for (let count = 0; count < 100; count++) now += limit.delayMs(mebibyte, now);
    t.equal(Math.round(now - begun), 10_000 - bounds.backupBurstMs);
  }
});
