/**
 * A backup joins its primary's view: it promises the view, sends its log tail, learns where the logs agree,
 * truncates there and accepts entries.
 *
 * The log is truncated only by a `follow` that matches its current state. A stale `follow`, delivered after
 * entries of this view were acknowledged, could drop committed entries. Its `agreeOp` identifies it: a log
 * whose last entry belongs to this view is already a prefix of the primary's, and needs no truncation.
 */
import { assert } from '../lib/assert.js';
import type { LogTail } from '../wire/view-table.js';
import type { View } from '../wire/viewstamp.js';
import { committedHere, stampAt } from './agreement.js';
import {
  adoptView,
  armElection,
  dropCandidacy,
  type MessageOf,
  refuseStaleView,
  requestPromise,
  send,
  setRole,
  type State,
  trace,
} from './state.js';
import { settleTransfer } from './transfer.js';
import type { NodeId } from './types.js';

/**
 * Retry intervals that the data plane gets to truncate or to restart the log. After them, the join starts
 * over.
 */
const truncatePatience = 10;
const restartPatience = 100;

/**
 * The checks that `new-view` and `follow` share. True if the sender leads this replica's view and no promise
 * is pending. Otherwise the message was refused, deferred or dropped, or has started a promise.
 */
function fromPrimaryOfThisView(
  s: State,
  from: NodeId,
  message: MessageOf<'new-view'> | MessageOf<'follow'>,
): boolean {
  const view = message.view;
  if (view < s.hard.view) {
    refuseStaleView(s, from);
    return false;
  }
  if (s.promising !== null) {
    if (view >= s.promising.view) s.kept = { from, message };
    return false;
  }
  if (view > s.hard.view) {
    requestPromise(s, view, { kind: 'join', from }, `replica ${from} leads view ${view}`);
    return false;
  }
  acceptPrimary(s, from);
  return true;
}

/** Records that `from` leads this replica's view. */
export function acceptPrimary(s: State, from: NodeId): void {
  assert(
    s.role !== 'primary' && (s.primary === null || s.primary === from),
    `two primaries in view ${s.hard.view}`,
  );
  dropCandidacy(s);
  s.election.succeeded();
  s.suspect = null;
  if (s.primary === null) armElection(s, s.now);
  setRole(s, 'backup', from, `follows replica ${from}`);
  settleTransfer(s);
}

export function onNewView(s: State, from: NodeId, message: MessageOf<'new-view'>): void {
  if (!fromPrimaryOfThisView(s, from, message)) return;
  // If this connection already carries entries, the message is late. Otherwise the primary needs the tail
  // again. If the log may have changed since the tail was sent, that takes a new promise.
  if (s.following !== null && !s.following.broken) answerFollowing(s);
  else if (s.tail !== null) sendTail(s);
  else requestPromise(s, message.view, { kind: 'join', from }, 'its log is asked for again');
}

export function onFollow(s: State, from: NodeId, message: MessageOf<'follow'>): void {
  if (!fromPrimaryOfThisView(s, from, message)) return;
  if (s.following !== null && !s.following.broken && s.following.agreeOp === message.agreeOp) {
    answerFollowing(s);
    return;
  }
  if (s.tail === null) {
    requestPromise(s, message.view, { kind: 'join', from }, 'told to follow from another op');
    return;
  }
  const misfit = followMisfit(s.tail, message);
  if (misfit !== null) {
    trace(s, `follow from op ${message.agreeOp} not carried out: ${misfit}`);
    sendTail(s);
    return;
  }
  s.following = {
    primary: from,
    agreeOp: message.agreeOp,
    caughtUpOp: message.caughtUpOp,
    done: false,
    broken: false,
  };
  s.joinRetryAt = s.now + (message.base === null ? truncatePatience : restartPatience) * s.options.retryMs;
  const { view, agreeOp, base } = message;
  s.lastStamp = base === null ? stampAt(s.tail, agreeOp) : { view: base.view, op: base.op };
  if (base !== null) {
    trace(s, `the log ends before op ${base.op + 1} and begins anew there`);
    s.commitOp = Math.max(s.commitOp, base.op);
  }
  s.stampBase = { view, fromOp: agreeOp + 1 };
  s.tail = null;
  s.out.push({ type: 'follow', view, primary: from, agreeOp, base });
}

/**
 * Why the log must not be truncated or restarted after `agreeOp` in `view`; null: it may be. A log that ends
 * at or before the base loses nothing by restarting there. A longer log may lose only an uncommitted suffix
 * of an older view.
 */
function followMisfit(tail: LogTail, { view, agreeOp, base }: MessageOf<'follow'>): string | null {
  if (base === null && agreeOp > tail.last.op) return `the log ends at ${tail.last.op}`;
  if (base !== null && tail.last.op <= agreeOp) return null;
  if (tail.last.view === view && agreeOp !== tail.last.op)
    return `op ${tail.last.op} is of this view already`;
  if (agreeOp < committedHere(tail)) return `op ${committedHere(tail)} is committed`;
  return null;
}

/** The data plane has truncated the log and accepts entries. */
export function onFollowing(s: State, view: View): void {
  if (s.promising !== null || view !== s.hard.view || s.following === null) return;
  s.following.done = true;
  s.durableOp = s.following.agreeOp;
  s.lastOp = s.following.agreeOp;
  answerFollowing(s);
}

function answerFollowing(s: State): void {
  assert(s.following !== null, 'following nobody');
  if (s.following.done && !s.following.broken)
    send(s, s.following.primary, { type: 'following', view: s.hard.view });
}

/** Sends the log tail to the primary. Repeated until `follow` arrives. */
export function sendTail(s: State): void {
  assert(
    s.tail !== null && s.primary !== null && s.primary !== s.options.self,
    'no log to show, or nobody to show it to',
  );
  s.joinRetryAt = s.now + 2 * s.options.retryMs;
  send(s, s.primary, { type: 'view-state', view: s.hard.view, tail: s.tail });
}

/** The promise for joining the view of `from` has completed. */
export function joinView(s: State, view: View, from: NodeId): void {
  assert(s.tail !== null, 'joining without a promised log');
  adoptView(s, view, view === s.hard.view ? s.hard.votedFor : null);
  acceptPrimary(s, from);
  sendTail(s);
}

/**
 * Rule "caught up": recovery ends once the log holds all that the primary held when it sent `follow`. That
 * was after the loss, so it covers every entry that this replica may have acknowledged.
 */
export function clearRecoveringIfCaughtUp(s: State): void {
  const following = s.following;
  if (!s.hard.recovering || following === null || !following.done || following.broken) return;
  if (s.promising !== null || s.durableOp < following.caughtUpOp) return;
  s.hard = { view: s.hard.view, votedFor: s.hard.votedFor, recovering: false };
  s.out.push({ type: 'persist', state: s.hard });
  armElection(s, s.now);
  trace(s, `recovered: log whole up to op ${s.durableOp}`);
}
