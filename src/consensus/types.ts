/**
 * The inputs (events) and outputs (effects) of the consensus core.
 *
 * The core is one function, `step(event, out)`. It never blocks, reads a clock or calls out. The engine
 * executes the effects of a step in the order in which they were appended, and completes each before it
 * starts the next: a `persist` is on disk before a following `send` leaves. The core relies on no other
 * ordering.
 */
import type { Message } from '../wire/messages.js';
import type { LogBase, LogTail, ViewTable } from '../wire/view-table.js';
import type { Op, View } from '../wire/viewstamp.js';

/** A member's id, 0 to 7: its index in the configuration, until the membership changes. */
export type NodeId = number & { readonly __brand?: 'node' };

/** Milliseconds on a monotonic clock. */
export type Milliseconds = number;

export type Seats = Required<Pick<CoreOptions, 'members' | 'learners' | 'witnesses'>>;

export interface CoreOptions {
  readonly self: NodeId;
  /** The voters, self included unless it is a learner. */
  readonly members: readonly NodeId[];
  /** Learners receive the log, but never campaign or count towards a majority. Absent: none. */
  readonly learners?: readonly NodeId[];
  /** Members that never run a guest. */
  readonly witnesses: readonly NodeId[];
  readonly electionTimeoutMinMs: Milliseconds;
  readonly electionTimeoutMaxMs: Milliseconds;
  readonly leaseMs: Milliseconds;
  /** The maximum clock drift over one lease. Other replicas wait this much longer for a lease to expire. */
  readonly driftMarginMs: Milliseconds;
  /** The retransmission interval of unanswered messages. */
  readonly retryMs: Milliseconds;
  /** Uniform in [0, 1), seeded by the caller. */
  readonly random: () => number;
}

export interface HardState {
  readonly view: View;
  readonly votedFor: NodeId | null;
  /** The log may have lost acknowledged entries, so this replica does not vote until it has caught up. */
  readonly recovering: boolean;
}

export type Role = 'backup' | 'candidate' | 'primary';

// ---- messages: defined with their encoding in wire/messages.ts

export type { Message } from '../wire/messages.js';

// ---- events

export type Event =
  /**
   * Every few milliseconds. `now` is monotonic.
   * `slept`: the gap since the last tick was a planned sleep, not a stall of this process.
   */
  /** `slept`: the time since the last tick was planned, and no pause of this process. */
  | { readonly type: 'tick'; readonly now: Milliseconds; readonly slept?: boolean }
  | { readonly type: 'mail'; readonly now: Milliseconds; readonly from: NodeId; readonly message: Message }
  /**
   * A `persist` has completed. No tick was delivered meanwhile, and the effects after it are executed only
   * now.
   */
  | { readonly type: 'persisted'; readonly now: Milliseconds }
  /** Completes `promise`: the data plane no longer accepts or acknowledges anything below `view`. */
  | {
      readonly type: 'promised';
      readonly now: Milliseconds;
      readonly view: View;
      readonly tail: LogTail;
      /** When this replica last acknowledged a heartbeat of a lower view; null: not since it started. */
      readonly heartbeatAckedAt: Milliseconds | null;
    }
  /** The data plane acknowledged a heartbeat of the primary `from` of `view`. Reported at most once a tick. */
  | {
      readonly type: 'heard';
      readonly now: Milliseconds;
      readonly view: View;
      readonly from: NodeId;
      readonly at: Milliseconds;
    }
  /** Completes `follow`: the log is truncated, and entries of `view` are accepted. */
  | { readonly type: 'following'; readonly now: Milliseconds; readonly view: View }
  /** Completes `lead`: the view-start entry is appended at `startOp`. */
  | { readonly type: 'leading'; readonly now: Milliseconds; readonly view: View; readonly startOp: Op }
  /** The log's positions, at most once a tick. `acked`: on the primary, each peer's durable op in this view. */
  | {
      readonly type: 'progress';
      readonly now: Milliseconds;
      readonly lastOp: Op;
      readonly durableOp: Op;
      readonly commitOp: Op;
      readonly acked: ReadonlyMap<NodeId, Op>;
      /** The committed entry that precedes the first readable one; op 0: the entire log is readable. */
      readonly base: LogBase;
      /** The entry at `commitOp`; view 0: unavailable. */
      readonly committed: LogBase;
      /** When the primary's lease expires; null without a lease. */
      readonly leaseEndsAt: Milliseconds | null;
    }
  /**
   * A connection to the peer is established (always a new incarnation) or lost. A lost peer is suspected at
   * once.
   */
  | { readonly type: 'peer-up'; readonly now: Milliseconds; readonly node: NodeId }
  | { readonly type: 'peer-down'; readonly now: Milliseconds; readonly node: NodeId }
  /** The peer is alive, and its connection is failing over to another path. That may take `waitMs`. */
  | {
      readonly type: 'peer-rerouting';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly waitMs: Milliseconds;
    }
  /** The peer is suspected to have failed although its connection is open, or that suspicion is cleared. */
  | {
      readonly type: 'peer-doubt';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly doubted: boolean;
    }
  /**
   * This primary cannot send the peer the entries that it needs: they were released, or are unreadable.
   * Replication to the peer cannot resume on this connection.
   */
  | {
      readonly type: 'feed-lost';
      readonly now: Milliseconds;
      readonly view: View;
      readonly node: NodeId;
      readonly released: boolean;
    }
  /**
   * `whole`: this replica's guest is eligible to lead. A member without such a guest campaigns last, and
   * hands over if it wins.
   */
  | { readonly type: 'guest'; readonly now: Milliseconds; readonly whole: boolean }
  /** `doubtful`: this replica's guest has a condition that makes other members better candidates. */
  | { readonly type: 'doubt'; readonly now: Milliseconds; readonly doubtful: boolean }
  /**
   * `whole`: the peer is eligible to lead. null: it is not now, but it may have a guest that must be kept,
   * for example while it is unreachable.
   */
  | {
      readonly type: 'peer-guest';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly whole: boolean | null;
    }
  /** The peer's fsync latency; 0: negligible, or the peer is silent. */
  | {
      readonly type: 'peer-fsync';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly fsyncMs: Milliseconds;
    }
  /** The lease and election timeouts have changed (safety.ts, adaptive-lease.ts). */
  | {
      readonly type: 'timing';
      readonly now: Milliseconds;
      readonly timing: Pick<
        CoreOptions,
        'leaseMs' | 'driftMarginMs' | 'electionTimeoutMinMs' | 'electionTimeoutMaxMs'
      >;
    }
  /**
   * A new membership is stored (membership.ts), so all peers count as outdated. `view` is known to exist.
   * `recovered`: an operator has made this replica the only member.
   */
  | {
      readonly type: 'members';
      readonly now: Milliseconds;
      readonly seats: Seats;
      readonly view: View;
      readonly recovered: boolean;
    }
  /** Whether the peer may have an older membership than this replica. An outdated peer gets no vote. */
  | {
      readonly type: 'peer-membership';
      readonly now: Milliseconds;
      readonly node: NodeId;
      readonly outdated: boolean;
    }
  /** The operator requests a leadership transfer; null: to the best target. */
  | { readonly type: 'transfer'; readonly now: Milliseconds; readonly to: NodeId | null }
  /** Completes `hold-input`: the data plane has stopped appending client frames. */
  | { readonly type: 'input-held'; readonly now: Milliseconds; readonly view: View; readonly lastOp: Op }
  /** Completes `surrender`: the lease is relinquished and the gate is closed. */
  | { readonly type: 'surrendered'; readonly now: Milliseconds; readonly view: View };

