/**
 * TimeoutNow: the primary has relinquished this view's lease for good, and names this replica as its
 * successor. The successor campaigns at once in the next view, without a pre-vote.
 */
import { type MessageOf, requestPromise, type State, trace } from './state.js';
import type { NodeId } from './types.js';

/** Rule "stale TimeoutNow": it is valid only from the current view's primary, at a replica that follows it. */
function refusal(s: State, from: NodeId, message: MessageOf<'timeout-now'>): string | null {
  if (message.view !== s.hard.view || message.last.view !== message.view) return 'of another view';
  if (s.promising !== null) return 'another view is being entered';
  if (s.role !== 'backup' || s.primary !== from) return 'not from the primary';
  if (!s.isVoter(s.options.self)) return 'a learner';
  if (s.hard.recovering) return 'recovering';
  if (s.isStarting()) return 'just started';
  if (s.following === null || s.following.broken) return 'not following';
  return null;
}

export function onTimeoutNow(s: State, from: NodeId, message: MessageOf<'timeout-now'>): void {
  const reason = refusal(s, from, message);
  if (reason !== null) {
    trace(s, `TimeoutNow of view ${message.view} ignored: ${reason}`);
    return;
  }
  s.timeoutNow = { from, view: message.view, last: message.last };
  standIfLogReaches(s);
}

/** The primary has seen this log catch up, but the local progress report may arrive a little later. */
export function standIfLogReaches(s: State): void {
  const wanted = s.timeoutNow;
  if (wanted === null) return;
  if (refusal(s, wanted.from, { type: 'timeout-now', view: wanted.view, last: wanted.last }) !== null) {
    s.timeoutNow = null;
    return;
  }
  if (s.following === null || !s.following.done || s.durableOp < wanted.last.op) return;
  requestPromise(s, wanted.view + 1, { kind: 'stand', handover: true }, `replica ${wanted.from} hands over`);
}
