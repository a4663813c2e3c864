/**
 * Computes which extents an incremental `falcon backup` has to read. A backup point stores the history of its
 * disks as a member does (generations.ts), so the same rule holds: two states can differ only where either
 * has a stamp after their newest common generation.
 */
import { type Branch, type DiskHistory, type ExtentRun, isDiskHistory } from '../wire/disk-history.js';
import { commonGeneration, DiskGenerations, unnumbered } from './generations.js';

export { isDiskHistory };
export type { Branch, DiskHistory };

export interface DiskChanges {
  /**
   * For each disk, the extents that may differ from the earlier `falcon backup`, in ascending order; null:
   * any extent may differ.
   */
  readonly extents: readonly (readonly ExtentRun[])[] | null;
  /** The disks' change history, to be stored with the new backup. */
  readonly history: DiskHistory;
}

export function unknownHistory(sizes: readonly number[]): DiskHistory {
  return { sizes, lineage: [], since: 0, runs: [] };
}

/**
 * Returns the generation from which changes count, or 0 if the disks must be read in full. `sizes`: the
 * disks' current sizes, in MiB.
 */
export function baseGeneration(
  earlier: DiskHistory | null,
  lineage: readonly Branch[],
  sizes: readonly number[],
): number {
  const fits =
    earlier?.sizes.length === sizes.length && earlier.sizes.every((size, at) => size <= sizes[at]!);
  return fits ? commonGeneration(earlier.lineage, lineage) : 0;
}

/**
 * Compares a replica's disk snapshot with the `earlier` stored backup.
 *
 * `lineage` was read before the snapshot, so the snapshot contains all of its generations. `now` is the
 * replica's history read after the snapshot, so it includes every further change in the snapshot. It must
 * reach back at least to `baseGeneration`.
 */
export function changesSince(
  earlier: DiskHistory | null,
  lineage: readonly Branch[],
  now: DiskHistory,
): DiskChanges {
  const { sizes } = now;
  const isUnbroken = commonGeneration(lineage, now.lineage) === lineage.at(-1)?.[2];
  if (!isUnbroken) return { extents: null, history: unknownHistory(sizes) };
  const since = baseGeneration(earlier, lineage, sizes);
  if (earlier === null || since === 0) return { extents: null, history: { ...now, lineage } };
  const point = new DiskGenerations(earlier.sizes);
  point.adopt(earlier);
  for (const [disk, size] of sizes.entries()) if (size > earlier.sizes[disk]!) point.grow(disk, size, true);
  const runs = now.runs.filter(([, , stamp]) => stamp > since);
  const changed = mergeRuns([...point.export(since).runs, ...runs].map(([first, count]) => [first, count]));
  point.adopt({ sizes, lineage, since, runs });
  return { extents: byDisk(changed, sizes), history: point.export(0) };
}

/** The same history for disks that have grown to `sizes`, by zeros. */
export function resizedHistory(history: DiskHistory, sizes: readonly number[]): DiskHistory {
  return generationsOf(history, sizes).export(0);
}

/**
 * The history of another set of disks. `origins` has the index of each in `history`, or -1 for a new disk of that size in
 * `sizes`. A new disk counts as written everywhere.
 */
export function historyOfDisks(
  history: DiskHistory,
  origins: readonly number[],
  sizes: readonly number[],
): DiskHistory {
  const own = origins.map((origin, disk) => history.sizes[origin] ?? sizes[disk]!);
  const startOf = (all: readonly number[], disk: number): number =>
    all.slice(0, disk).reduce((sum, size) => sum + size, 0);
  const runs = origins.flatMap((origin, disk): DiskHistory['runs'] => {
    const [to, size] = [startOf(own, disk), own[disk]!];
    if (origin < 0) return [[to, size, unnumbered]];
    const from = startOf(history.sizes, origin);
    return history.runs.flatMap(([first, count, stamp]): DiskHistory['runs'] => {
      const [start, end] = [Math.max(first - from, 0), Math.min(first - from + count, size)];
      return start < end ? [[to + start, end - start, stamp]] : [];
    });
  });
  return { ...history, sizes: own, runs };
}

/**
 * For each disk, the extents in which two states may differ; null: in any. `sizes` are at least those of both, and
 * each reads as zeros beyond its own.
 */
export function extentsBetween(
  one: DiskHistory,
  other: DiskHistory,
  sizes: readonly number[],
): ExtentRun[][] | null {
  const common = commonGeneration(one.lineage, other.lineage);
  if (common === 0) return null;
  const changed = [one, other].flatMap((history) => generationsOf(history, sizes).changedSince(common));
  return byDisk(mergeRuns(changed), sizes);
}

/**
 * The history of disks that were made equal to a point. They get a generation of their own, on the new branch `id`:
 * the point may have writes beyond its last generation, and the numbers after that one belong to other contents.
 */
export function historyFrom(point: DiskHistory, sizes: readonly number[], id: number): DiskHistory {
  const generations = generationsOf(point, sizes);
  generations.advance(id);
  return generations.export(0);
}

/** The last generation, if the disks have not changed since. Disks with the same one are equal. */
export function exactGeneration({ lineage, runs }: DiskHistory): string | null {
  const [id, , last] = lineage.at(-1) ?? [];
  return last === undefined || runs.some(([, , stamp]) => stamp > last) ? null : `${id}/${last}`;
}

function generationsOf(history: DiskHistory, sizes: readonly number[]): DiskGenerations {
  const generations = new DiskGenerations(history.sizes);
  generations.adopt(history);
  for (const [disk, size] of sizes.entries())
    if (size > history.sizes[disk]!) generations.grow(disk, size, true);
  return generations;
}

function mergeRuns(runs: readonly ExtentRun[]): ExtentRun[] {
  const result: [number, number][] = [];
  for (const [first, count] of runs.toSorted((a, b) => a[0] - b[0])) {
    const last = result.at(-1);
    if (last !== undefined && first <= last[0] + last[1])
      last[1] = Math.max(last[1], first + count - last[0]);
    else result.push([first, count]);
  }
  return result;
}

function byDisk(runs: readonly ExtentRun[], sizes: readonly number[]): ExtentRun[][] {
  let end = 0;
  return sizes.map((size) => {
    const start = (end += size) - size;
    return runs.flatMap(([first, count]): ExtentRun[] => {
      const [from, until] = [Math.max(first, start), Math.min(first + count, end)];
      return from < until ? [[from - start, until - from]] : [];
    });
  });
}
