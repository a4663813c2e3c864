/**
 * Disk generations: what lets any two members resync only what changed, whoever was primary in between.
 *
 * Every checkpoint is a generation, numbered along a branch. A member that starts to send checkpoints forks a branch
 * with a random id, so numbers are never reused, not even by storage that was restored. Each member keeps its lineage,
 * and for each extent of its disks the generation in which it last changed, or a later one (extent-stamps.ts).
 * A target adopts both from its source.
 *
 * Two members' disks can then differ only where either has a stamp after their newest common generation.
 */
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { Branch, DiskHistory, ExtentRun } from '../wire/disk-history.js';
import { ExtentStamps } from './extent-stamps.js';

/** Of extents that were written since the last generation. */
export const unnumbered = Number.MAX_SAFE_INTEGER;
/** Of those that were last written before a mark. */
const marked = unnumbered - 1;

/** The newest generation in both lineages; 0: there is none. */
export function commonGeneration(ours: readonly Branch[], theirs: readonly Branch[]): number {
  let newest = 0;
  for (const [id, first, last] of ours) {
    const other = theirs.find(([otherId]) => otherId === id);
    const shared = other === undefined ? 0 : Math.min(last, other[2]);
    if (other !== undefined && shared >= Math.max(first, other[1])) newest = Math.max(newest, shared);
  }
  return newest;
}

export class DiskGenerations {
  private branches: readonly Branch[] = [];
  /** The branch that this process has forked, and may extend. */
  private ownBranch: number | null = null;
  /** In MiB. Extents are numbered through all disks, in their order. Only `grow` changes it. */
  sizes: readonly number[];
  private stamps: ExtentStamps;
  /** How many extents were reported as written, in all. */
  writes = 0;

  constructor(sizes: readonly number[]) {
    this.sizes = sizes;
    this.stamps = new ExtentStamps(sum(sizes));
  }

  get lineage(): readonly Branch[] {
    return this.branches;
  }

  get extents(): number {
    return this.stamps.length;
  }

  /** The guest has written to these extents. */
  written(runs: readonly ExtentRun[]): void {
    for (const [first, count] of runs) {
      this.stamps.fill(first, count, unnumbered);
      this.writes += count;
    }
  }

  /** The disks have changed in unknown places. */
  forget(): void {
    this.branches = [];
    this.ownBranch = null;
  }

  /** The disks as they are now become a generation. `id` names a new branch, should one be needed. */
  advance(id: number): void {
    const tip = this.branches.at(-1);
    const generation = (tip?.[2] ?? 0) + 1;
    if (tip === undefined) this.stamps = new ExtentStamps(this.extents);
    if (tip !== undefined && tip[0] === this.ownBranch) {
      this.branches = [...this.branches.slice(0, -1), [tip[0], tip[1], generation]];
    } else {
      this.branches = [...this.branches.slice(1 - bounds.diskBranchesMax), [id, generation, generation]];
      this.ownBranch = id;
    }
    this.clamp(generation);
  }

  /** Like `advance`, for disks with a lineage. False: they have none. */
  extend(newId: () => number): boolean {
    if (this.branches.length > 0) this.advance(this.ownBranch ?? newId());
    return this.branches.length > 0;
  }

  /** On a passive backup: the primary may make a generation of the disks as they are now. */
  mark(): void {
    this.clamp(marked);
  }

  /** It has: the disks at the mark are the last generation of `lineage`. */
  name(lineage: readonly Branch[]): void {
    if (commonGeneration(this.branches, lineage) === 0) return;
    const [, , generation] = lineage.at(-1)!;
    this.stamps.update(marked - 1, (stamp) => (stamp === marked ? generation : stamp));
    this.branches = lineage;
  }

  /** The extents that may have changed after `generation`, in ascending order. */
  changedSince(generation: number): ExtentRun[] {
    assert(generation > 0, 'changes are counted from a generation');
    return this.stamps.runsAfter(generation).map(([first, count]) => [first, count]);
  }

  /** Extents of one disk, numbered from its start, that have its newest stamp. */
  lastWritten(disk: number): number[] {
    const first = sum(this.sizes.slice(0, disk));
    const extents = this.stamps.newestOf(first, this.sizes[disk]!, bounds.deviceExtentsListed);
    return extents.map((extent) => extent - first);
  }

  /** What a member that shares generation `since` lacks of this history; 0: all of it. */
  export(since: number): DiskHistory {
    return { sizes: this.sizes, lineage: this.branches, since, runs: this.stamps.runsAfter(since) };
  }

  /** The disks here have become equal to those that the history is of. */
  adopt({ sizes, lineage, since, runs }: DiskHistory): void {
    assert(sizes.join() === this.sizes.join(), 'equal disks have equal sizes');
    this.clamp(since);
    for (const [first, count, stamp] of runs) this.stamps.fill(first, count, stamp);
    this.branches = lineage;
    this.ownBranch = null;
  }

  /** A disk has grown. `zeroed`: the new part reads as zeros, so it is equal on all members. */
  grow(disk: number, size: number, zeroed: boolean): void {
    const added = size - this.sizes[disk]!;
    assert(added >= 0, 'a disk does not shrink');
    const end = sum(this.sizes.slice(0, disk + 1));
    const stamps = new ExtentStamps(this.stamps.length + added);
    for (const [first, count, stamp] of this.stamps.runsAfter(0)) {
      const before = Math.min(Math.max(end - first, 0), count);
      stamps.fill(first, before, stamp);
      stamps.fill(first + before + added, count - before, stamp);
    }
    if (!zeroed) stamps.fill(end, added, unnumbered);
    this.stamps = stamps;
    this.sizes = this.sizes.with(disk, size);
  }

  private clamp(newest: number): void {
    this.stamps.update(newest, () => newest);
  }
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, one) => total + one, 0);
}
