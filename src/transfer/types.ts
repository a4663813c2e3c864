/**
 * The events and effects of the two session cores, source.ts and target.ts.
 *
 * Like the consensus core, they never wait, read no clock and perform no I/O. Effects are carried out in the
 * order in which they were appended. An effect that takes time is answered by an event that carries the
 * session's id, and answers to an earlier session are ignored.
 *
 * The comment on a step begins with who carries it out: the data plane, the guest's hypervisor, or the log.
 */
import type { FirstLaneRequest, QueueOptions } from '../backups/session-queue.js';
import type { Cause, PeerFacts, TransferReason } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures, RoundPages } from '../ports/data-plane.js';
import type { Branch, ExtentRun } from '../wire/disk-history.js';
import type { MessageOf, SessionKind, SessionMessage } from '../wire/session-mail.js';
import type { SessionId, StreamOffer } from '../wire/transfer-messages.js';
import type { VerifyReport } from '../wire/verify-report.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { DeviceComparison } from './device-state.js';

export interface TransferOptions extends QueueOptions {
  readonly self: NodeId;
  /** The interval at which a source repeats its offer of a session to the target. */
  readonly offerRetryMs: Milliseconds;
  /** How long a target may take to prepare its guest for a resync. */
  readonly offerWaitMs: Milliseconds;
  /** A session is aborted after this long without progress. */
  readonly progressWaitMs: Milliseconds;
  /**
   * A round may report no progress while it runs, so its deadline allows for transferring all of the guest's
   * memory at this rate.
   */
  readonly slowestBytesPerMs: number;
  /** The longest time for which the source's guest gets no input. A session that needs more is aborted. */
  readonly pauseMaxMs: Milliseconds;
  /** The time allowed between sending the last byte and the target's report that its guest is running. */
  readonly confirmWaitMs: Milliseconds;
  /** The pre-copy rounds end when at most this many dirty pages remain. */
  readonly settledPages: number;
  /** The time that a round spends on network round trips, however few pages it has. The default is 0. */
  readonly roundLatencyMs?: Milliseconds;
  /** The fixed cost of resyncing another backup instead, on top of the time for its pages. */
  readonly switchMs: Milliseconds;
  /** After this many pre-copy rounds, the guest is throttled unless the final round would be short enough. */
  readonly roundsMax: number;
  /** So many pages can be copied for the final round without a delay that clients notice. */
  readonly copiedPages: number;
  /** How much of the disks one resync compares, when `falcon sync --whole` is split over several. */
  readonly sliceMiB: number;
  /**
   * The fabric delivers no write of a source after its session is closed. The next source may therefore
   * continue in the same memory.
   */
  readonly closesAtOnce: boolean;
}

/** The result of a session, kept for operators. */
export interface Outcome {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly ok: boolean;
  /** Why the session was aborted; empty if it succeeded. */
  readonly why: string;
  /** The op of the `vm-sync` log entry at which both guests were paused; 0: the session ended before that. */
  readonly op: Op;
  readonly startedAt: Milliseconds;
  readonly durationMs: Milliseconds;
  /** How long the source's guest was paused. */
  readonly pauseMs: Milliseconds;
}

/** The result of a verification. */
export interface VerifyFindings extends Omit<VerifyReport, 'devices' | 'targetStoodNs'> {
  readonly devices: DeviceComparison;
  /** How long the delivery of input was paused on the target. */
  readonly targetPauseMs: Milliseconds;
}

export interface VerifyRecord extends Outcome {
  readonly reason: 'verify';
  /** The view of the `vm-sync` log entry at which both guests were compared. */
  readonly view: View;
  /** null: the verification was aborted. */
  readonly findings: VerifyFindings | null;
}

export interface TransferRecord extends Outcome, RoundFigures {
  readonly cause: Cause;
  readonly reason: TransferReason;
  /** Another session follows: this one was postponed, or repaired only one slice of the disks. */
  readonly continues?: boolean;
  /** Source and target shared an earlier checkpoint, so only the changes since then were examined. */
  readonly based: boolean;
  readonly rounds: number;
  /** The pages that the final round examined, and how many of them it sent. */
  readonly finalPages: number;
  readonly finalSent: number;
  readonly stateBytes: number;
  /** If output waits for checkpoints: the number of the last output frame that this checkpoint covers. */
  readonly covered: number;
}

