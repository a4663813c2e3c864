/**
 * The data plane as the engine sees it: commands that return at once and are executed in the order of the
 * calls, events that report what happened, and a snapshot of its progress. Times are milliseconds on the same
 * monotonic clock as ports/clock.
 */
import type { NodeId } from '../consensus/types.js';
import type { ExtentRun } from '../wire/disk-history.js';
import type { IntentFiles } from './disk-notes.js';
import type { DiskPlace } from '../lib/disks.js';
import type { OutputApplication } from '../wire/output-check.js';
import type { LogBase, LogTail } from '../wire/view-table.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { VerifyReport } from '../wire/verify-report.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { Followers, RepairEvent, StreamCommands, StreamEvent, StreamProgress } from './stream.js';

export const entryKinds = {
  frame: 1,
  viewStart: 2,
  vmBoot: 3,
  outputCheck: 4,
  vmSync: 5,
  safety: 6,
  noop: 7,
  released: 8,
  inSync: 9,
  /** Of a fleet (src/manager). */
  command: 10,
} as const;
export type EntryKind = (typeof entryKinds)[keyof typeof entryKinds];

/** No guest here; a guest that is booting (delivery waits); a guest that takes input. */
export type GuestMode = 'none' | 'booting' | 'running';

/** A member that output relies on. */
export interface Relied {
  readonly peer: NodeId;
  /** The entry as of which its guest is what it is: its vm-sync. */
  readonly since: Op;
  /** The number of the last output that it was given with another guest's state; null: as much as the next captured state covers. */
  readonly covered: number | null;
  /** If its guest's output differs, the data plane repairs it. `heldDiffering` names it only once that has failed. */
  readonly repairable?: boolean;
}

export interface DataPlane extends StreamCommands {
  /** `connection`: 8 bytes that name this incarnation on both sides. An earlier connection is dropped. */
  connect(peer: NodeId, connection: Uint8Array, descriptor: Uint8Array): void;
  disconnect(peer: NodeId): void;
  promise(view: View): void;
  lead(view: View): void;
  /** `base`: the log restarts after it, and it is at `agreeOp`. The guest's stop must have been requested. */
  follow(view: View, primary: NodeId, agreeOp: Op, base: LogBase | null): void;
  feed(peer: NodeId, view: View, agreeOp: Op): void;
  resign(view: View): void;
  holdInput(view: View): void;
  releaseInput(view: View): void;
  surrender(view: View): void;
  reclaim(view: View): void;
  openGate(view: View): void;
  /** What this replica leads by. It counts at once, also for what others have acknowledged before. */
  setTimes(heartbeatMs: number, leaseMs: number): void;
  /** Heartbeats ask peers to wait so many leases. The lease is that long once a majority has agreed. */
  setStretch(stretch: number): void;
  /** Fewer heartbeats under a stretched lease, while the engine ticks once in `sleepMs`; 0: it is awake. `overdue` ends that. */
  setIdle(sleepMs: number): void;
  /** For slow storage: a passive backup may take so much longer to acknowledge a checkpoint. */
  streamAllow(extraMs: number): void;
  /** The log on disk keeps this entry and all later ones; 0: none in particular. */
  keepLogFrom(op: Op): void;
  /** These members, as bits, get beacons over the VM's LAN. With `asks`, neighbours get ARP probes too. */
  probeLan(members: number, asks: boolean): void;
  /**
   * Whether an entry must be on disk before it is acknowledged. `forced` of PlaneProgress reports when all of
   * the log is.
   */
  setForce(force: boolean): void;
  /** From now on ids are below `members`, and commits and leases take a majority of `voters` (bits). */
  setMembers(members: number, voters: number): void;
  /** Output leaves at once if `alone`, and otherwise when all of `relied` cover it. PlaneProgress names the last `rule`. */
  releaseOutput(view: View, rule: number, alone: boolean, relied: readonly Relied[]): void;
  /** Whether frames from the network are proposed when this replica leads. */
  admitInput(admit: boolean): void;
  /** While it is isolated, the guest exchanges no frame with the network, as if its link were down. */
  isolate(isolated: boolean): void;
  /** With `vm.backups: passive`, frames bypass the log unless this is required. */
  requireLoggedInput(required: boolean): void;
  /**
   * `bootOp`: the newest vm-boot entry that the caller knows of. While a guest boots, a call with an older
   * one is ignored.
   */
  setGuest(mode: GuestMode, bootOp: Op): void;
  /** The adopted guest takes the log from here on. `op`: the entry that allows it. */
  adoptGuest(bootOp: Op, op: Op): void;
  /** Makes the guest's rings empty and lets one guest attach. `links`: it is connected already, by a socket for each NIC. */
  expectGuest(links?: readonly number[]): void;
  /** A message may be dropped: its sender repeats it. */
  sendMail(peer: NodeId, message: Uint8Array): void;
  /** The same, and while the fabric is busy the message also comes back as an `urgent` event. */
  sendUrgent(peer: NodeId, message: Uint8Array): void;
  /** A heartbeat, or its echo, has come by the side channel. */
  takeBeat(peer: NodeId, message: Uint8Array): void;
  propose(kind: EntryKind, payload: Uint8Array): void;

