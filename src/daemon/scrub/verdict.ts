/**
 * Decides whose copy of an extent is damaged.
 *
 * A copy that still has the stored digest is right. Without one, a majority counts. But a member that is resynced from a host with
 * a damaged page gets that page too, so two equal copies are evidence only if neither can have come from the other since the damage.
 */
import type { NodeId } from '../../consensus/types.js';
import { unreadable } from '../../ports/scrub-files.js';

export interface Copy {
  readonly node: NodeId;
  /** The digest of each page. */
  readonly pages: readonly string[];
  /** It has the digest that the servers stored, and the guest has not written it since. */
  readonly isAsRecorded: boolean;
  /** When all of the host's disks were last made, or found, equal to another one's, in ms since 1970; 0: never. */
  readonly equalAt: number;
  /** When a resync may last have brought it another host's damage. Even an incremental one compares whole extents. */
  readonly copiedAt: number;
}

/** Images that were synced within this time of each other are assumed to share no damage. */
const togetherMs = 3_600_000;

/** `pages`: those that differ, or cannot be read. null: no copy is known to be right in all of them. */
export function damagedAmong(copies: readonly Copy[], pages: readonly number[]): NodeId[] | null {
  let right = copies.filter(({ isAsRecorded }) => isAsRecorded);
  if (right.length === 0)
    right = pages.reduce(
      (left, page) => rightIn(copies, page).filter((one) => left.includes(one)),
      [...copies],
    );
  return right.length === 0 ? null : copies.filter((one) => !right.includes(one)).map(({ node }) => node);
}

function rightIn(copies: readonly Copy[], page: number): Copy[] {
  const readable = copies.filter(({ pages }) => pages[page] !== unreadable);
  const groups = [...Map.groupBy(readable, ({ pages }) => pages[page]).values()];
  const right = groups.filter((group) => groups.length === 1 || !mayBeDamage(group, readable));
  return right.length === 1 ? right[0]! : [];
}

/** Whether one of `these` may have been damaged after it last equalled the others, and the rest of `these` copied that from it. */
function mayBeDamage(these: readonly Copy[], all: readonly Copy[]): boolean {
  const others = all.filter((one) => !these.includes(one));
  return these.some((origin) => {
    const soundUntil = Math.max(origin.equalAt, ...others.map(({ equalAt }) => equalAt));
    return these.every((copy) => copy === origin || copy.copiedAt > soundUntil + togetherMs);
  });
}
