/**
 * The mutable state of the core, and the steps that all rules share: send, persist, change role, and request
 * a promise from the data plane.
 *
 * Safety rests on three invariants:
 *  - the view and the vote change only in `adoptView`, which appends `persist` before any effect that depends
 *    on them;
 *  - at most one promise is pending (`promising`), and its purpose is decided on `promised`, with the log
 *    tail and the heartbeat time that the data plane reports there;
 *  - `tail` is non-null only while the log cannot change, from `promised` until `follow` or `leading`, so it
 *    is exact.
 */
import { assert } from '../lib/assert.js';
import { type LogBase, type LogTail, noBase } from '../wire/view-table.js';
import type { Op, View, Viewstamp } from '../wire/viewstamp.js';
import { Timeout, randomBetween } from './timer.js';
import type { CoreOptions, Effect, HardState, Message, Milliseconds, NodeId, Role, Seats } from './types.js';

export type MessageOf<Type extends Message['type']> = Extract<Message, { type: Type }>;

/** What a promise was requested for. */
export type Duty =
  | { readonly kind: 'stand'; readonly handover: boolean }
  | { readonly kind: 'vote'; readonly from: NodeId; readonly request: MessageOf<'vote'> }
  | { readonly kind: 'join'; readonly from: NodeId };

export interface Peer {
  /**
   * `doubted`: connected, but suspected to have failed. Messages are still sent to it, but no reply is
   * awaited.
   */
  link: 'unknown' | 'up' | 'doubted' | 'down';
  /** It may count votes by an older membership than this replica's. */
  outdated: boolean;
  /** When this replica last refused it a pre-vote for having an older log. */
  olderLogAt: Milliseconds;
  fsyncMs: Milliseconds;
  guestEligible: boolean;
  /** It is not eligible to lead, but may have a guest that restarting its log would stop. */
  mayHaveGuest: boolean;
  /**
   * Its replication state, on the primary:
   * - unknown: its log tail is being requested;
   * - known: the tail has arrived, and replication has not started;
   * - fed: replication has started, and `follow` is repeated until it replies;
   * - following: it has replied;
   * - apart: it cannot be replicated to.
   */
  stage: 'unknown' | 'known' | 'fed' | 'following' | 'apart';
  tail: LogTail | null;
  agreeOp: Op;
  /** Replication has failed on this connection, and cannot resume on it. */
  feedLost: boolean;
  /**
   * The entries that it needs are unreadable here, so its log restarts at the commit op. Outlives the
   * connection.
   */
  unreadable: boolean;
  /** Its log must restart after this entry; null: it continues from `agreeOp`. */
  base: LogBase | null;
  caughtUpOp: Op;
  ackedOp: Op;
  retryAt: Milliseconds;
}

/** A pre-vote round. Nothing is promised yet. */
export interface Asking {
  view: View;
  startedAt: Milliseconds;
  readonly deadline: Milliseconds;
  sendAt: Milliseconds;
  readonly granted: Set<NodeId>;
}

/** A campaign in a promised view. lease-wait: the lease rule still forbids voting for itself. */
export interface Candidacy {
  readonly view: View;
  readonly handover: boolean;
  stage: 'lease-wait' | 'standing';
  deadline: Milliseconds;
  sendAt: Milliseconds;
  readonly granted: Set<NodeId>;
  readonly refused: Set<NodeId>;
}

/** The replication stream that this backup receives. */
export interface Following {
  readonly primary: NodeId;
  readonly agreeOp: Op;
  readonly caughtUpOp: Op;
  /** The data plane has truncated the log and accepts entries. */
  done: boolean;
  /** The connection was lost or replaced, so the stream must be negotiated again. */
  broken: boolean;
}

export interface Transfer {
  readonly view: View;
  readonly to: NodeId;
  /** Started by a primary without an eligible guest, not by a request. */
  readonly automatic: boolean;
  phase: 'holding' | 'catching-up' | 'surrendering' | 'handed';
  lastOp: Op;
  deadline: Milliseconds;
  sendAt: Milliseconds;
}

