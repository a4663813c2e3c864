/**
 * The primary brings its backups into its view: it learns each log tail, finds where the logs agree,
 * replicates from there, and repeats `follow` until the backup replies.
 */
import { assert } from '../lib/assert.js';
import type { LogTail } from '../wire/view-table.js';
import type { Op } from '../wire/viewstamp.js';
import { feedStart } from './agreement.js';
import { type MessageOf, type Peer, resetReplication, resign, send, type State, trace } from './state.js';
import { targetLost } from './transfer.js';
import type { Event, NodeId } from './types.js';

function sameTail(a: LogTail, b: LogTail): boolean {
  return a.last.view === b.last.view && a.last.op === b.last.op && a.table.length === b.table.length;
}

/** The data plane has appended view-start. */
export function onLeading(s: State, event: Extract<Event, { type: 'leading' }>): void {
  if (s.role !== 'primary' || event.view !== s.hard.view || s.ownTail !== null) return;
  const tail = s.tail;
  assert(tail !== null, 'led without a promised log');
  assert(
    event.startOp === tail.last.op + 1,
    `view-start at op ${event.startOp}, the log ended at ${tail.last.op}`,
  );
  s.ownTail = {
    last: { view: event.view, op: event.startOp },
    commitOp: tail.commitOp,
    table: [...tail.table, { view: event.view, firstOp: event.startOp }],
  };
  s.tail = null;
  s.startOp = event.startOp;
  s.lastOp = event.startOp;
  s.stampBase = { view: event.view, fromOp: event.startOp };
  for (const [node, peer] of s.peers) {
    if (peer.stage === 'known') feed(s, node, peer);
    else askForLog(s, node, peer);
  }
}

/**
 * The primary's log tail. A backup's entries of this view came from here, so the tail covers them even before
 * a progress report does.
 */
function ownTailFor(s: State, theirs: LogTail): LogTail {
  const own = s.ownTail;
  assert(own !== null, 'not leading yet');
  const inOwnView = theirs.last.view === s.hard.view ? theirs.last.op : 0;
  return {
    last: { view: s.hard.view, op: Math.max(own.last.op, s.lastOp, inOwnView) },
    commitOp: own.commitOp,
    table: own.table,
  };
}

function askForLog(s: State, node: NodeId, peer: Peer): void {
  peer.retryAt = s.now + s.options.retryMs;
  if (peer.link !== 'down') send(s, node, { type: 'new-view', view: s.hard.view });
}

function feed(s: State, node: NodeId, peer: Peer): void {
  assert(peer.tail !== null, 'fed without knowing its log');
  const own = ownTailFor(s, peer.tail);
  // Prefer the oldest base, which leaves the peer the most entries to serve to others. The commit op is the
  // fallback: even if the point of divergence is unknown, the commit op eventually passes the end of the
  // peer's log.
  const start =
    feedStart(own, peer.tail, peer.unreadable ? s.committed : s.base) ??
    feedStart(own, peer.tail, s.committed);
  if (start === null) {
    if (peer.stage !== 'apart') trace(s, `replica ${node}: where the logs part cannot be told`);
    peer.stage = 'apart';
    peer.retryAt = s.now + s.options.retryMs;
    return;
  }
  if (start.base !== null && mayHaveLastGuest(s, node, peer)) {
    if (peer.stage !== 'apart')
      trace(s, `replica ${node}: its log ends too early, and its guest may be the last`);
    peer.stage = 'apart';
    peer.retryAt = s.now + s.options.retryMs;
    return;
  }
  if (start.base !== null)
    trace(s, `replica ${node}: its log ends before op ${start.agreeOp + 1} and begins anew there`);
  peer.stage = 'fed';
  peer.agreeOp = start.agreeOp;
  peer.base = start.base;
  peer.caughtUpOp = own.last.op;
  s.out.push({ type: 'feed', peer: node, view: s.hard.view, agreeOp: start.agreeOp });
  sendFollow(s, node, peer);
}

/**
 * Rule "the last guest stays": restarting a log stops the guest that executes it, so that waits until another
 * member has an eligible guest. Only followers count, because the reports of other peers may be stale.
 */
