/** Timers and connection events: failure detection, retransmission and the primary's quorum check. */
import { assert } from '../lib/assert.js';
import { askAgain, abandonAsking, mayStand, startAsking } from './recv-pre-vote.js';
import { acceptPrimary, sendTail } from './recv-follow.js';
import { retryPeers } from './recv-view-state.js';
import { askForVotes, loseElection, slowVotersMs, standWhenLeaseOver } from './recv-vote.js';
import { armElection, requestPromise, resetReplication, resign, type State, trace } from './state.js';
import { randomBetween } from './timer.js';
import { considerHandOver, targetLost, transferTick } from './transfer.js';
import type { Event, Milliseconds, NodeId } from './types.js';

/** Candidates that the same connection loss wakes are spread over this time. */
const hintSpreadMs = 8;

/** Members without an eligible guest campaign later, by this many maximum election timeouts. */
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

/** Timeouts count from when the messages are sent, so the fsync's duration is added to them. */
export function onPersisted(s: State): void {
  const tookMs = s.now - s.lastTickAt;
  s.lastTickAt = s.now;
  if (s.role === 'primary') s.leaseGraceFrom = s.now;
  if (s.candidacy !== null) s.candidacy.deadline += tookMs;
  else if (s.primary === null && s.hard.votedFor !== null) s.votedAt = s.now;
  if (s.election.deadline !== null) s.election.armAt(s.election.deadline + tookMs);
}

/**
 * After a stall of this process all timeouts look expired, but the messages that arrived meanwhile are still
 * unread.
 */
function noticeOwnPause(s: State): void {
  const pausedMs = s.now - s.lastTickAt;
  s.lastTickAt = s.now;
  if (pausedMs <= s.options.electionTimeoutMinMs) return excuseShortPause(s, pausedMs);
  trace(s, `no tick for ${Math.round(pausedMs)} ms`);
  if (s.role === 'primary') s.leaseGraceFrom = s.now - s.options.leaseMs;
  else armElection(s, s.now);
}

/**
 * A shorter stall can still consume most of the timeout. It is excused once per silence, so that slow ticks
 * cannot postpone an election for long.
 */
function excuseShortPause(s: State, pausedMs: Milliseconds): void {
  const paused = pausedMs > s.options.electionTimeoutMinMs / 2;
  if (!paused || s.role === 'primary' || s.hintedAt !== null || s.election.deadline === null) return;
  if (s.heartbeatAckedAt === null || s.excusedAt > s.heartbeatAckedAt) return;
  s.excusedAt = s.now;
  s.election.armAt(s.election.deadline + pausedMs);
}

/**
 * Rule "quorum check": a primary steps down once its lease has been expired for an election timeout. Its gate
 * closed at the expiry.
 */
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
  if (s.now >= asking.deadline) abandonAsking(s);
  else if (s.now >= asking.sendAt) askAgain(s);
}

/**
 * Retries while waiting for `follow`: the primary may have lost the reply, or missed that the stream broke.
 * If the log may have changed since its tail was sent, a new promise of the same view fixes the tail again.
 */
function tickJoining(s: State): void {
  if (s.promising !== null || s.primary === null || s.role !== 'backup' || s.now < s.joinRetryAt) return;
  if (s.following !== null && !s.following.broken && s.following.done) return;
  if (s.tail !== null) sendTail(s);
  else if (s.backsLease())
    requestPromise(s, s.hard.view, { kind: 'join', from: s.primary }, 'takes no entries');
}

function tickElection(s: State): void {
  if (s.asking !== null || !mayStand(s) || s.backsLease() || s.election.deadline === null) return;
  if (s.now < Math.max(s.election.deadline + lastResortDelayMs(s), s.reroutingUntil)) return;
  s.suspect = s.primary ?? s.suspect;
  startAsking(s);
}

/** The head start that a member with an impaired guest gives the others: the time of one election. */
const deferralMs = 15;

/**
 * Rule "guests first": a member that would have to hand over lets members with an eligible guest campaign
 * first.
 */