export class State {
  /** Its timeouts and its members change at run time. */
  options: CoreOptions;
  /** The other voters and learners. `peers` also keeps former ones, which stay down. */
  peerIds: readonly NodeId[] = [];
  readonly peers = new Map<NodeId, Peer>();
  /** No vote before this time: a heartbeat acknowledged before the restart may still back a lease. */
  readonly votesFrom: Milliseconds;
  now: Milliseconds;
  lastTickAt: Milliseconds;
  /** Collects the effects of the current step. */
  out: Effect[] = [];

  hard: HardState;
  role: Role = 'backup';
  primary: NodeId | null = null;
  /** The highest view that any member has reported. A candidate campaigns above it. */
  seenView: View;

  promising: { readonly view: View; readonly duty: Duty } | null = null;
  /** The last message that was deferred by the pending promise. */
  kept: { readonly from: NodeId; readonly message: Message } | null = null;
  tail: LogTail | null = null;
  /** When a heartbeat of a view below `hard.view` was last acknowledged, as of the last `promised`. */
  lowerAckedAt: Milliseconds | null = null;
  /** When a heartbeat of any view was last acknowledged, as far as the data plane has reported. */
  heartbeatAckedAt: Milliseconds | null = null;
  /**
   * A connection to or from the primary is changing its path. Until then, silence causes no election and no
   * resignation.
   */
  reroutingUntil: Milliseconds = -Infinity;

  /**
   * The end of the log as last reported: exact at rest, else at most a tick old. Pre-votes use it; votes use
   * `tail`.
   */
  lastStamp: Viewstamp;
  /** Entries from `fromOp` on belong to `view`. */
  stampBase: { readonly view: View; readonly fromOp: Op } | null = null;
  lastOp: Op;
  durableOp: Op;
  commitOp: Op;
  /** The base of the local log, as last reported. */
  base: LogBase = noBase;
  /** The last entry known to be committed; view 0: unavailable. */
  committed: LogBase = noBase;

  following: Following | null = null;
  /** When to remind the primary that this replica waits for `follow`. */
  joinRetryAt: Milliseconds = 0;
  readonly election = new Timeout('election');
  /** When the election timeout was last extended for a stall of this process. */
  excusedAt: Milliseconds = -Infinity;
  /** The last primary that this replica suspected. It is not counted as a possible candidate. */
  suspect: NodeId | null = null;
  /**
   * When the primary became suspected. For one lease from then, an election starts as early as the lease rule
   * allows.
   */
  hintedAt: Milliseconds | null = null;
  asking: Asking | null = null;
  candidacy: Candidacy | null = null;
  /** A candidacy that has timed out. Late votes still elect it, until the next promise. */
  expired: Candidacy | null = null;
  /** When this replica's last vote was sent. */
  votedAt: Milliseconds = -Infinity;
  guestEligible = false;
  defersElection = false;
  /** A TimeoutNow that waits for the local log to be durable up to `last`. */
  timeoutNow: { readonly from: NodeId; readonly view: View; readonly last: Viewstamp } | null = null;

  /** The primary's log at its view-start; null: the data plane does not lead yet. */
  ownTail: LogTail | null = null;
  startOp: Op = 0;
  /** When this primary was elected or reclaimed its lease. The quorum check assumes a lease from then. */
  leaseGraceFrom: Milliseconds = 0;
  leaseEndsAt: Milliseconds | null = null;
  /** Counts the consecutive views in which this replica has lost its quorum. */
  readonly quorumCheck = new Timeout('quorum check');
  transfer: Transfer | null = null;
  inputHeld = false;
  /** Outstanding completions from the data plane. Only the last one belongs to the current transfer. */
  inputHeldAnswersDue = 0;
  surrenderedAnswersDue = 0;
  readonly handOver = new Timeout('hand-over');

