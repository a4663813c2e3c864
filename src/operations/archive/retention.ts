/**
 * Which points of a repository are kept. No clock is read here, so nothing expires while backups fail.
 *
 * A repository has a time of its own, which follows the points' clocks but does not advance across a jump. It
 * orders the points, and gives their ages. A long pause looks like a jump, and is treated as one.
 */
import type { Timing } from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';

export interface Retention {
  readonly keepDaily: number;
  readonly keepWeekly: number;
}

export interface Timed {
  /** By its host's clock, in milliseconds since 1970. */
  readonly at: number;
  readonly timing: Timing;
}

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;
const weekMs = 7 * dayMs;

/** In UTC. Weeks begin on Monday, and 1970 began on a Thursday. */
export const hourOf = (at: number): number => Math.floor(at / hourMs);
export const dayOf = (at: number): number => Math.floor(at / dayMs);
export const weekOf = (at: number): number => Math.floor((dayOf(at) + 3) / 7);

/** Before the second point, daily backups are assumed. */
export const firstTiming: Timing = { gapMs: dayMs, aheadMs: 0, jump: false };

export function repositoryTime({ at, timing }: Timed): number {
  return at - timing.aheadMs;
}

/** Of a new point. `points`: the oldest first. */
export function timingAfter(points: readonly Timed[], at: number): Timing {
  const last = points.at(-1);
  if (last === undefined) return firstTiming;
  const gapMs = at - last.at;
  const jump = gapMs <= 0 || gapMs > 2 * usualGap(points) + bounds.backupClockSkewMs;
  return { gapMs, jump, aheadMs: jump ? at - repositoryTime(last) - 1 : last.timing.aheadMs };
}

/** The last gap that was no jump, a new interval, or a recurring pause such as a night or a weekend. */
function usualGap(points: readonly Timed[]): number {
  const gaps = points.slice(1).map(({ timing }) => timing.gapMs);
  return Math.max(
    (points.findLast(({ timing }) => !timing.jump)?.timing ?? firstTiming).gapMs,
    longestRecurring(gaps.slice(-bounds.backupSimilarGaps)),
    longestRecurring(gaps.filter((gap) => gap <= weekMs + dayMs)),
  );
}

/** Gaps within a factor of two are similar. 0: none has occurred often enough. */
function longestRecurring(gaps: readonly number[]): number {
  const sorted = gaps.toSorted((a, b) => b - a);
  return sorted.slice(bounds.backupSimilarGaps - 1).find((gap, index) => sorted[index]! <= 2 * gap) ?? 0;
}

/**
 * `points`: the oldest first. Kept are the recent ones, and the first of each of the last days and weeks that have any.
 * A point that cannot be restored never takes the place of one that can.
 */
export function expired<Point extends Timed & { readonly problem: string | null }>(
  points: readonly Point[],
  retention: Retention,
  isClosed = false,
): Point[] {
  const good = points.filter(({ problem }) => problem === null);
  const kept = new Set([...keptOf(points, retention, isClosed), ...keptOf(good, retention, isClosed)]);
  return points.filter((point) => !kept.has(point));
}

function keptOf(points: readonly Timed[], { keepDaily, keepWeekly }: Retention, isClosed: boolean): Timed[] {
  const ageMs = (point: Timed): number => repositoryTime(points.at(-1)!) - repositoryTime(point);
  const firstOfLast = (count: number, periodOf: (at: number) => number, periodMs: number): Timed[] => {
    const firsts = firstsOf(points, periodOf, 1);
    // A jump to the end of a day or a week makes a short one.
    return [...lastOf(firsts, count), ...firsts.filter((point) => ageMs(point) < (count - 1) * periodMs)];
  };
  const within = (spanMs: number, some: readonly Timed[]): Timed[] =>
    some.filter((point) => ageMs(point) < spanMs);
  // In a closed repository nothing counts from the newest point back, so no number of points can displace an earlier one.
  const recent = isClosed
    ? [within(hourMs, points), within(dayMs, firstsOf(points, hourOf, bounds.backupClosedPointsPerHour))]
    : [points, firstsOf(points, hourOf, 1)].map((some) =>
        lastOf(within(dayMs, some), bounds.backupRecentPoints),
      );
  return [
    ...recent.flat(),
    ...firstOfLast(keepDaily, dayOf, dayMs),
    ...firstOfLast(keepWeekly, weekOf, weekMs),
  ];
}

/** The first `count` points of each period. */
function firstsOf(points: readonly Timed[], periodOf: (at: number) => number, count: number): Timed[] {
  return points.filter(
    ({ at }, index) => index < count || periodOf(points[index - count]!.at) !== periodOf(at),
  );
}

/** Those that follow a jump are not counted, up to a bound. */
function lastOf(points: readonly Timed[], count: number): Timed[] {
  let first = points.length;
  for (let counted = 0, jumps = 0; first > 0 && counted < count;) {
    first--;
    if (!points[first]!.timing.jump || ++jumps > bounds.backupJumpsKept) counted++;
  }
  return points.slice(first);
}

/** Keeps what either keeps. null: that one is not known. */
export function longerOf(one: Retention | null, other: Retention | null): Retention | null {
  if (one === null || other === null) return one ?? other;
  return {
    keepDaily: Math.max(one.keepDaily, other.keepDaily),
    keepWeekly: Math.max(one.keepWeekly, other.keepWeekly),
  };
}
