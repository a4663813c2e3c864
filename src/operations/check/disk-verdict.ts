/**
 * Decides whose disk is damaged, after the backups' disks were compared with the primary's.
 *
 * Damage spreads: a member that is resynced from a host with a damaged page gets that page too. So two equal
 * disks are evidence only if neither can have been copied from the other since the damage.
 */
import type { DiskCheckResult } from '../../api/admin/status.js';

export interface DiskVerdict {
  /** Hosts that are damaged somewhere where others are not. */
  readonly damaged: readonly string[];
  /** Backups that differ from the primary, where it is unknown which side is right. */
  readonly open: readonly string[];
}

type Place = DiskCheckResult['first'][number];
/** When all of a host's disks were last made, or found, equal to another one's, in ms since 1970; 0: never. Missing: it cannot be asked. */
type EqualAt = ReadonlyMap<string, number>;

/** Images that were synced within this time of each other are assumed to share no damage. */
const togetherMs = 3_600_000;

export function judgeDisks(results: readonly DiskCheckResult[], equalAt: EqualAt): DiskVerdict {
  const damaged = new Set<string>();
  const open = new Set<string>();
  for (const result of results) {
    for (const place of result.first) {
      const targets = (differ: boolean): string[] =>
        results.filter((other) => differsAt(other, place) === differ).map(({ target }) => target);
      const [as, otherwise] = [[result.source, ...targets(false)], targets(true)];
      const known = [...as, ...otherwise].every((host) => equalAt.has(host));
      const [first, second] = [mayBeDamage(as, otherwise, equalAt), mayBeDamage(otherwise, as, equalAt)];
      if (!known || first === second) open.add(result.target);
      else for (const host of first ? as : otherwise) damaged.add(host);
    }
  }
  return { damaged: [...damaged], open: [...open] };
}

/**
 * Whether one of `these` may have been damaged after it last equalled `others`, and the rest of `these`
 * copied the damage from it.
 */
function mayBeDamage(these: readonly string[], others: readonly string[], equalAt: EqualAt): boolean {
  const at = (host: string): number => equalAt.get(host) ?? 0;
  return these.some((origin) => {
    const soundUntil = Math.max(at(origin), ...others.map(at));
    return these.every((copy) => copy === origin || at(copy) > soundUntil + togetherMs);
  });
}

/** null: the list is cut off before. */
function differsAt({ pages, first }: DiskCheckResult, place: Place): boolean | null {
  if (first.some(({ disk, byte }) => disk === place.disk && byte === place.byte)) return true;
  if (pages === first.length) return false;
  const last = first.at(-1);
  return last?.disk === place.disk && last.byte > place.byte ? false : null;
}
