/**
 * Pre-votes: a replica asks whether it could win before it enters a new view. That changes no persistent
 * state, so a replica that cannot win disrupts no other (Ongaro's thesis, section 9.6; stickiness: section
 * 4.2.3).
 */
import { assert } from '../lib/assert.js';
import { compareViewstamps, type View } from '../wire/viewstamp.js';
import { isQuorum } from './quorum.js';
import { slowVotersMs } from './recv-vote.js';
import { armElection, type MessageOf, refuseStaleView, requestPromise, send, type State } from './state.js';
import { jittered, randomBetween } from './timer.js';
import type { NodeId } from './types.js';

/** Two candidates that the same event woke settle their order within this many retry intervals. */
const duelRepeats = 4;

/** The view above all known views, in which this replica cannot have voted. */
function nextView(s: State): View {
  return Math.max(s.hard.view, s.seenView) + 1;
}

/** Whether this replica may campaign, stickiness aside (`backsLease`). */
export function mayStand(s: State): boolean {
  return (
    s.isVoter(s.options.self) &&
    !s.hard.recovering &&
    !s.isStarting() &&
    s.promising === null &&
    s.candidacy === null &&
    s.role !== 'primary'
  );
}

export function startAsking(s: State): void {
  assert(mayStand(s) && !s.backsLease(), 'asking for pre-votes out of turn');
  const { electionTimeoutMinMs: low, electionTimeoutMaxMs: high, random } = s.options;
  s.asking = {
    view: nextView(s),
    startedAt: s.now,
    deadline: s.now + s.election.backOffFactor() * randomBetween(random, low, high),
    sendAt: s.now,
    granted: new Set([s.options.self]),
  };
  askAgain(s);
}

/** Repeats the request to peers that have not granted it. A refused request was often only milliseconds early. */
export function askAgain(s: State): void {
  const asking = s.asking;
  assert(asking !== null, 'nothing is asked');
  asking.sendAt = s.now + jittered(s.options.random, s.options.retryMs);
  for (const to of s.peerIds) {
    if (asking.granted.has(to) || s.peer(to).link === 'down') continue;
    send(s, to, { type: 'pre-vote', view: asking.view, last: s.lastStamp, hasGuest: s.guestEligible });
  }
  standIfGranted(s);
}

function standIfGranted(s: State): void {
  const asking = s.asking;
  if (asking === null || !isQuorum(asking.granted, s.options.members)) return;
  // This replica is a voter too, so the lease rule applies to it.
  if (!mayStand(s) || s.backsLease()) return;
  assert(asking.view > s.hard.view, 'standing in a view it may own a vote in');
  requestPromise(s, asking.view, { kind: 'stand', handover: false }, 'pre-votes granted');
}

/** Why the pre-vote is refused; null: it is granted. */
function refusal(s: State, from: NodeId, ask: MessageOf<'pre-vote'>): string | null {
  if (ask.view <= s.fencedView()) return 'stale view';
  if (s.hard.recovering) return 'recovering';
  if (s.isStarting()) return 'just started';
  // Rule "stickiness": a voter refuses while a lease may be valid, its own or one that it has acknowledged.
  if (s.role === 'primary' && s.ownLeaseMayRun()) return 'live primary';
  if (s.role !== 'primary' && s.backsLease()) return 'live primary';
  if (s.peer(from).outdated) return 'newer membership';
  if (compareViewstamps(ask.last, s.lastStamp) < 0) return 'newer log';
  if (awaitsElection(s, from)) return 'an election is under way';
  if (goesFirst(s, from, ask)) return 'asks itself';
  return null;
}

/** Rule "one election at a time": with slow storage, each candidate would otherwise be overtaken by the next. */
function awaitsElection(s: State, from: NodeId): boolean {
  if (s.promising !== null) return true;
  if (s.role === 'primary') return s.transfer?.phase === 'handed';
  if (s.candidacy !== null) return slowVotersMs(s, s.candidacy) > 0;
  // The winner's first heartbeat may be in flight.
  return s.primary === null && s.hard.votedFor !== from && s.now < s.votedAt + s.options.electionTimeoutMaxMs;
}

/**
 * Rule "no duel": between simultaneous pre-votes, the newer log has priority, then an eligible guest, then
 * the lower id. The priority lapses soon, because its holder may be unable to win.
 */
function goesFirst(s: State, from: NodeId, ask: MessageOf<'pre-vote'>): boolean {
  // The lease covers a round trip.
  const duelMs = Math.max(duelRepeats * s.options.retryMs, s.options.leaseMs) * s.election.backOffFactor();
  if (s.asking === null || s.now >= s.asking.startedAt + duelMs) return false;
  const byLog = compareViewstamps(s.lastStamp, ask.last);
  if (byLog !== 0) return byLog > 0;
  if (s.guestEligible !== ask.hasGuest) return s.guestEligible;
  return s.options.self < from;
}

export function onPreVote(s: State, from: NodeId, ask: MessageOf<'pre-vote'>): void {
  const reason = refusal(s, from, ask);
  if (reason === 'newer log') s.peer(from).olderLogAt = s.now;
  send(s, from, {
    type: 'pre-vote-reply',
    view: ask.view,
    granted: reason === null,
    reason: reason ?? '',
    currentView: s.hard.view,
  });
}

export function onPreVoteReply(s: State, from: NodeId, reply: MessageOf<'pre-vote-reply'>): void {
  s.seenView = Math.max(s.seenView, reply.currentView);
  const asking = s.asking;
  if (asking === null) return;
  // Rule "report a higher view": this replica can never again acknowledge a primary of a lower view, so it
  // makes that primary step down. Otherwise a replica that a lost election has fenced could never rejoin.
  if (reply.currentView < s.hard.view && reply.reason === 'live primary') refuseStaleView(s, from);
  if (asking.view <= s.seenView) {
    asking.view = nextView(s);
    asking.granted.clear();
    asking.granted.add(s.options.self);
    return;
  }
  if (reply.view !== asking.view || !reply.granted) return;
  asking.granted.add(from);
  standIfGranted(s);
}

/** The pre-vote round got no quorum: retry with back-off. */
export function abandonAsking(s: State): void {
  assert(s.asking !== null, 'nothing to give up');
  s.asking = null;
  s.hintedAt = null;
  s.election.failed();
  armElection(s, s.now, s.election.backOffFactor() / 2);
}