/** The progress of a round: it has processed `passed` of `all` pages. */
export interface RoundProgress {
  readonly passed: number;
  readonly all: number;
}

export interface SourceSetting {
  /** Returns a new random key for the page digests of one session. */
  readonly key: () => Uint8Array;
  readonly machine: (kind: SessionKind) => string;
  readonly ramBytes: () => number;
  /**
   * Returns the op of the last `vm-sync` log entry at which the local guest and the peer's were equal; 0:
   * there is none.
   */
  readonly baseOf: (peer: NodeId) => Op;
  /** Returns an upper bound on the number of pages that have changed since the peer's last checkpoint. */
  readonly changedSince: (peer: NodeId) => number;
  /** Returns the disks' past generations; null: the VM has no disks, or the peer's protocol has none. */
  readonly lineageFor: (peer: NodeId) => readonly Branch[] | null;
  /** Returns what a resync offer reports to the peer of the checkpoint stream; absent: there is no stream. */
  readonly streamFor?: (peer: PeerFacts) => StreamOffer;
  /** Returns the disks' sizes and past generations, for the final disk resync after a shutdown. */
  readonly disks: () => Pick<MessageOf<'last-sync'>, 'sizes' | 'lineage'>;
}

export interface TargetSetting {
  /** Returns the machine description that the source's must match; null: no guest can run here. */
  readonly machine: (kind: SessionKind) => string | null;
  readonly ramBytes: () => number;
  /**
   * Returns the state of the local guest. `busy`: it is starting or stopping. `live`: it is consistent, and
   * can resume if the resync is aborted. `frozen`: it is quarantined for examination.
   */
  readonly guest: (source: NodeId) => 'none' | 'busy' | 'live' | 'frozen';
  /**
   * Whether the guest's memory is still being allocated, and the source understands the message `preparing`.
   */
  readonly reserving?: (source: NodeId) => boolean;
  /**
   * For the final disk resync after a shutdown: returns the newest disk generation that both sides have; 0:
   * refuse the source's offer; null: ignore the offer until it is repeated.
   */
  readonly lastSyncBase?: (source: NodeId, offer: MessageOf<'last-sync'>) => number | null;
}

export interface SourceFacts {
  readonly view: View;
  /** This replica can be a source: it is the primary of `view`, and its guest is running and not passive. */
  readonly canBeSource: boolean;
  /** The local guest is running and no resync is replacing it, whether or not this replica leads. */
  readonly runs?: boolean;
  /** No resync may start with one of these members as its target. */
  readonly spared?: readonly NodeId[];
  /** The local guest is suspected of a fault. No checkpoint of it is captured until that is decided. */
  readonly suspected?: boolean;
  /** The members whose intact disks differ from this host's, by the cluster record. */
  readonly differing?: readonly NodeId[];
  readonly peers: readonly PeerFacts[];
}

export interface TargetFacts {
  readonly view: View;
  /** The primary of the view that this replica follows; null: there is none. */
  readonly primary: NodeId | null;
  /** The primary has no running guest and no in-sync successor, so no member can continue an initial sync. */
  readonly sourceless?: boolean;
  /** The local guest is consistent and running. */
  readonly runs?: boolean;
}