function mayHaveLastGuest(s: State, node: NodeId, peer: Peer): boolean {
  if (s.guestEligible || s.isWitness(node) || peer.tail === null || peer.tail.last.op === 0) return false;
  for (const [other, { link, stage, guestEligible }] of s.peers)
    if (other !== node && link === 'up' && stage === 'following' && guestEligible) return false;
  return peer.guestEligible || peer.mayHaveGuest;
}

function sendFollow(s: State, node: NodeId, peer: Peer): void {
  peer.retryAt = s.now + s.options.retryMs;
  const { agreeOp, base, caughtUpOp } = peer;
  send(s, node, { type: 'follow', view: s.hard.view, agreeOp, base, caughtUpOp });
}

export function onViewState(s: State, from: NodeId, message: MessageOf<'view-state'>): void {
  if (s.role !== 'primary' || message.view !== s.hard.view) return;
  const peer = s.peer(from);
  // A duplicate starts no new stream. It only repeats `follow`.
  if (
    (peer.stage === 'fed' || peer.stage === 'following') &&
    peer.tail !== null &&
    sameTail(peer.tail, message.tail)
  ) {
    sendFollow(s, from, peer);
    return;
  }
  // The peer's log is unchanged, so it still cannot be replicated to.
  if (peer.stage === 'apart' && peer.tail !== null && sameTail(peer.tail, message.tail)) return;
  resetReplication(peer);
  peer.stage = 'known';
  peer.tail = message.tail;
  peer.retryAt = s.now + s.options.retryMs;
}

/**
 * Starts replication to peers whose tail has arrived. `caughtUpOp` must cover all that was acknowledged
 * before the peer sent its tail, so this waits for the data plane's next progress report.
 */
export function feedKnown(s: State): void {
  if (s.role !== 'primary' || s.ownTail === null) return;
  for (const [node, peer] of s.peers) if (peer.stage === 'known') feed(s, node, peer);
}

/**
 * The entries that the peer needs are released or unreadable. It counts for nothing until a new connection
 * restarts its log at a later op.
 */
export function onFeedLost(s: State, event: Extract<Event, { type: 'feed-lost' }>): void {
  const peer = s.peers.get(event.node);
  if (peer === undefined || s.role !== 'primary' || event.view !== s.hard.view) return;
  peer.stage = 'apart';
  peer.feedLost = true;
  peer.unreadable = !event.released;
  peer.ackedOp = 0;
  trace(s, `replica ${event.node}: the entries it needs ${event.released ? 'are gone' : 'cannot be read'}`);
  targetLost(s, event.node, `replica ${event.node} cannot be fed any more`);
}

export function onPeerFollowing(s: State, from: NodeId, message: MessageOf<'following'>): void {
  if (s.role !== 'primary' || message.view !== s.hard.view) return;
  const peer = s.peer(from);
  if (peer.stage !== 'fed') return;
  peer.stage = 'following';
  peer.unreadable = false;
}

/** Retransmits unanswered messages. */
export function retryPeers(s: State): void {
  if (s.role !== 'primary' || s.ownTail === null) return;
  for (const [node, peer] of s.peers) {
    if (s.now < peer.retryAt || peer.link === 'down') continue;
    if (peer.stage === 'unknown') askForLog(s, node, peer);
    else if (peer.stage === 'fed') sendFollow(s, node, peer);
    else if (peer.stage === 'known' || (peer.stage === 'apart' && !peer.feedLost)) feed(s, node, peer);
  }
}

/** Rule "report a higher view": a member in a higher view never acknowledges this primary again. */
export function onStaleView(s: State, message: MessageOf<'stale-view'>): void {
  s.seenView = Math.max(s.seenView, message.currentView);
  if (s.role === 'primary' && message.currentView > s.hard.view)
    resign(s, `view ${message.currentView} exists`);
}

/** Records the op that each peer has acknowledged. */
export function noteAcked(s: State, acked: ReadonlyMap<NodeId, Op>): void {
  for (const [node, op] of acked) {
    const peer = s.peers.get(node);
    if (peer !== undefined) peer.ackedOp = op;
  }
}
