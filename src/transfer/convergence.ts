/**
 * Decides when the pre-copy rounds of a resync end, and how much to throttle the guest so that they converge.
 */
import type { Milliseconds } from '../consensus/types.js';
import type { TransferOptions } from './types.js';

/** The percentage of time for which the vCPUs sleep. Each step roughly halves their speed. */
const throttleSteps = [50, 75, 88, 94, 97, 99] as const;
/** The share of `pauseMaxMs` that the final round may be expected to take. It is less for a spare backup. */
const pauseShare = 1 / 4;
const sparePauseShare = 1 / 10;

export interface Rounds {
  readonly rounds: number;
  /** The number of pages in the most recent round, which took `roundMs`. */
  readonly roundPages: number;
  readonly roundMs: Milliseconds;
  /** The highest time per page of any large round. */
  readonly slowestPageMs: Milliseconds;
  /** The number of pages that the guest has dirtied since the most recent round began. */
  readonly pendingPages: number;
  readonly throttle: number;
}

function expectedFinalRoundMs({ roundPages, roundMs, pendingPages }: Rounds): Milliseconds {
  return (roundMs * pendingPages) / Math.max(1, roundPages);
}

/**
 * Whether the final round fits the pause that is allowed for a spare backup. The estimate uses the slowest
 * round and not the most recent one, because a guest may rewrite the same bytes for a while, which is cheap,
 * and then write new ones.
 */
function fitsSparePause(last: Rounds, { pauseMaxMs }: TransferOptions): boolean {
  return last.pendingPages * last.slowestPageMs <= pauseMaxMs * sparePauseShare;
}

function shrinks({ roundPages, pendingPages }: Rounds): boolean {
  return pendingPages * 10 <= roundPages * 8;
}

/**
 * Like `nextRound`, for a backup that protection does not need: the guest is never throttled, and the final
 * round must be short.
 */
export function nextSpareRound(last: Rounds, options: TransferOptions): 0 | null {
  // The guest dirties more pages until it is paused, so allow for twice as many.
  const fits = fitsSparePause({ ...last, pendingPages: 2 * last.pendingPages }, options);
  return fits && expectedFinalRoundMs(last) <= options.pauseMaxMs * sparePauseShare ? null : 0;
}

/**
 * Like `nextSpareRound`, for an initial sync, which is never aborted. Behind a slow link its rounds may never
 * get short, so it also ends once they stop shrinking, if the final round is quick to copy.
 */
export function nextInitialSpareRound(last: Rounds, options: TransferOptions): 0 | null {
  if (!shrinks(last) && 2 * last.pendingPages <= options.copiedPages) return null;
  return nextSpareRound(last, options);
}

/** Returns the throttle for another pre-copy round, or null to take the checkpoint for the final round. */
export function nextRound(
  last: Rounds,
  { settledPages, roundsMax, pauseMaxMs }: TransferOptions,
): number | null {
  const { rounds, roundMs, pendingPages, throttle } = last;
  if (rounds === 0 || pendingPages <= settledPages) return null;
  if (shrinks(last) && rounds < roundsMax) return throttle;
  const budgetMs = pauseMaxMs * pauseShare;
  if (expectedFinalRoundMs(last) <= budgetMs) return null;
  // A short round is a poor measure of the link's speed, so the throttle is not raised yet.
  if (roundMs <= budgetMs && rounds < roundsMax) return throttle;
  return throttleSteps.find((step) => step > throttle) ?? (shrinks(last) ? throttle : null);
}