/** An event that the driver reports to one session, usually the result of a step. */
export type Answer =
  | { readonly type: 'paused' | 'saved' | 'resumed' | 'sent' | 'taken' | 'applied' | 'loaded' }
  /**
   * What the target shares with the source: a checkpoint (`based`), the newest common disk generation, and
   * the newest common epoch of the checkpoint stream.
   */
  | {
      readonly type: 'prepared';
      readonly based: boolean;
      readonly generation?: number;
      readonly epoch?: number;
    }
  /** `beside`: the target stages incoming pages, and leaves its guest intact until all have arrived. */
  | {
      readonly type: 'opened';
      readonly inbox: Uint8Array;
      readonly ram?: Uint8Array;
      readonly beside?: boolean;
    }
  | { readonly type: 'collected'; readonly pages: number }
  /** `pending`: dirty pages that other sessions have collected meanwhile. */
  | { readonly type: 'round-done'; readonly figures: RoundFigures; readonly pending?: number }
  | ({ readonly type: 'progress'; readonly memory?: RoundProgress } & RoundProgress)
  /** The delivery of input has stopped after the `vm-sync` log entry at `op`. */
  | { readonly type: 'held'; readonly op: Op }
  /** The checkpoint is taken, and the final round has begun. `bytes`: the state of devices and connections. */
  | {
      readonly type: 'captured';
      readonly pauseMs: Milliseconds;
      readonly bytes: number;
      readonly covered: number;
    }
  /** The target has received the entire checkpoint, and the `vm-sync` log entry for it is committed. */
  | { readonly type: 'arrived'; readonly op: Op }
  /** The guest that the target has kept has missed too much input to continue. */
  | { readonly type: 'outrun' }
  | { readonly type: 'verified'; readonly findings: VerifyFindings }
  /**
   * The periodic event of the final disk resync after a shutdown. `viable`: the peer is reachable, and both
   * still have their roles.
   */
  | { readonly type: 'poll'; readonly viable: boolean }
  | { readonly type: 'failed'; readonly why: string };

type Timed<Event> = Event & { readonly now: Milliseconds };

export type SessionEvent = Timed<
  | (Answer & { readonly session: SessionId })
  | { readonly type: 'mail'; readonly from: NodeId; readonly message: SessionMessage }
  /** The connection to the peer broke: what was posted on it is lost. */
  | { readonly type: 'peer-down'; readonly peer: NodeId }
>;

/** What a resync compares besides the known changes. */
export interface RequestScope {
  /** For `checked`: the damaged extents. */
  readonly extents?: readonly ExtentRun[];
  /** For `mended`: the number of slices into which the disks are split. */
  readonly slices?: number;
}

export interface SessionRequest extends RequestScope {
  readonly type: 'request';
  readonly peer: NodeId;
  readonly cause: Cause | FirstLaneRequest['kind'];
}

export type SourceEvent = SessionEvent | Timed<SessionRequest | ({ readonly type: 'tick' } & SourceFacts)>;
export type TargetEvent = SessionEvent | Timed<{ readonly type: 'tick' } & TargetFacts>;

/** Steps that the driver carries out in the same way for every kind of session. */
export type CommonStep =
  | { readonly type: 'send'; readonly message: SessionMessage }
  /** Data plane: attach to the target's receive buffer and RAM, with the credentials from its `accept`. */
  | { readonly type: 'attach'; readonly inbox: Uint8Array; readonly ram: Uint8Array }
  /** Data plane: compare only the disk extents that have changed since this generation. */
  | { readonly type: 'limit-disks'; readonly generation: number }
  /** Data plane: compare pages, and send those that differ. Answered by `round-done`. `final`: no guest runs. */
  | {
      readonly type: 'round';
      readonly round: number;
      readonly pages: RoundPages;
      readonly final: boolean;
    }
  /**
   * Log: propose a `vm-sync` log entry. Both sides stop delivering input after that entry. Answered by
   * `held`.
   */
  | { readonly type: 'propose' }
  /** Data plane: stop all reads and writes of this session, and resume the delivery of input. */
  | { readonly type: 'close' }
  | { readonly type: 'trace'; readonly text: string };

/**
 * Data plane: expose a receive buffer (inbox) to the peer, and any other memory that this kind of session
 * needs. On a target, `grant` gives access to the source's inbox. Answered by `opened`.
 */
export type OpenStep = { readonly type: 'open'; readonly key: Uint8Array; readonly grant?: Uint8Array };

/**
 * Guest: read its dirty log, pause it, save its device state, or resume it. Answered by `collected`,
 * `paused`, `saved` and `resumed` respectively.
 */
