/** The events and effects of the backups' core (core.ts), and the facts that it decides by. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { InSyncEntry } from '../guest/in-sync.js';
import type { PlaneProgress, Relied } from '../ports/data-plane.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { BackupPlan } from './plan.js';

/** Why a resync is requested. Each caller has its own cause. */
export type Cause =
  /** The target has no guest. */
  | 'fill'
  /** Its output differs from the primary's. */
  | 'diverged'
  /** Output waits for it. */
  | 'output'
  /** `falcon sync`. */
  | 'operator'
  /** It lacks console input. */
  | 'console'
  /** It is the target of a leadership transfer. */
  | 'handover'
  /** It is out of sync, and output can leave without it. */
  | 'spare'
  /** It switches between active and passive. */
  | 'mode'
  /** An operator has its disks compared with the source's. It is resynced if they are sound. */
  | 'checked'
  /** An operator overwrites its memory and disks, whatever is known to have changed. */
  | 'mended';

/** The scheduling class of a cause, by its name in status and metrics. `asked`: somebody waits for it. `turn`: nobody does. */
export type TransferReason = 'fill' | 'diverged' | 'asked' | 'turn' | 'checked' | 'mended';

/** A peer as the source sees it. */
export interface PeerFacts {
  readonly node: NodeId;
  /** It can run the guest, its connection is up, and its log follows this view. */
  readonly reachable: boolean;
  /** It has a guest, and that is a copy that knows what clients know. */
  readonly ready: boolean;
  readonly whole: boolean;
  /** It boots a guest of its own: wait for that. */
  readonly booting: boolean;
  /** The vm-sync by which its guest became what it is; 0: none. */
  readonly syncOp: Op;
  /** Protection rests on its guest, which must not be overwritten in place. */
  readonly mustStage: boolean;
  /** It is out of sync, and the VM is fully protected without it. */
  readonly spare?: boolean;
  /** It gets only sessions that somebody waits for. */
  readonly reserved: boolean;
  /** Its guest is paused at a checkpoint of the stream. */
  readonly passive?: boolean;
  /** It could take over, executes the input itself, and has no open request. */
  readonly responsive?: boolean;
  /** Its QEMU or a volume hangs, so no session begins. */
  readonly blocked?: boolean;
  /** It has a fault, so output relies on it only if no other backup is left. */
  readonly unready?: boolean;
  /** Its resync waits for those of other VMs, unless output or an operator asks for it. `unawaited`: output leaves without it. */
  readonly queued?: false | 'unless-urgent' | 'unawaited';
  /** Its protocol has concurrent sessions. */
  readonly anyLane: boolean;
}

export type CommittedSet = InSyncEntry & { readonly view: View };

export interface BackupsFacts {
  readonly now: Milliseconds;
  readonly view: View;
  /** This replica leads `view`, and its guest is the VM. */
  readonly leads: boolean;
  /** f, of 2f+1 members. */
  readonly wanted: number;
  /** The last in-sync entry that has come through the log; null: none since the VM booted. */
  readonly committed: CommittedSet | null;
  /** The guest here may have input that is in no log (src/guest/unlogged-input.ts). */
  readonly unlogged: boolean;
  /** Members whose disks hold every flushed write that they acknowledge. */
  readonly durable: readonly NodeId[];
  readonly progress: Pick<
    PlaneProgress,
    'gate' | 'heldSince' | 'heldRule' | 'lagMs' | 'heldDiffering' | 'backlog' | 'stream'
  >;
  readonly peers: readonly PeerFacts[];
  /** Members that were heard from within the election timeout. */
  readonly recentlySeen: readonly NodeId[];
  /** They lack console input, which reaches an active backup only by a resync. */
  readonly lackInput: readonly NodeId[];
  readonly plan: BackupPlan;
  /** The resyncs that run. */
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

/** The primary's guest is paused behind the vm-sync `op`, and its state is about to go to a peer. */
export interface Capture {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly op: Op;
  /** The peer joins the checkpoint stream with it. */
  readonly passive: boolean;
}

export type BackupsEvent =
  | ({ readonly type: 'tick' } & BackupsFacts)
  | ({ readonly type: 'captured' } & Capture)
  /** The peer has loaded that state, which covers output up to the number `covered`. */
  | { readonly type: 'loaded'; readonly session: SessionId; readonly peer: NodeId; readonly covered: number }
  /** The committed set must appear in the log again. */
  | { readonly type: 'renew'; readonly committed: CommittedSet | null };

/** Output leaves at once if `alone`, and otherwise when all of `relied` cover it. With none of them nothing leaves. */
export interface Rule {
  readonly alone: boolean;
  readonly relied: readonly Relied[];
}

/** They must be carried out in order: a rule is widened before the entry that needs it is proposed. */
export type BackupsEffect =
  | ({ readonly type: 'rule'; readonly view: View; readonly number: number } & Rule)
  | { readonly type: 'propose'; readonly entry: InSyncEntry }
  /** Of one of them. */
  | { readonly type: 'resync'; readonly cause: 'output' | 'spare'; readonly candidates: readonly NodeId[] }
  | { readonly type: 'lagging'; readonly peer: NodeId; readonly why: string };