function lastResortDelayMs(s: State): Milliseconds {
  const witness = s.isWitness(s.options.self);
  if (s.guestEligible && !witness) return s.defersElection ? deferralMs : 0;
  const suspect = s.primary ?? s.suspect;
  for (const [node, peer] of s.peers) {
    if (peer.link !== 'up' || node === suspect || s.isWitness(node) || !s.isVoter(node)) continue;
    // That peer has just campaigned, and was refused for its older log.
    if (s.now - peer.olderLogAt < s.options.electionTimeoutMaxMs) continue;
    if (peer.guestEligible || witness) return lastResortTimeouts * s.options.electionTimeoutMaxMs;
  }
  return 0;
}

/**
 * After a reconnection, a backup waits this many retry intervals for `new-view` before it sends its tail
 * unasked.
 */
const joinPatience = 4;

/** The data plane acknowledged a heartbeat. */
export function onHeard(s: State, event: Extract<Event, { type: 'heard' }>): void {
  if (s.heartbeatAckedAt !== null && event.at <= s.heartbeatAckedAt) return;
  s.heartbeatAckedAt = event.at;
  if (event.view !== s.hard.view || s.promising !== null) return;
  acceptPrimary(s, event.from);
  // A heartbeat that was in flight when the suspicion arose does not clear it.
  const doubted = s.peer(event.from).link !== 'up';
  if (s.hintedAt !== null && doubted && event.at < s.hintedAt + s.stickyMs()) {
    askSoon(s);
    return;
  }
  s.hintedAt = null;
  const from = Math.min(event.at, s.now);
  if (isFirstSuccessor(s)) s.election.armAt(Math.max(from + s.options.electionTimeoutMinMs, s.votesFrom));
  else armElection(s, from);
}

/** Random timeouts only keep candidates apart, so the first of them needs none. */
function isFirstSuccessor(s: State): boolean {
  const precedes = (node: NodeId): boolean =>
    node < s.options.self && node !== s.primary && s.peer(node).link === 'up' && s.peer(node).guestEligible;
  return s.guestEligible && !s.defersElection && !s.peerIds.some(precedes);
}

/** Starts a pre-vote as soon as the lease rule allows, with a little jitter. */
function askSoon(s: State): void {
  const lapsesAt = s.heartbeatAckedAt === null ? s.now : Math.max(s.now, s.heartbeatAckedAt + s.stickyMs());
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

/** Rule "wait for a path": it extends no lease, and delays an election by at most twice `waitMs` per silence. */
export function onPeerRerouting(s: State, node: NodeId, waitMs: Milliseconds): void {
  if (s.role !== 'primary' && s.primary !== node) return;
  const lapsedAt =
    s.role === 'primary' ? s.leaseEndsAt : s.heartbeatAckedAt && s.heartbeatAckedAt + s.options.leaseMs;
  if (lapsedAt === null || s.now > lapsedAt + waitMs) return;
  s.reroutingUntil = s.now + waitMs;
  s.asking = null;
}

/** Keeps the replication state: the connection is still open, and its messages remain valid. */
export function onPeerDoubt(s: State, node: NodeId, doubted: boolean): void {
  const peer = s.peer(node);
  if (peer.link === 'down') return;
  peer.link = doubted ? 'doubted' : 'up';
  if (doubted) suspectPrimary(s, node);
}

/** Suspicion only starts a pre-vote early. Each voter still applies its own lease rule. */
function suspectPrimary(s: State, node: NodeId): void {
  if (s.role === 'primary' || s.primary !== node || s.candidacy !== null) return;
  s.hintedAt = s.now;
  askSoon(s);
}

/** Everything that was negotiated on the old connection must be negotiated again. */
function newConnection(s: State, node: NodeId): void {
  resetReplication(s.peer(node));
  if (s.following !== null && s.following.primary === node) s.following.broken = true;
  if (s.primary === node) s.joinRetryAt = s.now + joinPatience * s.options.retryMs;
  if (s.kept !== null && s.kept.from === node) s.kept = null;
  if (s.timeoutNow !== null && s.timeoutNow.from === node) s.timeoutNow = null;
  targetLost(s, node, `the connection to replica ${node} broke`);
}
