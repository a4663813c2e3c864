/**
 * Time passing: suspicion, repeats, and the end of a lease that cannot be renewed.
 */
import { assert } from '../lib/assert.js';
import { askAgain, giveUpAsking, mayStand, startAsking } from './recv-pre-vote.js';
import { acceptPrimary, showLog } from './recv-follow.js';
import { retryPeers } from './recv-view-state.js';
import { askForVotes, loseElection, slowVotersMs, standWhenLeaseOver } from './recv-vote.js';
import { armElection, requestPromise, resetReplication, resign, trace } from './state.js';
import type { State } from './state.js';
import { randomBetween } from './timer.js';
import { considerHandOver, targetLost, transferTick } from './transfer.js';
import type { Event, Milliseconds, NodeId } from './types.js';

/** Candidates woken by the same broken connection spread over this time. */
const hintSpreadMs = 8;

/** Members that should not win stand this many of the longest election timeouts later. */
const lastResortTimeouts = 2;

export function onTick(s: State, slept: boolean): void {
  if (slept) s.lastTickAt = s.now;
  noticeOwnPause(s);
  if (s.role === 'primary') {
    resignWithoutLease(s);
    retryPeers(s);
    considerHandOver(s);
  } else {
    tickCandidacy(s);
    tickAsking(s);
    tickJoining(s);
    tickElection(s);
  }
  transferTick(s);
}

/** Timeouts count from when the messages leave. */
export function onPersisted(s: State): void {
  const tookMs = s.now - s.lastTickAt;
  s.lastTickAt = s.now;
  if (s.role === 'primary') s.leaseGraceFrom = s.now;
  if (s.candidacy !== null) s.candidacy.deadline += tookMs;
  else if (s.primary === null && s.hard.votedFor !== null) s.votedAt = s.now;
  if (s.election.deadline !== null) s.election.armAt(s.election.deadline + tookMs);
}

/** After a pause of this process everything looks overdue, while what came in meanwhile has not been read yet. */
function noticeOwnPause(s: State): void {
  const pausedMs = s.now - s.lastTickAt;
  s.lastTickAt = s.now;
  if (pausedMs <= s.options.electionTimeoutMinMs) return excuseShortPause(s, pausedMs);
  trace(s, `no tick for ${Math.round(pausedMs)} ms`);
  if (s.role === 'primary') s.leaseGraceFrom = s.now - s.options.leaseMs;
  else armElection(s, s.now);
}

/** A pause too short to miss a whole timeout can still be most of one. Once per silence, so that slow ticks delay no election for long. */
function excuseShortPause(s: State, pausedMs: Milliseconds): void {
  const paused = pausedMs > s.options.electionTimeoutMinMs / 2;
  if (!paused || s.role === 'primary' || s.hintedAt !== null || s.election.deadline === null) return;
  if (s.heardAt === null || s.excusedAt > s.heardAt) return;
  s.excusedAt = s.now;
  s.election.armAt(s.election.deadline + pausedMs);
}

/** Rule "quorum check": a primary that reaches no majority for an election timeout steps down (its gate is closed long since). */
function resignWithoutLease(s: State): void {
  const phase = s.transfer?.phase;
  if (phase === 'surrendering' || phase === 'handed' || s.now < s.reroutingUntil) return;
  const lapsedAt = Math.max(s.leaseEndsAt ?? 0, s.leaseGraceFrom + s.options.leaseMs);
  if (s.now < (s.leaseEndsAt ?? 0)) s.quorumCheck.succeeded();
  const timeoutMs = (s.options.electionTimeoutMinMs + s.options.electionTimeoutMaxMs) / 2;
  if (s.now <= lapsedAt + timeoutMs * s.quorumCheck.backOffFactor()) return;
  s.quorumCheck.failed();
  resign(s, 'no majority acknowledges the lease');
}

function tickCandidacy(s: State): void {
  const candidacy = s.candidacy;
  if (candidacy === null) return;
  assert(s.role === 'candidate' && s.promising === null, 'a candidacy without a candidate');
  if (candidacy.stage === 'lease-wait') standWhenLeaseOver(s);
  else if (s.now >= candidacy.deadline + slowVotersMs(s, candidacy)) {
    loseElection(s, 'no majority answered');
    s.expired = candidacy;
  } else if (s.now >= candidacy.sendAt) askForVotes(s);
}

function tickAsking(s: State): void {
  const asking = s.asking;
  if (asking === null) return;
  if (s.now >= asking.deadline) giveUpAsking(s);
  else if (s.now >= asking.sendAt) askAgain(s);
}

/**
 * Waits for `follow`: the primary may have lost the answer, or not have noticed that a stream broke. A log that may have
 * moved since it was last shown is looked at again, under a new promise of the same view.
 */
