/** Disk generations against a plain model of the disks' contents. */
import t from 'tap';

import { commonGeneration, DiskGenerations } from '../../src/guest/generations.js';
import { Random } from '../../src/lib/random.js';

const extents = 64;

class Member {
  disk = new Array<number>(extents).fill(0);
  generations = new DiskGenerations([24, 40]);

  write(extent: number, value: number): void {
    this.disk[extent] = value;
    this.generations.written([[extent, 1]]);
  }

  /** As after a clean stop. */
  stored(): Member {
    const copy = new Member();
    copy.disk = [...this.disk];
    copy.generations.adopt(this.generations.export(0));
    return copy;
  }

  /** Returns the extents that were compared. */
  resync(target: Member, id: number): number[] {
    const common = commonGeneration(target.generations.lineage, this.generations.lineage);
    const maps = common === 0 ? null : [this, target].map((one) => one.generations.changedSince(common));
    const compared = [...this.disk.keys()].filter(
      (at) => maps?.flat().some(([first, count]) => first <= at && at < first + count) ?? true,
    );
    for (const at of compared) target.disk[at] = this.disk[at]!;
    this.generations.advance(id);
    target.generations.adopt(this.generations.export(common));
    return compared;
  }
}

void t.test('two backups that never met compare only what changed', async (t) => {
  const [a, b, c] = [new Member(), new Member(), new Member()];
  t.equal(a.resync(b, 1).length, extents);
  a.write(3, 1);
  t.equal(a.resync(c, 2).length, extents);
  b.write(40, 2);
  t.same(b.stored().resync(c, 3), [3, 40]);
});

void t.test('passive backups follow the generations that the primary makes of anchors', async (t) => {
  const all = [new Member(), new Member(), new Member()] as const;
  const [primary, b, c] = all;
  primary.resync(b, 1);
  primary.resync(c, 2);
  for (const member of all) for (const extent of [3, 5]) member.write(extent, 1);
  for (const { generations } of [b, c]) generations.mark();
  t.ok(primary.generations.extend(() => 9));
  // The next epoch overtakes the mail, and reaches one of them only.
  b.write(5, 2);
  for (const { generations } of [b, c]) generations.assignGeneration(primary.generations.lineage);
  t.same(c.stored().resync(b.stored(), 3), [5]);
});

void t.test('a new primary that continues the stream forks the lineage at its first anchor', async (t) => {
  const [old, primary, backup] = [new Member(), new Member(), new Member()];
  t.notOk(
    primary.generations.extend(() => 9),
    'disks without a lineage get none from an anchor',
  );
  old.resync(primary, 1);
  old.resync(backup, 2);
  old.write(7, 1);
  for (const member of [primary, backup]) member.write(3, 1);
  backup.generations.mark();
  t.ok(primary.generations.extend(() => 9));
  backup.generations.assignGeneration(primary.generations.lineage);
  t.same(backup.stored().resync(primary.stored(), 3), []);
  t.same(backup.stored().resync(old.stored(), 4), [3, 7]);
});

void t.test('a disk that grows keeps its history', async (t) => {
  const generations = new DiskGenerations([4, 4]);
  generations.advance(1);
  generations.written([
    [1, 1],
    [5, 1],
  ]);
  generations.grow(0, 8, true);
  generations.grow(1, 6, false);
  t.same(generations.changedSince(1), [
    [1, 1],
    [9, 1],
    [12, 2],
  ]);
});

void t.test('disks are equal after every resync, through forks, crashes and restores', async (t) => {
  const random = new Random(1);
  const members = Array.from({ length: 5 }, () => new Member());
  let [snapshot, partial, differing] = [new Member(), 0, 0];
  for (let step = 1; step <= 50_000; step++) {
    const at = random.below(members.length);
    const [one, other] = [members[at]!, random.pick(members)];
    one.write(random.below(extents), step);
    if (one !== other && random.chance(0.5)) {
      if (one.resync(other, step).length < extents / 2) partial++;
      if (one.disk.join() !== other.disk.join()) differing++;
    }
    if (random.chance(0.01)) {
      one.disk[random.below(extents)] = -step;
      one.generations.forget();
    }
    if (random.chance(0.05)) snapshot = one.stored();
    if (random.chance(0.02)) members[at] = snapshot.stored();
  }
  t.equal(differing, 0);
  t.ok(partial > 10_000, `${partial} resyncs compared less than half`);
});