// ---- effects

export type Effect =
  /**
   * Data plane: stop leading, and accept and acknowledge nothing below `view`. Must precede any vote in
   * `view`. Completed by `promised`.
   */
  | { readonly type: 'promise'; readonly view: View }
  /** Write and fsync before the next effect. */
  | { readonly type: 'persist'; readonly state: HardState }
  | { readonly type: 'send'; readonly to: NodeId; readonly message: Message }
  /** Data plane: become primary of `view` and append view-start. Completed by `leading`. */
  | { readonly type: 'lead'; readonly view: View }
  /**
   * Data plane: replicate the entries after `agreeOp` to the peer, in `view`. Must precede the `follow`
   * message to it.
   */
  | { readonly type: 'feed'; readonly peer: NodeId; readonly view: View; readonly agreeOp: Op }
  /**
   * Data plane: truncate the log after `agreeOp` (never below the local commit op) and accept entries of
   * `view` from `primary`. With a `base`, which is at `agreeOp`: stop the guest, discard the log and restart
   * it after the base. Completed by `following`.
   */
  | {
      readonly type: 'follow';
      readonly view: View;
      readonly primary: NodeId;
      readonly agreeOp: Op;
      readonly base: LogBase | null;
    }
  /** Data plane: stop leading `view`, close the gate and propose nothing more. */
  | { readonly type: 'resign'; readonly view: View; readonly reason: string }
  /**
   * Leadership transfer: stop appending frames (completed by `input-held`), resume, and relinquish the lease
   * (completed by `surrendered`).
   */
  | { readonly type: 'hold-input'; readonly view: View }
  | { readonly type: 'release-input'; readonly view: View }
  | { readonly type: 'surrender'; readonly view: View }
  /** Reacquire the lease after an aborted transfer. */
  | { readonly type: 'reclaim'; readonly view: View }
  | {
      readonly type: 'transfer-result';
      readonly ok: boolean;
      readonly to: NodeId | null;
      readonly reason: string;
    }
  /** The role or the known primary has changed. For the engine, status and logging. */
  | {
      readonly type: 'role';
      readonly role: Role;
      readonly view: View;
      readonly primary: NodeId | null;
      readonly reason: string;
    }
  /** A diagnostic for the operator. Nothing depends on it. */
  | { readonly type: 'trace'; readonly text: string };

export type { LogBase, LogTail, ViewTable };
