/** Which points of a repository are kept. */
import { bounds } from '../../lib/bounds.js';

export interface Retention {
  readonly keepDaily: number;
  readonly keepWeekly: number;
}

const dayMs = 86_400_000;

/** In UTC. Weeks begin on Monday, and 1970 began on a Thursday. */
const dayOf = (at: number): number => Math.floor(at / dayMs);
const weekOf = (at: number): number => Math.floor((dayOf(at) + 3) / 7);

/**
 * `points`: the oldest first. Kept are those of the last 24 hours, and the first of each of the last days and weeks that have
 * any. All counts back from the newest point, so nothing expires while backups fail.
 */
export function expired<Point extends { readonly at: number }>(
  points: readonly Point[],
  { keepDaily, keepWeekly }: Retention,
): Point[] {
  const newest = points.at(-1)?.at ?? 0;
  const firstOfLast = (count: number, periodOf: (at: number) => number): Point[] => {
    const firsts = points.filter(
      ({ at }, index) => index === 0 || periodOf(points[index - 1]!.at) !== periodOf(at),
    );
    return firsts.slice(Math.max(firsts.length - count, 0));
  };
  const kept = new Set([
    ...points.filter(({ at }) => newest - at < dayMs).slice(-bounds.backupRecentPoints),
    ...firstOfLast(keepDaily, dayOf),
    ...firstOfLast(keepWeekly, weekOf),
  ]);
  return points.filter((point) => !kept.has(point));
}
