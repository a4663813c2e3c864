/**
 * The consensus core: one function from an event to a list of effects. It decides who leads in which view,
 * who gets a vote, and from which op a backup follows. It reads no clock, has no randomness of its own and
 * never blocks.
 *
 * Effects must be executed in order (types.ts). To follow an election, read recv-pre-vote, recv-vote,
 * on-promised, recv-view-state and recv-follow.
 */
import { assert, unreachable } from '../lib/assert.js';
import type { LogTail } from '../wire/view-table.js';
import type { Op, View } from '../wire/viewstamp.js';
import { onMembers } from './on-members.js';
import { onPromised } from './on-promised.js';
import {
  onHeard,
  onPeerDoubt,
  onPeerDown,
  onPeerRerouting,
  onPeerUp,
  onPersisted,
  onTick,
} from './on-tick.js';
import { clearRecoveringIfCaughtUp, onFollow, onFollowing, onNewView } from './recv-follow.js';
import { onPreVote, onPreVoteReply } from './recv-pre-vote.js';
import { onTimeoutNow, standIfLogReaches } from './recv-timeout-now.js';
import {
  feedKnown,
  noteAcked,
  onFeedLost,
  onLeading,
  onPeerFollowing,
  onStaleView,
  onViewState,
} from './recv-view-state.js';
import { onVote, onVoteReply } from './recv-vote.js';
import { type Peer, State, trace } from './state.js';
import {
  considerHandOver,
  onInputHeld,
  onSurrendered,
  onTransfer,
  surrenderIfCaughtUp,
  targetLost,
} from './transfer.js';
import type { CoreOptions, Effect, Event, HardState, Message, Milliseconds, NodeId, Role } from './types.js';

export type Phase =
  | 'starting' // neither votes nor campaigns yet
  | 'waiting' // knows no primary
  | 'joining' // knows the primary, accepts no entries yet
  | 'following'
  | 'asking' // for pre-votes
  | 'promising' // waits for the data plane
  | 'lease-wait' // may not vote for itself yet
  | 'standing'
  | 'taking-over' // elected, view-start not appended yet
  | 'leading';

export interface CoreStatus {
  readonly role: Role;
  readonly view: View;
  readonly votedFor: NodeId | null;
  readonly primary: NodeId | null;
  readonly phase: Phase;
  readonly recovering: boolean;
  readonly transfer: {
    readonly to: NodeId;
    readonly phase: 'holding' | 'catching-up' | 'surrendering' | 'handed';
  } | null;
  /** On the primary: the peers that accept its entries. Empty on backups. */
  readonly followers: readonly NodeId[];
  /** Peers that this primary cannot replicate to. */
  readonly apart: readonly NodeId[];
  /** Peers whose log this primary has restarted from a base, with the new first op. */
  readonly anew: ReadonlyMap<NodeId, Op>;
}

export class Core {
  private readonly s: State;
  /** Callers ask for the status many times between two steps. */
  private cachedStatus: CoreStatus | null = null;

  /**
   * `hard`: the contents of the hard-state file. `startedAt`: now, on the clock of the events. `tail`: the
   * log as recovered at startup. Before the first event, the data plane must be fenced at `hard.view`.
   */
  constructor(options: CoreOptions, hard: HardState, startedAt: Milliseconds, tail: LogTail) {
    this.s = new State(options, hard, startedAt, tail);
  }

  /** Appends the effects of `event` to `out`. Throws only InvariantError, after which the process must stop. */
  step(event: Event, out: Effect[]): void {
    const s = this.s;
    assert(Number.isFinite(event.now), `event ${event.type} at ${event.now}`);
    assert(
      event.type !== 'tick' || event.now >= s.lastTickAt,
      `a tick went back from ${s.lastTickAt} to ${event.now}`,
    );
    const viewBefore = s.hard.view;
    this.cachedStatus = null;
    s.now = Math.max(s.now, event.now);
    s.out = out;
    dispatch(s, event);
    if (s.promising === null) deliverKept(s);
    checkInvariants(s, viewBefore);
    s.out = [];
  }

  get status(): CoreStatus {
    return (this.cachedStatus ??= this.makeStatus());
  }

  /** When the election timeout expires; null: it is not armed. */
  get electionAt(): Milliseconds | null {
    return this.s.role === 'primary' ? null : this.s.election.deadline;
  }

  private makeStatus(): CoreStatus {
    const s = this.s;
    return {
      role: s.role,
      view: s.hard.view,
      votedFor: s.hard.votedFor,
      primary: s.primary,
      phase: phaseOf(s),
      recovering: s.hard.recovering,
      transfer: s.transfer === null ? null : { to: s.transfer.to, phase: s.transfer.phase },
      followers: peersAt(s, 'following'),
      apart: peersAt(s, 'apart'),
      anew: restartedLogs(s),
    };
  }
}

function peersAt(s: State, stage: Peer['stage']): NodeId[] {
  return s.role === 'primary' ? s.peerIds.filter((node) => s.peer(node).stage === stage) : [];
}

function restartedLogs(s: State): ReadonlyMap<NodeId, Op> {
  const begun = peersAt(s, 'following').map((node) => ({ node, base: s.peer(node).base }));
  return new Map(begun.flatMap(({ node, base }) => (base === null ? [] : [[node, base.op + 1] as const])));
}

