/**
 * Disk generations let any two members resync only what has changed, whoever was primary in between.
 *
 * Every checkpoint is a generation, and generations are numbered along a branch. A member that starts to send
 * checkpoints forks a new branch with a random id, so a branch and number are never reused, not even after
 * storage was restored. Each member keeps its lineage, which is the list of branches that led to its disks.
 * For each extent it also keeps a stamp: the generation in which the extent last changed, or a later one
 * (extent-stamps.ts). The target of a resync adopts lineage and stamps from its source.
 *
 * Two members' disks can then differ only where either has a stamp after their newest common generation.
 */
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { Branch, DiskHistory, ExtentRun } from '../wire/disk-history.js';
import { ExtentStamps } from './extent-stamps.js';

/** The placeholder generation number of extents that were written since the last checkpoint. */
export const unnumbered = Number.MAX_SAFE_INTEGER;
/** The placeholder generation of extents written since the last checkpoint, but before a call of `mark`. */
const marked = unnumbered - 1;

/** The newest disk generation (checkpoint number) that both histories contain; 0: there is none. */
export function commonGeneration(ours: readonly Branch[], theirs: readonly Branch[]): number {
  let newest = 0;
  for (const [id, first, last] of ours) {
    const other = theirs.find(([otherId]) => otherId === id);
    const shared = other === undefined ? 0 : Math.min(last, other[2]);
    if (other !== undefined && shared >= Math.max(first, other[1])) newest = Math.max(newest, shared);
  }
  return newest;
}

/** The history after disks of `sizes` MiB were appended. Members compare those, and only what has changed of the others. */
export function withAddedDisks(history: DiskHistory, sizes: readonly number[]): DiskHistory {
  if (sizes.length === 0) return history;
  const runs = [...history.runs, [sum(history.sizes), sum(sizes), unnumbered] as const];
  return { ...history, sizes: [...history.sizes, ...sizes], runs };
}

export class DiskGenerations {
  private branches: readonly Branch[] = [];
  /** The branch of the disks' history that this process has forked, and may extend. */
  private ownBranch: number | null = null;
  /**
   * The size of each disk in MiB. Only `grow` changes it. Extents are numbered consecutively across all
   * disks, in this order.
   */
  sizes: readonly number[];
  private stamps: ExtentStamps;
  /** Running total of the extents that were reported as written. */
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

  /** Records that the guest has written to these extents. */
  written(runs: readonly ExtentRun[]): void {
    for (const [first, count] of runs) {
      this.stamps.fill(first, count, unnumbered);
      this.writes += count;
    }
  }

  /**
   * Discards the lineage (the list of past disk generations), because the disks have changed in unknown
   * places.
   */
  forget(): void {
    this.branches = [];
    this.ownBranch = null;
  }

  /** Makes the disks' current contents a new generation. `id` names a new branch, if one is needed. */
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

  /** Makes the disks' contents a new generation, unless they have no earlier one. Returns whether it did. */
  extend(newId: () => number): boolean {
    if (this.branches.length > 0) this.advance(this.ownBranch ?? newId());
    return this.branches.length > 0;
  }

  /**
   * On a passive backup: remembers which extents have been written so far, because the primary may make a
   * generation of this state. If it does, `assignGeneration` follows.
   */
  mark(): void {
    this.clamp(marked);
  }

  /**
   * On a passive backup: records that the disks' state at the last `mark` has become the last generation of
   * the primary's `lineage`.
   */
  assignGeneration(lineage: readonly Branch[]): void {
    if (commonGeneration(this.branches, lineage) === 0) return;
    const [, , generation] = lineage.at(-1)!;
    this.stamps.update(marked - 1, (stamp) => (stamp === marked ? generation : stamp));
    this.branches = lineage;
  }

  /** The generation in which the extent last changed, or a later one. */
  stampOf(extent: number): number {
    return this.stamps.at(extent);
  }

  /** The extents that may have changed after `generation`, in ascending order. */
  changedSince(generation: number): ExtentRun[] {
    assert(generation > 0, 'changes are counted from a generation');
    return this.stamps.runsAfter(generation).map(([first, count]) => [first, count]);
  }

  /**
   * Returns some of the extents of one disk that were written most recently, numbered from that disk's start.
   */
  lastWritten(disk: number): number[] {
    const first = sum(this.sizes.slice(0, disk));
    const extents = this.stamps.newestOf(first, this.sizes[disk]!, bounds.deviceExtentsListed);
    return extents.map((extent) => extent - first);
  }

  /** Returns the part of the history that a member with generation `since` lacks. 0 exports all of it. */
  export(since: number): DiskHistory {
    return { sizes: this.sizes, lineage: this.branches, since, runs: this.stamps.runsAfter(since) };
  }

  /** Adopts another member's history, after the local disks have become equal to that member's. */
  adopt({ sizes, lineage, since, runs }: DiskHistory): void {
    assert(sizes.join() === this.sizes.join(), 'equal disks have equal sizes');
    this.clamp(since);
    for (const [first, count, stamp] of runs) this.stamps.fill(first, count, stamp);
    this.branches = lineage;
    this.ownBranch = null;
  }

  /** Records that a disk has grown. `zeroed`: the new part reads as zeros, so it is equal on all members. */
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
