/**
 * Stores a stamp (a generation number) for each extent of the disks, in a fixed amount of memory.
 *
 * Neighbouring extents share one stamp in a cell, and cells span more extents on larger disks. In addition, a
 * bounded number of extents have a newer, exact stamp of their own. An extent's stamp may therefore be too
 * new, but never too old. That costs a needless comparison, and loses no data.
 */
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import type { StampRun } from '../wire/disk-history.js';

/** A write of more extents than this within one cell sets the generation of the entire cell. */
const exactRunMax = 64;

/** How many extents share a cell on disks with so many extents. */
export function cellExtentsOf(extents: number): number {
  return 2 ** Math.max(0, Math.ceil(Math.log2(extents / bounds.diskStampCells)));
}

export class ExtentStamps {
  readonly length: number;
  private readonly cellExtents: number;
  private readonly cells: Float64Array;
  /** Generation numbers of single extents. The newer of an extent's own number and its cell's applies. */
  private readonly exact = new Map<number, number>();

  constructor(length: number) {
    this.length = length;
    this.cellExtents = cellExtentsOf(length);
    this.cells = new Float64Array(Math.ceil(length / this.cellExtents));
  }

  /** Sets the generation of `count` extents from `first` on. An extent that has a newer one keeps it. */
  fill(first: number, count: number, stamp: number): void {
    const end = first + count;
    assert(first >= 0 && end <= this.length, 'stamps are of extents of the disks');
    for (let at = first; at < end;) {
      const cell = this.cellOf(at);
      const until = Math.min(end, this.endOf(cell));
      const coversCell = at === cell * this.cellExtents && until === this.endOf(cell);
      if (coversCell || until - at > exactRunMax) this.raiseCell(cell, stamp);
      else if (stamp > this.cells[cell]!) this.fillExactly(at, until, stamp);
      at = until;
    }
  }

  at(extent: number): number {
    return Math.max(this.cells[this.cellOf(extent)]!, this.exact.get(extent) ?? 0);
  }

  /** Replaces each stamp newer than `oldest` by `change(stamp)`. `change` must preserve the stamps' order. */
  update(oldest: number, change: (stamp: number) => number): void {
    const { cells, exact } = this;
    for (let cell = 0; cell < cells.length; cell++)
      if (cells[cell]! > oldest) cells[cell] = change(cells[cell]!);
    for (const [extent, stamp] of exact) if (stamp > oldest) exact.set(extent, change(stamp));
  }

  /** Returns the maximal runs of extents that share a stamp newer than `oldest`, in ascending order. */
  runsAfter(oldest: number): StampRun[] {
    const runs: [number, number, number][] = [];
    let at = 0;
    const add = (until: number, stamp: number): void => {
      if (until > at && stamp > oldest) {
        const last = runs.at(-1);
        if (last?.[2] === stamp && last[0] + last[1] === at) last[1] += until - at;
        else runs.push([at, until - at, stamp]);
      }
      at = until;
    };
    const extents = this.exactAfter(oldest);
    for (let cell = 0, next = 0; cell < this.cells.length; cell++) {
      const end = this.endOf(cell);
      for (; next < extents.length && extents[next]! < end; next++) {
        add(extents[next]!, this.cells[cell]!);
        add(at + 1, this.exact.get(at)!);
      }
      add(end, this.cells[cell]!);
    }
    return runs;
  }

  /**
   * Returns up to `most` extents that have the newest stamp in the range, or none if all stamps are 0.
   * Extents with an exact stamp come first, because only they are certain to have been written then.
   */
  newestOf(first: number, count: number, most: number): number[] {
    const end = first + count;
    const cells = this.cells.subarray(this.cellOf(first), this.cellOf(end - 1) + 1);
    const exact = [...this.exact].filter(([extent]) => extent >= first && extent < end);
    const ofCells = cells.reduce((stamp, one) => Math.max(stamp, one), 1);
    const newest = exact.reduce((stamp, [, one]) => Math.max(stamp, one), ofCells);
    const extents = new Set(exact.filter(([, stamp]) => stamp === newest).map(([extent]) => extent));
    for (let at = first; at < end && extents.size < most;) {
      if (this.cells[this.cellOf(at)] === newest) extents.add(at++);
      else at = this.endOf(this.cellOf(at));
    }
    return [...extents].slice(0, most);
  }

  private cellOf(extent: number): number {
    return Math.floor(extent / this.cellExtents);
  }

  private endOf(cell: number): number {
    return Math.min((cell + 1) * this.cellExtents, this.length);
  }

  private raiseCell(cell: number, stamp: number): void {
    if (stamp > this.cells[cell]!) this.cells[cell] = stamp;
  }

  /** The extents whose exact stamp is newer than both `oldest` and their cell's stamp, in ascending order. */
  private exactAfter(oldest: number): Uint32Array {
    const extents: number[] = [];
    for (const [extent, stamp] of this.exact)
      if (stamp > oldest && stamp > this.cells[this.cellOf(extent)]!) extents.push(extent);
    return Uint32Array.from(extents).sort();
  }

  private fillExactly(first: number, end: number, stamp: number): void {
    for (let at = first; at < end; at++) if (stamp > (this.exact.get(at) ?? 0)) this.exact.set(at, stamp);
    if (this.exact.size > bounds.diskStampsExact) this.forgetOlderHalf();
  }

  private forgetOlderHalf(): void {
    const stamps = Float64Array.from(this.exact.values()).sort();
    const half = stamps.length >> 1;
    const median = stamps[half]!;
    let equal = half - stamps.indexOf(median);
    for (const [extent, stamp] of this.exact) {
      if (stamp > median || (stamp === median && equal-- <= 0)) continue;
      this.raiseCell(this.cellOf(extent), stamp);
      this.exact.delete(extent);
    }
  }
}