  // ---- state transfer: one session per lane. Failures are reported by `transfer-failed`.
  /**
   * Target: the guest is about to be paused, and gets no input until the session is closed. Delivery then
   * resumes, unless the guest was discarded.
   */
  transferRest(session: SessionId): void;
  /** Opens this side's memory to the peer. Answered by `transfer-opened`. */
  transferOpen(options: TransferOpen): void;
  /** Source: the target's memory, by its grants. */
  transferAttach(session: SessionId, inbox: Uint8Array, ram: Uint8Array): void;
  /** Source, before the first round: as `diskChanges` of TransferOpen. */
  transferLimitDisks(session: SessionId, changes: readonly ExtentRun[]): void;
  /** QEMU is about to be asked for its dirty log. `transferCollected` or `transferForget(null)` must follow. */
  transferCollecting(): void;
  /** The file lists the pages that have changed since it was last written. */
  transferCollected(session: SessionId, file: string): void;
  /** Source: compares and moves. Answered by `transfer-round`. `final`: this becomes the common point. */
  transferRound(session: SessionId, round: number, pages: RoundPages, final: boolean): void;
  /** Source: proposes vm-sync; delivery stops behind it. Answered by `transfer-held`. */
  transferSync(session: SessionId): void;
  /**
   * Source, after `transfer-held`: takes the checkpoint, lets delivery continue, and begins the final round.
   * Answered by `transfer-captured`. Until then, nothing may collect the dirty log. `passive`: epochs follow the
   * checkpoint. `paused`: the guest takes no checkpoints, so it is paused, collected and saved already.
   */
  transferCapture(session: SessionId, round: number, passive: boolean, paused: boolean): void;
  /** Source: after the final round, sends flows, rings, and the state of devices in `file`. */
  transferSend(session: SessionId, file: string): void;
  /** Verification: digests the memory of a guest that runs. Answered by `transfer-taken`. */
  transferLook(session: SessionId): void;
  /**
   * Verification: the guest is paused, and the state of its devices is in `file`. Digests what has changed,
   * takes its flows. Answered by `transfer-taken`.
   */
  transferTake(session: SessionId, file: string): void;
  /**
   * Source: delivery resumes. Verification: on either side; answered by `transfer-sent` (target) when the
   * source has what was found, or `transfer-verified` (source).
   */
  transferRelease(session: SessionId): void;
  /**
   * Target: the local guest has been discarded (`setGuest`), and the received pages replace its memory.
   * Answered by `transfer-applied` once delivery has also passed the vm-sync entry.
   */
  transferApply(session: SessionId): void;
  /** Target: empties the paused guest's rings, but keeps it attached. */
  transferRings(session: SessionId): void;
  /** Target: takes flows and rings over and delivers what is behind the vm-sync, or with `passive` keeps them and takes epochs. Answered by `transfer-installed`. */
  transferInstall(session: SessionId, passive: boolean): void;
  /** Closes all that the session had open, and resumes delivery. No further event of the session follows. */
  transferClose(session: SessionId): void;
  /** The common point with the peer is this epoch of the stream. */
  transferRebase(peer: NodeId, epoch: number): void;
  /** The common point with a peer, or with all, is forgotten. */
  transferForget(peer: NodeId | null): void;

