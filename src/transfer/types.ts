/**
 * The vocabulary of sessions: what goes into the two cores (source.ts, target.ts) and what comes out.
 *
 * Like the consensus core they never wait, read no clock and call nothing; effects are carried out in the
 * order in which they were appended, and those that take time are answered by an event that carries the session's
 * number. An answer of an earlier session changes nothing.
 */
import type { FirstLaneRequest, QueueOptions } from '../backups/session-queue.js';
import type { Cause, PeerFacts, TransferReason } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures, RoundPages } from '../ports/data-plane.js';
import type { Branch } from '../wire/disk-history.js';
import type { MessageOf, SessionKind, SessionMessage } from '../wire/session-mail.js';
import type { SessionId, StreamOffer } from '../wire/transfer-messages.js';
import type { VerifyReport } from '../wire/verify-report.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { DeviceComparison } from './device-state.js';

export interface TransferOptions extends QueueOptions {
  readonly self: NodeId;
  /** How often an offer is repeated, and how long a target may take to make its guest ready to be filled. */
  readonly offerRetryMs: Milliseconds;
  readonly offerWaitMs: Milliseconds;
  /** Without any progress for so long a session is given up. */
  readonly progressWaitMs: Milliseconds;
  /** Nothing tells of progress within a round: it may take as long as all of the memory does at this speed. */
  readonly slowestBytesPerMs: number;
  /** The longest that the source's guest stands still: beyond it the session is given up. */
  readonly pauseMaxMs: Milliseconds;
  /** From the last byte sent until the target must be whole. */
  readonly confirmWaitMs: Milliseconds;
  /** Copying while the guest runs ends when so few pages are left, or after so many rounds. */
  readonly settledPages: number;
  /**
   * At least so much time is between the last look at what has changed and the vm-sync behind which the guest stands still
   * (the next tick), unless more than `settledPages` are left.
   */
  readonly settleMs: Milliseconds;
  /** What a round spends on round trips, however few pages it has. Absent: nothing. */
  readonly roundLatencyMs?: Milliseconds;
  /** What it costs to resync another backup instead, beyond its pages. */
  readonly switchMs: Milliseconds;
  readonly roundsMax: number;
  /** A last round of at most so many pages is made from a copy of them, while the guest runs again. */
  readonly copiedPages: number;
  /** See repair-slices.ts. */
  readonly sliceMiB: number;
  /** No write of a source arrives once its session is closed, so the next source may continue in the same memory. */
  readonly closesAtOnce: boolean;
}

/** Pages of disks that differ though nobody has written to them since they were equal. */
export interface DiskDamage {
  readonly pages: number;
  /** The first of them, in order. */
  readonly first: readonly { readonly disk: number; readonly page: number }[];
  /** Where the next session is to go on; 0: all was compared. */
  readonly next: number;
}

const disksApart = 2 ** 45;

/** As the data plane tells of it. */
export function damageOf(told: {
  readonly pages: number;
  readonly next: number;
  readonly first: readonly number[];
}): DiskDamage {
  const { pages, next, first } = told;
  const places = first.map((place) => ({ disk: Math.floor(place / disksApart), page: place % disksApart }));
  return { pages, next, first: places };
}

/** What became of a session, kept for operators. */
export interface Outcome {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly ok: boolean;
  /** Why it was aborted; empty if it was not. */
  readonly why: string;
  /** Of the vm-sync behind which both guests were paused; 0: it did not get so far. */
  readonly op: Op;
  readonly startedAt: Milliseconds;
  readonly durationMs: Milliseconds;
  /** How long the source's guest was paused. */
  readonly pauseMs: Milliseconds;
}

/** What comparing has shown. */
export interface VerifyFindings extends Omit<VerifyReport, 'devices' | 'targetStoodNs'> {
  readonly devices: DeviceComparison;
  /** How long delivery stood at the target. */
  readonly targetPauseMs: Milliseconds;
}

export interface VerifyRecord extends Outcome {
  readonly reason: 'verify';
  /** Of the vm-sync. */
  readonly view: View;
  /** null: it was given up. */
  readonly findings: VerifyFindings | null;
}

export interface TransferRecord extends Outcome, RoundFigures {
  readonly cause: Cause;
  readonly reason: TransferReason;
  /** Another session follows: this one was postponed, or was one slice of a repair. */
  readonly continues?: boolean;
  /** Both sides knew a common point. */
  readonly based: boolean;
  readonly rounds: number;
  /** Of the last round, with both guests stopped. */
  readonly finalPages: number;
  readonly finalSent: number;
  readonly stateBytes: number;
  readonly damage: DiskDamage;
  /** With `synchronised` output: the number of the last that the state covers. */
  readonly covered: number;
  readonly pauseParts: PauseParts;
}