  constructor(options: CoreOptions, hard: HardState, startedAt: Milliseconds, tail: LogTail) {
    assert(
      options.electionTimeoutMinMs <= options.electionTimeoutMaxMs,
      'election timeouts the wrong way round',
    );
    assert(options.leaseMs > 0 && options.driftMarginMs >= 0 && options.retryMs > 0, 'times are positive');
    assert(tail.last.view <= hard.view, `log of view ${tail.last.view}, hard state of view ${hard.view}`);
    this.options = options;
    seat(this, { members: options.members, learners: options.learners ?? [], witnesses: options.witnesses });
    this.votesFrom = startedAt + this.stickyMs();
    this.now = startedAt;
    this.lastTickAt = startedAt;
    this.hard = hard;
    this.seenView = hard.view;
    this.lastStamp = tail.last;
    this.lastOp = tail.last.op;
    this.durableOp = tail.last.op;
    this.commitOp = tail.commitOp;
    armElection(this, startedAt);
  }

  peer(node: NodeId): Peer {
    const peer = this.peers.get(node);
    assert(peer !== undefined, `replica ${node} is not a peer`);
    return peer;
  }

  isVoter(node: NodeId): boolean {
    return this.options.members.includes(node);
  }

  isWitness(node: NodeId): boolean {
    return this.options.witnesses.includes(node);
  }

  /** The highest promised view, even if not persisted yet. Nothing below it is accepted. */
  fencedView(): View {
    return this.promising === null ? this.hard.view : this.promising.view;
  }

  /** How long an acknowledged heartbeat forbids voting: the lease plus the drift margin. */
  stickyMs(): Milliseconds {
    return this.options.leaseMs + this.options.driftMarginMs;
  }

  /** A restarted replica has forgotten which heartbeats it acknowledged, so it waits out one lease. */
  isStarting(): boolean {
    return this.now < this.votesFrom;
  }

  /** Stickiness: this replica has acknowledged a heartbeat whose lease may still be valid. */
  backsLease(): boolean {
    return this.heartbeatAckedAt !== null && this.now < this.heartbeatAckedAt + this.stickyMs();
  }

  /** This replica is the primary and may be releasing output. */
  ownLeaseMayRun(): boolean {
    if (this.role !== 'primary') return false;
    const phase = this.transfer?.phase;
    if (phase === 'handed') return false;
    if (this.leaseEndsAt !== null && this.now < this.leaseEndsAt) return true;
    return this.now < this.leaseGraceFrom + this.options.leaseMs;
  }
}

/** A promise waits for at most two batches of the log, and a vote is written to two slots. */
const fsyncsPerVote = 4;

/** How long storage may delay a vote of this peer. */
export function voteStorageMs(s: State, node: NodeId): Milliseconds {
  return fsyncsPerVote * s.peer(node).fsyncMs;
}

export function seat(s: State, seats: Seats): void {
  const { self } = s.options;
  const all = [...seats.members, ...seats.learners];
  assert(all.includes(self), `replica ${self} is not a member`);
  assert(
    new Set(all).size === all.length && seats.members.length > 0,
    'members are different nodes, and one votes',
  );
  assert(
    seats.witnesses.every((node) => all.includes(node)),
    'a witness is a member',
  );
  s.options = { ...s.options, ...seats };
  s.peerIds = all.filter((node) => node !== self);
  for (const node of s.peerIds) if (!s.peers.has(node)) s.peers.set(node, newPeer());
}

function newPeer(): Peer {
  return {
    link: 'unknown',
    outdated: false,
    olderLogAt: -Infinity,
    fsyncMs: 0,
    guestEligible: false,
    mayHaveGuest: false,
    stage: 'unknown',
    tail: null,
    agreeOp: 0,
    base: null,
    feedLost: false,
    unreadable: false,
    caughtUpOp: 0,
    ackedOp: 0,
    retryAt: 0,
  };
}

/** Forgets the peer's log, which may differ on its next connection or in the next view. */
export function resetReplication(peer: Peer): void {
  peer.stage = 'unknown';
  peer.tail = null;
  peer.agreeOp = 0;
  peer.base = null;
  peer.feedLost = false;
  peer.caughtUpOp = 0;
  peer.ackedOp = 0;
  peer.retryAt = 0;
}

export function send(s: State, to: NodeId, message: Message): void {
  assert(to !== s.options.self, 'mail to itself');
  s.out.push({ type: 'send', to, message });
}

export function trace(s: State, text: string): void {
  s.out.push({ type: 'trace', text });
}

export function refuseStaleView(s: State, to: NodeId): void {
  send(s, to, { type: 'stale-view', currentView: s.hard.view });
}