  /** The deciding thread is alive: without it heartbeats stop. */
  tick(): void;
  /** Where things stand; asked on every tick. */
  progress(): PlaneProgress;
  /** Totals and gauges by dotted name, for status and metrics. */
  counters(): Record<string, number>;
  /** The output counters and verdicts of the guest's applications. */
  outputs(): readonly OutputApplication[];
}

/** One round of comparing and moving; durations in ns. */
export interface RoundFigures {
  /** Pages looked at: equal + sent + found. */
  readonly pages: number;
  readonly equal: number;
  /** Sent, of which partial: only the blocks that differ. */
  readonly sent: number;
  readonly partial: number;
  /** Differed, and the target had their contents at other places. */
  readonly found: number;
  /** Of contents. */
  readonly bytes: number;
  /** Of page sets and digests, both ways. */
  readonly overheadBytes: number;
  /** Digesting here, waiting for the target's digests behind that, finding what needs not be sent, moving. */
  readonly digestNs: number;
  readonly waitNs: number;
  readonly refineNs: number;
  readonly moveNs: number;
}

/** All pages that are not empty; those changed since the common point; those collected since the last round. */
export type RoundPages = 'resident' | 'since-base' | 'pending';

export interface TransferOpen {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly role: 'source' | 'target';
  readonly key: Uint8Array;
  /** The file that the guest's memory is, and its size in bytes; empty and 0: it has none, or only the disks are synced. */
  readonly ram: string;
  readonly ramBytes: number;
  readonly disks: readonly DiskPlace[];
  /** Files that the session makes: its inbox, and where a target finds the state of devices. */
  readonly inbox: string;
  readonly state: string;
  /** Target: a file that the session makes to keep what comes until all of it is there; empty: the guest is worth nothing. */
  readonly beside: string;
  /** Target: look at the pages changed since the common point with the peer, not at all. */
  readonly based: boolean;
  /** Target: what opens the source's inbox. */
  readonly grant: Uint8Array;
  /** Two guests are compared: nothing but the source's inbox is opened. */
  readonly verify: boolean;
  /** Source: see src/backups/session-queue.ts. Absent: the first. */
  readonly lane?: number;
  /** Target: stage what comes even without room for all of the memory, and fail if that runs out. Source: hold input rather than outrun the target. */
  readonly mustStage?: boolean;
  /** Sets of pages travel as runs, and not as bitmaps. The same on both sides. */
  readonly pageRuns?: boolean;
  /** Source: the VM lacks this backup, so the session uses the cores that are idle. */
  readonly urgent?: boolean;
  /** Target that is not `based`: what has changed on its disks since a common generation. Absent: compare all. */
  readonly diskChanges?: readonly ExtentRun[] | undefined;
  /** Target: what goes through the journal is recorded in these first. */
  readonly intents?: IntentFiles | undefined;
  /** Target: the file through which staged pages and epochs reach its disks. */
  readonly journal?: string | undefined;
  /** Target: the file of the guest's UEFI variables, which is written together with the disks. */
  readonly variables?: Pick<DiskPlace, 'path' | 'bytes'> | undefined;
}