function phaseOf(s: State): Phase {
  if (s.role === 'primary') return s.ownTail === null ? 'taking-over' : 'leading';
  if (s.promising !== null) return 'promising';
  if (s.candidacy !== null) return s.candidacy.stage;
  if (s.asking !== null) return 'asking';
  if (s.following !== null && s.following.done && !s.following.broken) return 'following';
  if (s.primary !== null) return 'joining';
  return s.isStarting() ? 'starting' : 'waiting';
}

function dispatch(s: State, event: Event): void {
  switch (event.type) {
    case 'tick':
      return onTick(s, event.slept === true);
    case 'mail':
      return onMail(s, event.from, event.message);
    case 'persisted':
      return onPersisted(s);
    case 'promised':
      return onPromised(s, event);
    case 'heard':
      return onHeard(s, event);
    case 'following':
      return onFollowing(s, event.view);
    case 'leading':
      return onLeading(s, event);
    case 'progress':
      return onProgress(s, event);
    case 'peer-up':
      return s.peers.has(event.node) ? onPeerUp(s, event.node) : undefined;
    case 'peer-down':
      return s.peers.has(event.node) ? onPeerDown(s, event.node) : undefined;
    case 'peer-rerouting':
      return onPeerRerouting(s, event.node, event.waitMs);
    case 'peer-doubt':
      return s.peers.has(event.node) ? onPeerDoubt(s, event.node, event.doubted) : undefined;
    case 'feed-lost':
      return onFeedLost(s, event);
    case 'doubt':
      s.defersElection = event.doubtful;
      return;
    case 'guest':
      return onGuest(s, event.whole);
    case 'peer-guest':
      return onPeerGuest(s, event.node, event.whole);
    case 'peer-fsync':
      if (s.peers.has(event.node)) s.peer(event.node).fsyncMs = event.fsyncMs;
      return;
    case 'timing':
      s.options = { ...s.options, ...event.timing };
      return;
    case 'members':
      return onMembers(s, event);
    case 'peer-membership':
      if (s.peers.has(event.node)) s.peer(event.node).outdated = event.outdated;
      return;
    case 'transfer':
      return onTransfer(s, event);
    case 'input-held':
      return onInputHeld(s, event);
    case 'surrendered':
      return onSurrendered(s, event);
    default:
      return unreachable(event);
  }
}

function onMail(s: State, from: NodeId, message: Message): void {
  if (!s.peerIds.includes(from)) {
    trace(s, `mail from ${from}, which is not a peer`);
    return;
  }
  switch (message.type) {
    case 'pre-vote':
      return onPreVote(s, from, message);
    case 'pre-vote-reply':
      return onPreVoteReply(s, from, message);
    case 'vote':
      return onVote(s, from, message);
    case 'vote-reply':
      return onVoteReply(s, from, message);
    case 'new-view':
      return onNewView(s, from, message);
    case 'view-state':
      return onViewState(s, from, message);
    case 'follow':
      return onFollow(s, from, message);
    case 'following':
      return onPeerFollowing(s, from, message);
    case 'timeout-now':
      return onTimeoutNow(s, from, message);
    case 'stale-view':
      return onStaleView(s, message);
    default:
      return unreachable(message);
  }
}

/** Delivers the message that a promise has deferred. */
function deliverKept(s: State): void {
  const kept = s.kept;
  s.kept = null;
  if (kept !== null) onMail(s, kept.from, kept.message);
}

function onProgress(s: State, event: Extract<Event, { type: 'progress' }>): void {
  s.base = event.base;
  s.committed = event.committed;
  // The tail of a promise is exact. A progress report may predate it.
  if (s.promising !== null || s.tail !== null) return;
  s.lastOp = event.lastOp;
  s.durableOp = event.durableOp;
  s.commitOp = Math.max(s.commitOp, event.commitOp);
  const settled = s.role === 'primary' ? s.ownTail !== null : s.following === null || s.following.done;
  // Entries that still wait for their fsync will count in a vote, so they count in a pre-vote.
  if (s.stampBase !== null && settled && event.lastOp >= s.stampBase.fromOp) {
    s.lastStamp = { view: s.stampBase.view, op: event.lastOp };
  }
  if (s.role === 'primary') {
    s.leaseEndsAt = event.leaseEndsAt;
    noteAcked(s, event.acked);
    feedKnown(s);
    surrenderIfCaughtUp(s);
    considerHandOver(s);
    return;
  }
  clearRecoveringIfCaughtUp(s);
  standIfLogReaches(s);
}

function onGuest(s: State, whole: boolean): void {
  s.guestEligible = whole;
}

function onPeerGuest(s: State, node: NodeId, whole: boolean | null): void {
  const peer = s.peers.get(node);
  if (peer === undefined) return;
  peer.guestEligible = whole === true;
  peer.mayHaveGuest = whole === null;
  if (whole !== true && s.transfer?.automatic === false)
    targetLost(s, node, `replica ${node} no longer has a consistent guest`);
}

/** The invariants that hold after every step. */
function checkInvariants(s: State, viewBefore: View): void {
  assert(s.hard.view >= viewBefore, 'the view went back');
  assert(s.promising === null || s.role !== 'primary', 'primary while another view is promised');
  assert(
    s.role !== 'primary' || s.hard.votedFor === s.options.self,
    'primary of a view it did not vote for itself in',
  );
  assert(s.candidacy === null || s.role === 'candidate', 'a candidacy without a candidate');
  assert(s.following === null || (s.tail === null && s.role === 'backup'), 'following with a log at rest');
  assert(
    s.inputHeld === (s.role === 'primary' && s.transfer !== null),
    'input held without a transfer, or the other way round',
  );
  assert(!s.hard.recovering || s.role === 'backup', 'a recovering replica leads or stands');
}