/** Enters `view` and persists it before any later effect. Invariants: one vote per view, and views only grow. */
export function adoptView(s: State, view: View, votedFor: NodeId | null): void {
  assert(view >= s.hard.view, `view ${view} after view ${s.hard.view}`);
  if (view === s.hard.view) {
    assert(s.hard.votedFor === null || s.hard.votedFor === votedFor, `a second vote in view ${view}`);
    if (s.hard.votedFor === votedFor) return;
  }
  s.hard = { view, votedFor, recovering: s.hard.recovering };
  s.seenView = Math.max(s.seenView, view);
  s.out.push({ type: 'persist', state: s.hard });
}

/** Sets the role and the known primary, and notifies the engine of a change. */
export function setRole(s: State, role: Role, primary: NodeId | null, reason: string): void {
  assert(role !== 'primary' || primary === s.options.self, 'a primary knows itself');
  if (s.role === role && s.primary === primary) return;
  s.role = role;
  s.primary = primary;
  s.out.push({ type: 'role', role, view: s.hard.view, primary, reason });
}

/** Arms a random election timeout, counted from `from` and scaled by `factor`. */
export function armElection(s: State, from: Milliseconds, factor = 1): void {
  const { electionTimeoutMinMs: low, electionTimeoutMaxMs: high, random } = s.options;
  s.election.armAt(Math.max(from + factor * randomBetween(random, low, high), s.votesFrom));
}

/** Aborts any pre-vote round or candidacy. The view does not go back. */
export function dropCandidacy(s: State): void {
  s.asking = null;
  s.candidacy = null;
  s.expired = null;
}

/**
 * Rule "fence first": asks the data plane to accept and acknowledge nothing below `view`. A primary resigns
 * first. The duty waits for `promised`.
 */
export function requestPromise(s: State, view: View, duty: Duty, reason: string): void {
  assert(s.promising === null, 'two promises under way');
  assert(
    view > s.hard.view || (view === s.hard.view && s.role !== 'primary'),
    `promise ${view} in view ${s.hard.view}`,
  );
  assert(duty.kind !== 'stand' || view > s.hard.view, 'a candidate stands in a new view');
  if (s.role === 'primary') resign(s, reason);
  dropCandidacy(s);
  if (duty.kind === 'stand') s.suspect = s.primary ?? s.suspect;
  s.following = null;
  s.tail = null;
  s.timeoutNow = null;
  s.promising = { view, duty };
  if (duty.kind === 'stand') setRole(s, 'candidate', null, reason);
  else setRole(s, 'backup', view > s.hard.view ? null : s.primary, reason);
  s.out.push({ type: 'promise', view });
}

/** Steps down. A transfer in progress fails, unless TimeoutNow was sent and the target may still win. */
export function resign(s: State, reason: string): void {
  assert(s.role === 'primary', 'only a primary resigns');
  s.out.push({ type: 'resign', view: s.hard.view, reason });
  if (s.inputHeld) {
    s.inputHeld = false;
    s.out.push({ type: 'release-input', view: s.hard.view });
  }
  if (s.transfer !== null && s.transfer.phase !== 'handed') finishTransfer(s, false, reason);
  for (const peer of s.peers.values()) {
    resetReplication(peer);
    peer.unreadable = false;
  }
  s.ownTail = null;
  s.leaseEndsAt = null;
  s.inputHeldAnswersDue = 0;
  s.surrenderedAnswersDue = 0;
  s.tail = null;
  setRole(s, 'backup', null, reason);
  armElection(s, s.now);
}

/** Reports the result of a transfer and clears it. Every transfer ends here. */
export function finishTransfer(s: State, ok: boolean, reason: string): void {
  const transfer = s.transfer;
  assert(transfer !== null, 'no transfer to finish');
  s.transfer = null;
  if (ok) s.handOver.succeeded();
  else s.handOver.failed();
  s.handOver.armAt(s.now + s.options.electionTimeoutMaxMs * s.handOver.backOffFactor());
  if (transfer.automatic) trace(s, `hand-over to replica ${transfer.to}: ${reason}`);
  else s.out.push({ type: 'transfer-result', ok, to: transfer.to, reason });
}