export type PlaneEvent =
  | StreamEvent
  | RepairEvent
  | {
      readonly type: 'promised';
      readonly view: View;
      readonly tail: LogTail;
      readonly heartbeatAckedAt: number | null;
      /** Of that heartbeat. */
      readonly stretch: number;
    }
  | { readonly type: 'following'; readonly view: View }
  | { readonly type: 'leading'; readonly view: View; readonly startOp: Op }
  /** `generation`: how many connections to the peer had been made when it came. */
  | { readonly type: 'mail'; readonly from: NodeId; readonly generation: number; readonly bytes: Uint8Array }
  /** To be sent by the side channel, where it waits behind no bulk data. */
  | { readonly type: 'urgent'; readonly peer: NodeId; readonly bytes: Uint8Array }
  /** A committed entry that is no frame. */
  | {
      readonly type: 'control';
      readonly kind: EntryKind;
      readonly view: View;
      readonly op: Op;
      readonly payload: Uint8Array;
    }
  /** The guest of this primary has taken all input up to the start of its view. */
  | { readonly type: 'caught-up'; readonly view: View; readonly at: number }
  | { readonly type: 'gate-opened'; readonly view: View; readonly at: number }
  | { readonly type: 'input-held'; readonly view: View; readonly lastOp: Op }
  | { readonly type: 'surrendered'; readonly view: View }
  /** The peer wrote invalid data, or the connection broke. It has been dropped, and must be re-established. */
  | {
      readonly type: 'stream-broken';
      readonly peer: NodeId;
      readonly generation: number;
      readonly code: string;
      readonly why: string;
    }
  /** This primary cannot read the entries that the peer needs, or has released them, as `code` distinguishes. */
  | {
      readonly type: 'feed-lost';
      readonly peer: NodeId;
      readonly view: View;
      readonly generation: number;
      readonly code: string;
      readonly why: string;
    }
  /** The log or a checkpoint cannot be written. The data plane retries. */
  | { readonly type: 'storage-error'; readonly why: string }
  /** The replica must stop. `why` is for people, and begins with `code`. */
  | { readonly type: 'failed'; readonly why: string }
  | {
      readonly type: 'transfer-opened';
      readonly session: SessionId;
      readonly inbox: Uint8Array;
      /** Target only. */
      readonly ram: Uint8Array;
      /** The guest stays what it is until `transferApply`, and takes no input meanwhile. */
      readonly beside: boolean;
    }
  /** `pending`: dirty pages that other sessions have collected during the round. */
  | {
      readonly type: 'transfer-round';
      readonly session: SessionId;
      readonly figures: RoundFigures;
      readonly pending?: number;
    }
  | { readonly type: 'transfer-held'; readonly session: SessionId; readonly op: Op }
  | { readonly type: 'transfer-sent'; readonly session: SessionId }
  /** `covered`: the number of the last output that the state covers. */
  | {
      readonly type: 'transfer-captured';
      readonly session: SessionId;
      readonly pauseMs: number;
      readonly bytes: number;
      readonly covered: number;
    }
  /** Target: a page set came in, and is looked at. */
  /** Source: pages of disks that this round has passed, of all. */
  | {
      readonly type: 'transfer-progress';
      readonly session: SessionId;
      readonly passed: number;
      readonly all: number;
      /** The same of the memory. */
      readonly memory: { readonly passed: number; readonly all: number };
    }
  | {
      readonly type: 'transfer-arrived';
      readonly session: SessionId;
      readonly op: Op;
      readonly bootOp: Op;
      /** A power cut during `transferApply` leaves the disks as they were, or complete. */
      readonly atomic: boolean;
    }
  | { readonly type: 'transfer-applied'; readonly session: SessionId }
  /** The guest that was to stay what it is has missed more than there is room for: it is none any more. */
  | { readonly type: 'transfer-outrun'; readonly session: SessionId }
  | { readonly type: 'transfer-installed'; readonly session: SessionId }
  | { readonly type: 'transfer-taken'; readonly session: SessionId }
  | { readonly type: 'transfer-verified'; readonly session: SessionId; readonly report: VerifyReport }
  /** `why` begins with a code. */
  | {
      readonly type: 'transfer-failed';
      readonly session: SessionId;
      readonly code: string;
      readonly why: string;
    }
  /** Output of this primary's guest is to be compared (wire/output-check: decodeDue). */
  | { readonly type: 'check-due'; readonly view: View; readonly bytes: Uint8Array }
  /** What comparing has shown here (wire/output-check: decodeVerdicts). */
  | { readonly type: 'verdicts'; readonly bytes: Uint8Array }
  /** Output of this primary's guest may wait for a decision: it is the first under a rule, or a backup differs or is late. */
  | { readonly type: 'output-waits' }
  /** After `setIdle`: since `at` output is late, or the lease that this replica held or granted has ended. */
  | { readonly type: 'overdue'; readonly at: number }
  | { readonly type: 'guest-attached' }
  | { readonly type: 'guest-detached' }
  | { readonly type: 'guest-refused' };