function tickJoining(s: State): void {
  if (s.promising !== null || s.primary === null || s.role !== 'backup' || s.now < s.joinRetryAt) return;
  if (s.following !== null && !s.following.broken && s.following.done) return;
  if (s.tail !== null) showLog(s);
  else if (s.hearsPrimary())
    requestPromise(s, s.hard.view, { kind: 'join', from: s.primary }, 'takes no entries');
}

function tickElection(s: State): void {
  if (s.asking !== null || !mayStand(s) || s.hearsPrimary() || s.election.deadline === null) return;
  if (s.now < Math.max(s.election.deadline + lastResortDelayMs(s), s.reroutingUntil)) return;
  s.suspect = s.primary ?? s.suspect;
  startAsking(s);
}

/** What a member whose guest is in doubt leaves to the others: time for an election among them. */
const doubtMs = 15;

/** Rule "guests first": a member that could only hand over again lets those stand first that need not. */
function lastResortDelayMs(s: State): Milliseconds {
  const witness = s.isWitness(s.options.self);
  if (s.guestWhole && !witness) return s.guestDoubtful ? doubtMs : 0;
  const suspect = s.primary ?? s.suspect;
  for (const [node, peer] of s.peers) {
    if (peer.link !== 'up' || node === suspect || s.isWitness(node) || !s.isVoter(node)) continue;
    // It has had its turn, and lacks this replica's vote.
    if (s.now - peer.olderLogAt < s.options.electionTimeoutMaxMs) continue;
    if (peer.guestWhole || witness) return lastResortTimeouts * s.options.electionTimeoutMaxMs;
  }
  return 0;
}

/** Repeats that a backup gives its primary to ask for its log, after their connection was made anew, before it speaks first. */
const joinPatience = 4;

/** The data plane acknowledged a heartbeat. */
export function onHeard(s: State, event: Extract<Event, { type: 'heard' }>): void {
  if (s.heardAt !== null && event.at <= s.heardAt) return;
  s.heardAt = event.at;
  if (event.view !== s.hard.view || s.promising !== null) return;
  acceptPrimary(s, event.from);
  // What was on its way when the hint came proves nothing yet.
  const doubted = s.peer(event.from).link !== 'up';
  if (s.hintedAt !== null && doubted && event.at < s.hintedAt + s.stickyMs()) {
    askSoon(s);
    return;
  }
  s.hintedAt = null;
  armElection(s, Math.min(event.at, s.now));
}

/** As soon as this replica's own lease rule allows, a little spread. */
function askSoon(s: State): void {
  const lapsesAt = s.heardAt === null ? s.now : Math.max(s.now, s.heardAt + s.stickyMs());
  s.election.armAt(Math.max(lapsesAt + randomBetween(s.options.random, 0, hintSpreadMs), s.votesFrom));
}

export function onPeerUp(s: State, node: NodeId): void {
  s.peer(node).link = 'up';
  newConnection(s, node);
}

export function onPeerDown(s: State, node: NodeId): void {
  s.peer(node).link = 'down';
  newConnection(s, node);
  suspectPrimary(s, node);
}

/** Rule "wait for a path": it extends no lease, and delays an election by at most twice `waitMs` for one silence. */
export function onPeerRerouting(s: State, node: NodeId, waitMs: Milliseconds): void {
  if (s.role !== 'primary' && s.primary !== node) return;
  const lapsedAt = s.role === 'primary' ? s.leaseEndsAt : s.heardAt && s.heardAt + s.options.leaseMs;
  if (lapsedAt === null || s.now > lapsedAt + waitMs) return;
  s.reroutingUntil = s.now + waitMs;
  s.asking = null;
}

/** Nothing that was agreed on is touched: the connection is there, and what comes over it counts. */
export function onPeerDoubt(s: State, node: NodeId, doubted: boolean): void {
  const peer = s.peer(node);
  if (peer.link === 'down') return;
  peer.link = doubted ? 'doubted' : 'up';
  if (doubted) suspectPrimary(s, node);
}

/** A hint, not a proof: it makes this replica ask; what the voters hold of it is their own lease rule. */
function suspectPrimary(s: State, node: NodeId): void {
  if (s.role === 'primary' || s.primary !== node || s.candidacy !== null) return;
  s.hintedAt = s.now;
  askSoon(s);
}

/** Whatever was agreed on over the old connection must be agreed on again. */
function newConnection(s: State, node: NodeId): void {
  resetReplication(s.peer(node));
  if (s.following !== null && s.following.primary === node) s.following.broken = true;
  if (s.primary === node) s.joinRetryAt = s.now + joinPatience * s.options.retryMs;
  if (s.kept !== null && s.kept.from === node) s.kept = null;
  if (s.timeoutNow !== null && s.timeoutNow.from === node) s.timeoutNow = null;
  targetLost(s, node, `the connection to replica ${node} broke`);
}
