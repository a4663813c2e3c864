/** An incremental backup names every extent in which its snapshot differs from the last point, whichever member it reads. */
import t from 'tap';

import { baseGeneration, changesSince, type DiskHistory } from '../../src/guest/disk-changes.js';
import { commonGeneration, DiskGenerations } from '../../src/guest/generations.js';
import { Random } from '../../src/lib/random.js';

const sizes = [40, 24];
const extents = 64;
let serial = 0;

class Member {
  generations = new DiskGenerations(sizes);
  disk = new Array<number>(extents).fill(0);

  write(extent: number): void {
    this.disk[extent] = ++serial;
    this.generations.written([[extent, 1]]);
  }

  resync(target: Member): void {
    const common = commonGeneration(this.generations.lineage, target.generations.lineage);
    this.generations.advance(++serial);
    target.generations.adopt(this.generations.export(common));
    target.disk = [...this.disk];
  }
}

interface Point {
  readonly disk: readonly number[];
  readonly history: DiskHistory;
  /** How many extents were read; null: all. */
  readonly read: number | null;
}

/** `meanwhile` runs before and after the snapshot. */
function backUp(
  member: Member,
  last: Point | null,
  meanwhile: () => void,
  snapshots: number[][] = [],
): Point {
  const { lineage } = member.generations;
  meanwhile();
  const snapshot = [...member.disk];
  snapshots.push(snapshot);
  meanwhile();
  const earlier = last?.history ?? null;
  const now = member.generations.export(baseGeneration(earlier, lineage, sizes));
  const { extents: changed, history } = changesSince(earlier, lineage, now);
  if (changed === null) return { disk: snapshot, history, read: null };
  const read = changed.flatMap((runs, disk) =>
    runs.flatMap(([first, count]) => Array.from({ length: count }, (_, at) => disk * sizes[0]! + first + at)),
  );
  return {
    disk: last!.disk.map((old, at) => (read.includes(at) ? snapshot[at]! : old)),
    history,
    read: read.length,
  };
}

void t.test(
  'through failovers, diverging spares and generations that begin during the snapshot',
  async (t) => {
    const counts = { incremental: 0, wrong: 0, read: 0 };
    for (let seed = 1; seed <= 200; seed++) {
      const random = new Random(seed);
      const members = [new Member(), new Member(), new Member()];
      let primary = members[0]!;
      let point: Point | null = null;
      for (const other of members.slice(1)) primary.resync(other);
      for (let step = 0; step < 120; step++) {
        const [one, action] = [random.pick(members), random.below(12)];
        if (action < 6) one.write(random.below(extents));
        else if (action < 9 && one !== primary) primary.resync(one);
        else if (action === 9) primary = one;
        if (action < 10) continue;
        if (one === primary) one.generations.advance(++serial);
        else primary.resync(one);
        const snapshots: number[][] = [];
        const meanwhile = (): void => {
          if (random.chance(0.5)) one.write(random.below(extents));
          if (one === primary && random.chance(0.5)) one.generations.advance(++serial);
        };
        point = backUp(one, point, meanwhile, snapshots);
        counts.wrong += Number(point.disk.join() !== snapshots[0]!.join());
        counts.incremental += Number(point.read !== null);
        counts.read += point.read ?? 0;
      }
    }
    t.equal(counts.wrong, 0);
    t.ok(counts.incremental > 3000, `${counts.incremental} were incremental`);
    t.ok(counts.read / counts.incremental < extents / 8, 'and read little');
  },
);

void t.test('what cannot be told is read in full', async (t) => {
  const member = new Member();
  const calm = (): void => undefined;
  t.same(backUp(member, null, calm).history.lineage, [], 'disks without a generation give no history');
  member.generations.advance(++serial);
  const first = backUp(member, null, calm);
  t.equal(backUp(member, first, calm).read, 0);
  t.equal(backUp(member, { ...first, history: { ...first.history, sizes: [extents] } }, calm).read, null);
  const crashed = backUp(member, first, () => member.generations.forget());
  t.same([crashed.read, crashed.history.lineage], [null, []]);
});

void t.test('a disk that has grown keeps its place', async (t) => {
  const generations = new DiskGenerations(sizes);
  generations.advance(1);
  const earlier = generations.export(0);
  generations.written([[41, 1]]);
  generations.grow(0, 50, false);
  const { extents: changed } = changesSince(earlier, generations.lineage, generations.export(1));
  t.same(changed, [[[40, 10]], [[1, 1]]]);
});

void t.test('nearby writes to a large disk are not joined', async (t) => {
  const generations = new DiskGenerations([2 ** 20]);
  generations.advance(1);
  const earlier = generations.export(0);
  const written = [3, 6, 9].map((extent) => [extent, 1] as const);
  generations.written(written);
  t.same(changesSince(earlier, generations.lineage, generations.export(1)).extents, [written]);
});
