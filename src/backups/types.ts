/** The events and effects of `BackupsCore` (core.ts), and the facts on which it bases its decisions. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { InSyncEntry } from '../guest/in-sync.js';
import type { PlaneProgress, Relied } from '../ports/data-plane.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { BackupPlan } from './plan.js';

/** Why a resync is requested. Each caller has its own cause. */
export type Cause =
  /** The target has no usable guest, and needs an initial sync. */
  | 'fill'
  /** The target's output differs from the primary's. */
  | 'diverged'
  /** Output is held until the resync completes. */
  | 'output'
  /** An operator has run `falcon sync`. */
  | 'operator'
  /** The target lacks console input, which is not in the log. */
  | 'console'
  /** The target is about to become the primary by a leadership transfer. */
  | 'handover'
  /** The target is out of sync, but output can be released without it. */
  | 'spare'
  /** The target switches between active and passive. */
  | 'mode'
  /** A scrub has found extents of the target's disks damaged, so those are compared too. */
  | 'checked'
  /** An operator repairs the target: all of its memory and disks are compared, not only the known changes. */
  | 'mended';

/**
 * The scheduling class of a `Cause`, under the name that status and metrics show.
 * `asked`: a client or an operator waits for the resync. `turn`: a background resync that nobody waits for.
 * The other classes are the causes of the same name.
 */
export type TransferReason = 'fill' | 'diverged' | 'asked' | 'turn' | 'checked' | 'mended';

/** What the primary, as the source of resyncs, knows about one peer. */
export interface PeerFacts {
  readonly node: NodeId;
  /** The peer's host can run the guest, its connection is up, and its log follows this view. */
  readonly reachable: boolean;
  /** The peer has missed heartbeats for an election timeout. It is then not `reachable`. */
  readonly silent?: boolean;
  /** The peer's guest is in the phase `running`. It may still be stale. */
  readonly running: boolean;
  /** The peer's guest is running, belongs to the VM's current boot, and is neither stale nor unresponsive. */
  readonly upToDate: boolean;
  /** The peer's guest is booting or has halted. No resync begins until that phase ends. */
  readonly booting: boolean;
  /** The op of the log entry at which the peer's guest was last resynced; 0: it never was. */
  readonly syncOp: Op;
  /** Protection depends on the peer's guest, so a resync must stage its pages and not write them in place. */
  readonly mustStage: boolean;
  /** The peer is not eligible for failover, and the VM is fully protected without it. */
  readonly spare?: boolean;
  /** It is out of sync, and enough other backups cover output at this moment. */
  readonly unneeded?: boolean;
  /** The peer is reserved for planned work, and gets only resyncs that a client or an operator waits for. */
  readonly reserved: boolean;
  /** The peer is a passive backup: its guest is paused at a checkpoint of the stream. */
  readonly passive?: boolean;
  /** The peer is in sync, is an active backup, and has no unanswered request. */
  readonly responsive?: boolean;
  /** The peer's QEMU or one of its volumes hangs, so no resync begins. */
  readonly blocked?: boolean;
  /** The peer has a fault, so output relies on it only if no other backup is left. */
  readonly hasFault?: boolean;
  /**
   * Whether the peer's resync is queued behind those of other VMs on the same hosts (host-turn.ts).
   * `unless-urgent`: it is queued, unless held output or an operator requests it.
   * `unawaited`: the primary already serves alone, so only an urgent request that is not for output starts
   * it.
   */
  readonly queued?: false | 'unless-urgent' | 'unawaited';
  /** The data plane may repair the peer's guest by itself, if that has the checkpoint at this op. */
  readonly repairableSince?: Op;
}

export type CommittedSet = InSyncEntry & { readonly view: View };

export interface BackupsFacts {
  readonly now: Milliseconds;
  readonly view: View;
  /** This replica is the primary of `view`, and its guest has the VM's current state. */
  readonly leads: boolean;
  /** The number of backups that full protection needs: f, of 2f+1 members. */
  readonly wanted: number;
  /** The last in-sync set committed to the log; null: there has been none since the VM booted. */
  readonly committed: CommittedSet | null;
  /** The local guest may have consumed input that is in no log (src/guest/unlogged-input.ts). */
  readonly unlogged: boolean;
  /** Members whose disks hold every flushed write that they acknowledge. */
  readonly durable: readonly NodeId[];
  readonly progress: Pick<
    PlaneProgress,
    'gate' | 'heldSince' | 'heldRule' | 'lagMs' | 'heldDiffering' | 'backlog' | 'stream'
  >;
  readonly peers: readonly PeerFacts[];
  /** The members from which anything was received within the election timeout. */
  readonly recentlySeen: readonly NodeId[];
  /** The members that lack console input, which reaches an active backup only by a resync. */
  readonly lackInput: readonly NodeId[];
  readonly plan: BackupPlan;
  /** The resyncs in progress. */
  readonly sessions: readonly {
    readonly session: SessionId;
    readonly peer: NodeId;
    readonly reason: TransferReason;
    readonly startedAt: Milliseconds;
    readonly lagMs: Milliseconds;
    /** The two guests share no known state, so all memory in use is compared. */
    readonly comparesAll: boolean;
  }[];
}

/**
 * A checkpoint for `peer`: the primary's guest is paused after the `vm-sync` log entry at `op`, and its state
 * is about to be sent.
 */
export interface Capture {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly op: Op;
  /** The peer becomes a passive backup: it joins the checkpoint stream at this checkpoint. */
  readonly passive: boolean;
}

export type BackupsEvent =
  | ({ readonly type: 'tick' } & BackupsFacts)
  | ({ readonly type: 'captured' } & Capture)
  /** The peer has loaded the captured checkpoint, which covers the output frames up to number `covered`. */
  | { readonly type: 'loaded'; readonly session: SessionId; readonly peer: NodeId; readonly covered: number }
  /** The committed in-sync set must be written to the log again. */
  | { readonly type: 'renew'; readonly committed: CommittedSet | null };

/**
 * The output commit rule. If `alone` is set, output is released at once. Otherwise a frame is released when
 * every backup in `relied` covers it, and no frame is released while `relied` is empty.
 */
export interface Rule {
  readonly alone: boolean;
  readonly relied: readonly Relied[];
}

/**
 * Effects must be carried out in order: a backup is added to the output commit rule before an in-sync set
 * that names it is proposed.
 */
export type BackupsEffect =
  | ({ readonly type: 'rule'; readonly view: View; readonly number: number } & Rule)
  | { readonly type: 'propose'; readonly entry: InSyncEntry }
  /** Requests a resync of any one of `candidates`. */
  | { readonly type: 'resync'; readonly cause: 'output' | 'spare'; readonly candidates: readonly NodeId[] }
  | { readonly type: 'lagging'; readonly peer: NodeId; readonly why: string };
