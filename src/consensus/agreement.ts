/** Compares two logs: the view of an op, the end of their common prefix, and where replication starts. */
import { agreementOp, type LogBase, type LogTail } from '../wire/view-table.js';
import { type Op, type Viewstamp, zeroViewstamp } from '../wire/viewstamp.js';
import { assert } from '../lib/assert.js';

export const emptyTail: LogTail = { last: zeroViewstamp, commitOp: 0, table: [] };

/** The last op of this log that is known to be committed. The commit op may be ahead of the local log. */
export function committedHere(tail: LogTail): Op {
  return Math.min(tail.commitOp, tail.last.op);
}

/** The viewstamp of entry `op`; (0, 0) if the view table does not reach back that far. */
export function stampAt(tail: LogTail, op: Op): Viewstamp {
  assert(op <= tail.last.op, `op ${op} is behind the end of the log at ${tail.last.op}`);
  for (let i = tail.table.length - 1; i >= 0; i--) {
    const row = tail.table[i]!;
    if (row.firstOp <= op) return { view: row.view, op };
  }
  return zeroViewstamp;
}

/** True if the view table does not cover all entries after `op`. */
function beginsAfter(tail: LogTail, op: Op): boolean {
  const first = tail.table[0];
  return first !== undefined && first.firstOp > op + 1;
}

/** True if two tables have a row for the same view. */
function shareView(a: LogTail, b: LogTail): boolean {
  const views = new Set(a.table.map((row) => row.view));
  return b.table.some((row) => views.has(row.view));
}

/**
 * The op after which a backup with log `theirs` must truncate to follow a primary with log `own`; null if the
 * view tables cannot determine it.
 *
 * The primary holds every entry that the backup has committed, or it could not have won, so the logs agree at
 * least that far. If they share no view, that is the exact answer, provided that both tables reach back to
 * that op. A table may be shorter, because old segments were released or a message omitted rows. Truncating
 * could then drop entries that were committed with this backup's acknowledgement, so the backup needs a state
 * transfer.
 */
export function agreeWith(own: LogTail, theirs: LogTail): Op | null {
  const committed = committedHere(theirs);
  assert(
    committed <= own.last.op,
    `a backup holds op ${committed} committed, the primary ends at ${own.last.op}`,
  );
  const unsure = beginsAfter(own, committed) || beginsAfter(theirs, committed);
  if (theirs.last.op > committed && unsure && !shareView(own, theirs)) return null;
  const agreeOp = Math.max(agreementOp(own, theirs), committed);
  assert(agreeOp <= theirs.last.op, 'agreement behind the end of the other log');
  return agreeOp;
}

export interface FeedStart {
  readonly agreeOp: Op;
  /** The backup's log restarts after this entry, which is at `agreeOp`; null: it continues. */
  readonly base: LogBase | null;
}

/**
 * Where a primary with log `own`, readable after `base`, starts to replicate to a backup with log `theirs`;
 * null if it cannot.
 *
 * If the backup's log ends or diverges before `base`, it is discarded and restarts after `base`. Everything
 * up to there is committed, so the new log counts for at least as much in an election. That is safe only if
 * the backup holds no entry of `own` after `base`, which may have been committed with its acknowledgement.
 * Divergent entries may be dropped, as by any `follow`.
 */
export function feedStart(own: LogTail, theirs: LogTail, base: LogBase): FeedStart | null {
  const agreeOp = agreeWith(own, theirs);
  if (agreeOp !== null && agreeOp >= base.op) return { agreeOp, base: null };
  if (base.view === 0) return null;
  const holdsNothingBehind =
    agreeOp !== null ||
    theirs.last.op <= base.op ||
    (!shareView(own, theirs) && !beginsAfter(own, base.op) && !beginsAfter(theirs, base.op));
  return holdsNothingBehind ? { agreeOp: base.op, base } : null;
}