/** Pages that a round has passed, of all that it looks at. */
export interface RoundProgress {
  readonly passed: number;
  readonly all: number;
}

/** What the pause went to. The last round runs while the state is saved; `send` begins when both are done. */
export interface PauseParts {
  readonly stopMs: Milliseconds;
  readonly collectMs: Milliseconds;
  readonly roundMs: Milliseconds;
  readonly saveMs: Milliseconds;
  readonly sendMs: Milliseconds;
  readonly resumeMs: Milliseconds;
}

export interface SourceSetting {
  /** Fresh for each session. */
  readonly key: () => Uint8Array;
  readonly machine: (kind: SessionKind) => string;
  readonly ramBytes: () => number;
  /** The vm-sync at which this guest and the peer's were equal last; 0: none. */
  readonly baseOf: (peer: NodeId) => Op;
  /** How many pages have changed since then, at most. */
  readonly changedSince: (peer: NodeId) => number;
  /** Of the disks; null: the VM has none, or the peer knows no generations. */
  readonly lineageFor: (peer: NodeId) => readonly Branch[] | null;
  /** Absent: there is no checkpoint stream. */
  readonly streamFor?: (peer: PeerFacts) => StreamOffer;
  /** For the offer of a last sync. */
  readonly disks: () => Pick<MessageOf<'last-sync'>, 'sizes' | 'lineage'>;
}

export interface TargetSetting {
  /** What a session must fit; null: no guest can run here. */
  readonly machine: (kind: SessionKind) => string | null;
  readonly ramBytes: () => number;
  /** Whether there is a guest: none; one that is being started or stopped; one that may go on as what it is; one that is kept to be examined. */
  readonly guest: (source: NodeId) => 'none' | 'busy' | 'live' | 'frozen';
  /** Room for the guest's memory is being taken, and the source can be told so. */
  readonly reserving?: (source: NodeId) => boolean;
  /** The generation that a last sync starts from; 0: it is refused; null: its offer has to be repeated. */
  readonly lastSyncBase?: (source: NodeId, offer: MessageOf<'last-sync'>) => number | null;
}

export interface SourceFacts {
  readonly view: View;
  /** This replica leads `view`, and its guest runs. */
  readonly able: boolean;
  /** Its guest runs, and no session is replacing it, whoever leads. */
  readonly runs?: boolean;
  /** No resync of these members begins. */
  readonly spared?: readonly NodeId[];
  /** The guard is judging the guest: no state of it is captured meanwhile. */
  readonly suspected?: boolean;
  /** Another replica leads. */
  readonly follows?: boolean;
  readonly peers: readonly PeerFacts[];
}

export interface TargetFacts {
  readonly view: View;
  /** Of the view that this replica follows; null: none. */
  readonly primary: NodeId | null;
  /** That primary has no running guest and no successor, so nobody will continue an initial sync. */
  readonly sourceless?: boolean;
  /** The guest here is consistent, and runs. */
  readonly runs?: boolean;
}

/** What the driver reports to one session, mostly the result of a step. */
export type Answer =
  | { readonly type: 'paused' | 'saved' | 'resumed' | 'taken' | 'applied' | 'loaded' }
  /** `generation` and `epoch`: as in `accept`. */
  | {
      readonly type: 'prepared';
      readonly based: boolean;
      readonly generation?: number;
      readonly epoch?: number;
    }
  /** `beside`: a target stages what comes until all of it is there. */
  | {
      readonly type: 'opened';
      readonly inbox: Uint8Array;
      readonly ram?: Uint8Array;
      readonly beside?: boolean;
    }
  | { readonly type: 'collected'; readonly pages: number }
  /** `pending`: dirty pages that other sessions have collected meanwhile. */
  | { readonly type: 'round-done'; readonly figures: RoundFigures; readonly pending?: number }
  /** The last round no longer needs the guest. */
  | { readonly type: 'copied' }
  | { readonly type: 'differing'; readonly damage: DiskDamage }
  | ({ readonly type: 'progress'; readonly memory?: RoundProgress } & RoundProgress)
  /** Delivery has stopped behind the vm-sync entry. */
  | { readonly type: 'held'; readonly op: Op }
  | { readonly type: 'sent'; readonly bytes: number; readonly covered: number }
  /** The whole state is at the target, and its vm-sync is committed. */
  | { readonly type: 'arrived'; readonly op: Op }
  /** The guest that the target has kept has missed too much input to continue. */
  | { readonly type: 'outrun' }
  | { readonly type: 'verified'; readonly findings: VerifyFindings }
  /** The tick of a last sync. `viable`: the peer is reachable, and both still have their roles. */
  | { readonly type: 'poll'; readonly viable: boolean }
  | { readonly type: 'failed'; readonly why: string };

type Timed<Event> = Event & { readonly now: Milliseconds };

