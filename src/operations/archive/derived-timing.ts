/**
 * The timing (retention.ts) of points from earlier releases, which record none. It is derived at each reading from the points that
 * are left, so it is fitted between the recorded timings: pruning must not change the order.
 */
import type { Timing } from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';
import { repositoryTime, type Timed, timingAfter } from './retention.js';

export interface StoredPoint {
  readonly at: number;
  readonly timing: Timing | undefined;
  /** The time of the point that it builds on. */
  readonly parentAt: number | undefined;
}

/** The timing of each point, by its time. `points`: sorted by that time. */
export function deriveTimings(points: readonly StoredPoint[]): Map<number, Timing> {
  const timed: Timed[] = [];
  let runStart = 0;
  const endRun = (next?: Timed): void => {
    timed.push(...fitted(timed.splice(runStart), runStart === 0, next));
    if (next !== undefined) runStart = timed.push(next);
  };
  for (const { at, timing } of inOrderMade(points)) {
    if (timing !== undefined) endRun({ at, timing });
    else timed.push({ at, timing: timingAfter(timed.slice(-bounds.backupChainMax), at) });
  }
  endRun();
  return new Map(timed.map(({ at, timing }) => [at, timing]));
}

/** A point without timing follows its parent. It precedes all with later names, and the one whose gap begins at it. */
function inOrderMade(points: readonly StoredPoint[]): StoredPoint[] {
  const ranks = new Map<number | undefined, number>();
  const successors = new Map<number, number>();
  for (const { at, timing, parentAt } of points) {
    const rank =
      timing === undefined ? Math.max(at, ranks.get(parentAt) ?? at) : repositoryTime({ at, timing });
    ranks.set(at, rank);
    if (timing?.jump === true) successors.set(at - timing.gapMs, rank);
  }
  let limit = Infinity;
  for (const { at, timing } of points.toReversed()) {
    limit = Math.min(limit, ranks.get(at)!, (successors.get(at) ?? Infinity) - 1);
    if (timing === undefined) ranks.set(at, limit);
  }
  return points.toSorted((a, b) => ranks.get(a.at)! - ranks.get(b.at)!);
}

/** Makes a run of derived timings end before `next`. The first run is anchored at its end, since its beginning expires. */
function fitted(run: readonly Timed[], isFirst: boolean, next: Timed | undefined): Timed[] {
  const last = run.at(-1);
  if (last === undefined) return [];
  const end = next === undefined ? Infinity : repositoryTime(next);
  const anchor = Math.min(last.at - Math.min(next?.timing.aheadMs ?? 0, 0), end - 1);
  const shiftMs = isFirst ? repositoryTime(last) - anchor : 0;
  return run.map(({ at, timing }, index) => {
    const latest = end - (run.length - index);
    return { at, timing: { ...timing, aheadMs: Math.max(timing.aheadMs + shiftMs, at - latest) } };
  });
}