export type TransferPlaneEvent = Extract<PlaneEvent, { type: `transfer-${string}` }>;

export interface PlaneProgress {
  readonly role: 'idle' | 'leading' | 'following';
  readonly promisedView: View;
  readonly lastOp: Op;
  readonly durableOp: Op;
  readonly commitOp: Op;
  readonly deliveredOp: Op;
  /** The entry before the oldest one on disk; op 0: the log is complete. */
  readonly base: LogBase;
  /** The entry at `commitOp`; view 0: it is not available. */
  readonly committed: LogBase;
  /** Leading: durable op of each member that follows this view, null for the others and for self. */
  readonly acked: readonly (Op | null)[];
  /** When each member's last acknowledgement, heartbeat or heartbeat echo arrived; null: none has on this connection. */
  readonly wordsAt: readonly (number | null)[];
  /** Leading: when the lease ends; null: none. */
  readonly leaseEndsAt: number | null;
  readonly gate: 'open' | 'armed' | 'closed';
  /** The last heartbeat that was acknowledged; null: none yet. */
  readonly heard: {
    readonly view: View;
    readonly from: NodeId;
    readonly at: number;
    readonly stretch: number;
  } | null;
  readonly guest: GuestMode | 'passive';
  /** Frames for the VM that this replica's tap has received since its start. Taps on the same network count the same frames. */
  readonly framesHeard: number;
  /** Frames that the local guest has sent. */
  readonly guestFrames: number;
  /** The local guest was too late with output that the primary had released. It may lack acknowledged state until its next resync. */
  readonly behind: boolean;
  /** Since when output has been held for a backup; null: none is held. */
  readonly heldSince: number | null;
  /** The `rule` of the `releaseOutput` call to which `lagMs`, `heldDiffering` and `backlog` refer. */
  readonly heldRule: number;
  /** Each member's lag, as src/backups/lag.ts defines it. */
  readonly lagMs: readonly number[];
  /** A bit for each backup of the rule whose output differs. */
  readonly heldDiffering: number;
  /** The progress of active backups for which output no longer waits, in the form that `stream` has for passive ones. */
  readonly backlog: Followers;
  /** Since when the guarded service has owed a response, and sent nothing on any connection; null: it owes none. */
  readonly askedSince: number | null;
  /** Since when the guarded service has accepted none of the connections requested; null: it accepts them. */
  readonly refusesSince: number | null;
  /** Every acknowledged entry is fsynced, and each later one will be before it is acknowledged. */
  readonly forced: boolean;
  /** A bit for each member whose acknowledgements count. */
  readonly voters: number;
  /** Running totals of released output. */
  readonly left: { readonly frames: number; readonly heldMs: number };
  readonly log: {
    /** Why its writer is retrying; null: it is not. */
    readonly fault: 'full' | 'failed' | null;
    /** How much it has written since the start, in segments. */
    readonly writtenSegments: number;
    /** The fsync of later entries is deferred. */
    readonly dueOp: Op;
  };
  readonly stream: StreamProgress;
  readonly lan: {
    /** When each member's beacon, and a neighbour's ARP reply, last came on all NICs; 0: never. */
    readonly beaconAt: readonly number[];
    readonly answeredAt: number;
    /** Backpressure has paused the reading of the taps. */
    readonly inputWaits: boolean;
  };
}