export type GuestStep = { readonly type: 'collect' | 'pause' | 'save' | 'resume' };

export type ResyncSourceStep =
  /** `holdsInput`: hold back input before the paused target would miss too much of it to keep its guest. */
  | (OpenStep & { readonly lane: number; readonly holdsInput: boolean; readonly urgent: boolean })
  | { readonly type: 'collect' }
  /** Data plane: use this epoch of the checkpoint stream as the checkpoint that both sides share. */
  | { readonly type: 'rebase'; readonly epoch: number }
  /** Data plane: also compare this slice of the disks, whether or not it has changed. */
  | { readonly type: 'add-slice'; readonly slice: number }
  /** Data plane: the same for these extents. */
  | { readonly type: 'add-extents'; readonly extents: readonly ExtentRun[] }
  /** Guest: make its vCPUs sleep for `percent` of the time. */
  | { readonly type: 'throttle'; readonly percent: number }
  /** Data plane: take the checkpoint, and send the final round from it. Answered by `captured`. */
  | { readonly type: 'capture'; readonly op: Op; readonly round: number }
  /** Data plane: after that round, send the state of devices, TCP connections and NIC rings. */
  | { readonly type: 'send-state' }
  | { readonly type: 'record'; readonly record: TransferRecord };

export type ResyncTargetStep =
  /**
   * Guest: pause it if `keep`, and otherwise start an empty one. `continues`: the partly written guest of an
   * interrupted initial sync still exists. Answered by `prepared`.
   */
  | { readonly type: 'prepare'; readonly keep: boolean; readonly continues: boolean; readonly baseOp: Op }
  | (OpenStep & { readonly based: boolean })
  /** The local guest is written in place, and is inconsistent from now on. */
  | { readonly type: 'overwrite' }
  /** Data plane: move the staged pages into the guest's memory and disks. Answered by `applied`. */
  | { readonly type: 'apply'; readonly op: Op }
  /** Guest and data plane: load the checkpoint's state, and run the guest. Answered by `loaded`. */
  | { readonly type: 'load'; readonly op: Op }
  /** Guest, after an abort: `restore` resumes an unchanged guest, and `discard` stops an inconsistent one. */
  | { readonly type: 'restore' | 'discard' };

export type VerifyStep =
  | OpenStep
  | GuestStep
  /**
   * Data plane: `look` hashes the memory of the running guest. `take` hashes the pages that were dirtied
   * between then and the pause. Each is answered by `taken`.
   */
  | { readonly type: 'look' | 'take' }
  /** The request is refused. No session has started, so this effect's `session` is 0. */
  | { readonly type: 'refuse'; readonly why: string }
  | { readonly type: 'record'; readonly record: VerifyRecord };

export type LastSyncStep =
  /** `generation`: on the target, the newest generation of the disks that both sides have. */
  | (OpenStep & { readonly generation?: number })
  /** Data plane: send the disks' history since this generation, and the firmware's variables. */
  | { readonly type: 'send-history'; readonly generation: number }
  /**
   * `apply` writes the staged pages, and `load` then adopts the source's history. Answered by `applied` and
   * `loaded`.
   */
  | { readonly type: 'apply' | 'load' }
  /** Data plane: forget the checkpoints that this replica shares with its peers. */
  | { readonly type: 'forget' }
  /**
   * On the source: the final disk resync after a shutdown has ended. `why` is the reason for an abort; null:
   * the target is up to date.
   */
  | { readonly type: 'ended'; readonly why: string | null };

/** A step, with the session that it belongs to. */
export type EffectOf<Step, Kind = SessionKind, End = 'source' | 'target'> = Step & {
  readonly kind: Kind;
  readonly role: End;
  readonly session: SessionId;
  readonly peer: NodeId;
};

export type SessionEffect =
  | EffectOf<CommonStep>
  | EffectOf<ResyncSourceStep, 'resync', 'source'>
  | EffectOf<ResyncTargetStep, 'resync', 'target'>
  | EffectOf<VerifyStep, 'verify'>
  | EffectOf<LastSyncStep, 'last-sync'>;
