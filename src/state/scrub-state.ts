/** How far the scrub has come, and what it has found. The primary sends this to the servers, and each stores it. */
import * as z from 'zod';

import type { NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { count } from './fields.js';

const counts = z.array(count).readonly();

/** Pages of 4096 bytes, and the first few of them. */
const places = z.object({ pages: count, first: z.array(z.object({ disk: z.string(), byte: count })) });

const pass = z.object({
  number: count,
  /** Times are in ms since 1970. */
  startedAt: count,
  endedAt: count.nullable(),
  /** The primary that began it comes first. */
  members: counts,
  /** An operator waits for it, so it reads at full speed. */
  isRequested: z.boolean(),
  /** The disks were known to differ when it began. Only then can it show that they no longer do. */
  mayClear: z.boolean(),
  /** Of the disks, in MiB. Extents are numbered through all of them. */
  sizes: counts,
  position: count,
  /** Extents before `position` whose digests did not agree, and that have yet to be examined. */
  suspects: counts,
  /** One for each pair of members that differed. `isOpen`: they still do. */
  differences: z.array(places.extend({ pair: counts, isOpen: z.boolean() })),
  /** The members that were found to be damaged, and repaired. */
  repaired: counts,
  /** Damage of which no member has a good copy. */
  lost: places,
});

export const stateSchema = z.object({
  /** When this state was created. */
  since: count,
  /** The last pass that covered all servers. */
  complete: z.object({ startedAt: count, endedAt: count }).nullable(),
  /** What a background pass has found damaged on every server, until an operator's pass has reported it. */
  lost: places,
  /** The running pass, or else the last. */
  pass: pass.nullable(),
});

export type ScrubState = Readonly<z.infer<typeof stateSchema>>;
export type Pass = Readonly<z.infer<typeof pass>>;
export type Places = Readonly<z.infer<typeof places>>;

export const noPlaces: Places = { pages: 0, first: [] };

export function nextPass(
  { pass: last }: ScrubState,
  fields: Pick<Pass, 'startedAt' | 'members' | 'isRequested' | 'mayClear' | 'sizes'>,
): Pass {
  const nothing = { suspects: [], differences: [], repaired: [], lost: noPlaces };
  return { ...fields, ...nothing, number: (last?.number ?? 0) + 1, endedAt: null, position: 0 };
}

/** Negative: the next pass is not due yet. A time in the future is from a clock that was wrong. */
export function dueForMs({ since, complete }: ScrubState, now: number): number {
  const waitMs = complete === null ? bounds.scrubFirstAfterMs : bounds.scrubEveryMs;
  return Math.abs(now - (complete?.startedAt ?? since)) - waitMs;
}

export function withPlaces(known: Places, added: Places['first']): Places {
  return {
    pages: known.pages + added.length,
    first: [...known.first, ...added].slice(0, bounds.scrubPlacesListed),
  };
}

export function differenceOf(
  { differences }: Pass,
  one: NodeId,
  other: NodeId,
): Pass['differences'][number] | undefined {
  return differences.find(({ pair }) => pair.includes(one) && pair.includes(other));
}

export function withDifference(
  known: Pass,
  pair: readonly [NodeId, NodeId],
  added: Places['first'],
  isOpen: boolean,
): Pass {
  const before = differenceOf(known, ...pair);
  const after = { ...withPlaces(before ?? noPlaces, added), pair, isOpen: isOpen || before?.isOpen === true };
  return { ...known, differences: [...known.differences.filter((one) => one !== before), after] };
}