export type SessionEvent = Timed<
  | (Answer & { readonly session: SessionId })
  | { readonly type: 'mail'; readonly from: NodeId; readonly message: SessionMessage }
  /** The connection to the peer broke: what was posted on it is lost. */
  | { readonly type: 'peer-down'; readonly peer: NodeId }
>;

export interface SessionRequest {
  readonly type: 'request';
  readonly peer: NodeId;
  readonly cause: Cause | FirstLaneRequest['kind'];
  /** Of `checked`: `next` of the previous session's damage. Of `mended`: the number of slices. */
  readonly from?: number;
}

export type SourceEvent = SessionEvent | Timed<SessionRequest | ({ readonly type: 'tick' } & SourceFacts)>;
export type TargetEvent = SessionEvent | Timed<{ readonly type: 'tick' } & TargetFacts>;

/** The driver carries these out in the same way for every kind. */
export type CommonStep =
  | { readonly type: 'send'; readonly message: SessionMessage }
  /** Native: the target's memory, as its grants say. */
  | { readonly type: 'attach'; readonly inbox: Uint8Array; readonly ram: Uint8Array }
  /** Native: of the disks, only what has changed since this generation is compared. */
  | { readonly type: 'limit-disks'; readonly generation: number }
  /** Native: compare and move pages. Answered by `round-done`. `final`: no guest runs. `from`: where `disks` begin. */
  | {
      readonly type: 'round';
      readonly round: number;
      readonly pages: RoundPages;
      readonly final: boolean;
      readonly from: number;
    }
  /** Log: vm-sync; delivery stops behind it on both sides. Answered by `held`. */
  | { readonly type: 'propose' }
  /** Native: nothing of this session is written or read any more, and delivery continues. */
  | { readonly type: 'close' }
  | { readonly type: 'trace'; readonly text: string };

/** Native: an inbox, and what else the kind exposes. `grant`: a target's access to the source's inbox. Answered by `opened`. */
export type OpenStep = { readonly type: 'open'; readonly key: Uint8Array; readonly grant?: Uint8Array };

/** Guest: read its dirty log, pause it, save its device state, resume it. Answered by `collected`, `paused`, `saved`, `resumed`. */
export type GuestStep = { readonly type: 'collect' | 'pause' | 'save' | 'resume' };

export type ResyncSourceStep =
  /** `holdsInput`: input waits before the paused target would miss too much of it to keep its guest. */
  | (OpenStep & { readonly lane: number; readonly holdsInput: boolean; readonly urgent: boolean })
  | GuestStep
  /** Native: the common point with the peer is this epoch. */
  | { readonly type: 'rebase'; readonly epoch: number }
  /** Native: this slice of the disks is compared as well, changed or not. */
  | { readonly type: 'add-slice'; readonly slice: number }
  /** Guest: its vCPUs sleep for so many percent of the time. */
  | { readonly type: 'throttle'; readonly percent: number }
  /** Native: send the state of devices, flows and rings. Answered by `sent`. */
  | { readonly type: 'send-state'; readonly op: Op }
  | { readonly type: 'record'; readonly record: TransferRecord };

export type ResyncTargetStep =
  /** Guest: pause it, or start an empty one. `continues`: that of an interrupted session is still there. Answered by `prepared`. */
  | { readonly type: 'prepare'; readonly keep: boolean; readonly continues: boolean; readonly baseOp: Op }
  | (OpenStep & { readonly based: boolean })
  /** The guest here is inconsistent from now on. */
  | { readonly type: 'overwrite' }
  /** Native: the pages that have arrived take their places. Answered by `applied`. */
  | { readonly type: 'apply'; readonly op: Op }
  /** Guest and native: load the state and run. Answered by `loaded`. */
  | { readonly type: 'load'; readonly op: Op }
  /** Guest, after an abort: it is unchanged and resumes, or it is inconsistent and is stopped. */
  | { readonly type: 'restore' | 'discard' };

export type VerifyStep =
  | OpenStep
  | GuestStep
  /** Native: digests of the running guest, and then of what has changed until its pause. Each is answered by `taken`. */
  | { readonly type: 'look' | 'take' }
  /** No session has started, so the effect has the number 0. */
  | { readonly type: 'refuse'; readonly why: string }
  | { readonly type: 'record'; readonly record: VerifyRecord };

export type LastSyncStep =
  /** `generation`: on the target, the newest that both have. */
  | (OpenStep & { readonly generation?: number })
  /** Native: send the disks' history since this generation, and the firmware's variables. */
  | { readonly type: 'send-history'; readonly generation: number }
  /** Write the staged pages, and then adopt that history. Answered by `applied` and `loaded`. */
  | { readonly type: 'apply' | 'load' }
  /** Native: no common point with any peer remains. */
  | { readonly type: 'forget' }
  /** On the source. `why`: it was aborted; null: the target has the disks. */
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
