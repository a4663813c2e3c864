/** When the rounds of a resync end, and how much the guest is throttled so that they do. */
import type { Milliseconds } from '../consensus/types.js';
import type { TransferOptions } from './types.js';

/** Percent of the time that the vCPUs sleep. Each step halves their speed. */
const throttleSteps = [50, 75, 88, 94, 97, 99] as const;
/** The last round is planned for this share of the longest pause. */
const pauseShare = 1 / 4;
const sparePauseShare = 1 / 10;

export interface Rounds {
  readonly rounds: number;
  /** Of the last round. */
  readonly roundPages: number;
  readonly roundMs: Milliseconds;
  /** The most time that a page has taken in any large round. */
  readonly slowestPageMs: Milliseconds;
  /** Dirtied since it began. */
  readonly pendingPages: number;
  readonly throttle: number;
}

function lastRoundMs({ roundPages, roundMs, pendingPages }: Rounds): Milliseconds {
  return (roundMs * pendingPages) / Math.max(1, roundPages);
}

/** The last round says little of a guest that writes the same bytes for a while, and then new ones. */
function fitsSparePause(last: Rounds, { pauseMaxMs }: TransferOptions): boolean {
  return last.pendingPages * last.slowestPageMs <= pauseMaxMs * sparePauseShare;
}

/** Whether clients would wait for a spare backup's link. The guest stays paused for a first round, and for one too large to be copied. */
export function delaysClients(last: Rounds, options: TransferOptions): boolean {
  return last.rounds === 0 || (last.pendingPages > options.copiedPages && !fitsSparePause(last, options));
}

/** As `nextRound`, for a backup that the VM can do without: no throttle, and only a short last round. */
export function nextSpareRound(last: Rounds, options: TransferOptions): 0 | null {
  // More is written until the guest is paused.
  const fits = fitsSparePause({ ...last, pendingPages: 2 * last.pendingPages }, options);
  return fits && lastRoundMs(last) <= options.pauseMaxMs * sparePauseShare ? null : 0;
}

/** The throttle for a further round; null: pause the guest for the last one. */
export function nextRound(
  last: Rounds,
  { settledPages, roundsMax, pauseMaxMs }: TransferOptions,
): number | null {
  const { rounds, roundPages, roundMs, pendingPages, throttle } = last;
  if (rounds === 0 || pendingPages <= settledPages) return null;
  const shrinks = pendingPages * 10 <= roundPages * 8;
  if (shrinks && rounds < roundsMax) return throttle;
  const budgetMs = pauseMaxMs * pauseShare;
  if (lastRoundMs(last) <= budgetMs) return null;
  // A short round says little about the speed of the link.
  if (roundMs <= budgetMs && rounds < roundsMax) return throttle;
  return throttleSteps.find((step) => step > throttle) ?? (shrinks ? throttle : null);
}
