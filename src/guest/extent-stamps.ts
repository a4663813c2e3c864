/**
 * A number for each extent of the disks. Extents are kept in blocks, of which only the mixed ones are spelled out, so
 * finding or changing recent stamps costs what was written and not what the disks hold.
 */
import { assert } from '../lib/assert.js';
import type { StampRun } from '../wire/disk-history.js';

const blockExtents = 1024;

export class ExtentStamps {
  readonly length: number;
  /** By block. */
  private readonly newest: Float64Array;
  /** By block; absent: all its extents have its newest stamp. */
  private readonly mixed = new Map<number, Float64Array>();

  constructor(length: number) {
    this.length = length;
    this.newest = new Float64Array(Math.ceil(length / blockExtents));
  }

  fill(first: number, count: number, stamp: number): void {
    const end = first + count;
    assert(first >= 0 && end <= this.length, 'stamps are of extents of the disks');
    for (let at = first; at < end;) {
      const block = Math.floor(at / blockExtents);
      const base = block * blockExtents;
      const until = Math.min(end, base + blockExtents);
      this.fillBlock(block, at - base, until - base, stamp);
      at = until;
    }
  }

  /** Each stamp after `oldest` becomes what `change` makes of it. */
  update(oldest: number, change: (stamp: number) => number): void {
    const changed = (stamp: number): number => (stamp > oldest ? change(stamp) : stamp);
    for (let block = 0; block < this.newest.length; block++) {
      if (this.newest[block]! <= oldest) continue;
      const stamps = this.mixed.get(block);
      if (stamps === undefined) this.newest[block] = changed(this.newest[block]!);
      else this.store(block, stamps.map(changed));
    }
  }

  /** The longest runs of equal stamps after `oldest`, in ascending order. */
  runsAfter(oldest: number): StampRun[] {
    const runs: [number, number, number][] = [];
    const add = (first: number, count: number, stamp: number): void => {
      const last = runs.at(-1);
      if (last?.[2] === stamp && last[0] + last[1] === first) last[1] += count;
      else if (stamp > oldest) runs.push([first, count, stamp]);
    };
    for (let block = 0; block < this.newest.length; block++) {
      if (this.newest[block]! <= oldest) continue;
      const base = block * blockExtents;
      const stamps = this.mixed.get(block);
      if (stamps === undefined) add(base, this.sizeOf(block), this.newest[block]!);
      else for (let at = 0; at < stamps.length; at++) add(base + at, 1, stamps[at]!);
    }
    return runs;
  }

  /** The first `most` extents of the range that have its newest stamp, unless that is 0. */
  newestOf(first: number, count: number, most: number): number[] {
    let [newest, extents] = [1, [] as number[]];
    const end = first + count;
    for (let block = Math.floor(first / blockExtents); block * blockExtents < end; block++) {
      const bound = this.newest[block]!;
      if (bound < newest || (bound === newest && extents.length === most)) continue;
      const base = block * blockExtents;
      const stamps = this.mixed.get(block);
      for (let at = Math.max(first, base); at < Math.min(end, base + blockExtents); at++) {
        const stamp = stamps?.[at - base] ?? bound;
        if (stamp > newest) [newest, extents] = [stamp, []];
        if (stamp === newest && extents.length < most) extents.push(at);
      }
    }
    return extents;
  }

  private sizeOf(block: number): number {
    return Math.min(blockExtents, this.length - block * blockExtents);
  }

  private fillBlock(block: number, from: number, until: number, stamp: number): void {
    const before = this.newest[block]!;
    if (until - from === this.sizeOf(block)) {
      this.mixed.delete(block);
      this.newest[block] = stamp;
      return;
    }
    const stamps = this.mixed.get(block) ?? new Float64Array(this.sizeOf(block)).fill(before);
    const lowers = stamp < before && stamps.subarray(from, until).includes(before);
    this.mixed.set(block, stamps.fill(stamp, from, until));
    if (lowers) this.store(block, stamps);
    else this.newest[block] = Math.max(before, stamp);
  }

  private store(block: number, stamps: Float64Array): void {
    let [oldest, newest] = [Infinity, 0];
    for (const stamp of stamps) {
      oldest = Math.min(oldest, stamp);
      newest = Math.max(newest, stamp);
    }
    this.newest[block] = newest;
    if (oldest === newest) this.mixed.delete(block);
    else this.mixed.set(block, stamps);
  }
}
