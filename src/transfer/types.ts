/**
 * The vocabulary of state transfer: what goes into the two cores (source.ts, target.ts) and what comes out.
 *
 * Like the consensus core they never wait, read no clock and call nothing; effects are carried out in the
 * order in which they were appended, and those that take time are answered by an event that carries the session's
 * number. An answer of an earlier session changes nothing.
 */
import type { QueueOptions } from '../backups/resync-queue.js';
import type { Cause, PeerFacts, TransferReason } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { RoundFigures, RoundPages } from '../ports/data-plane.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { Done, Outcome, PeerEvent, Send } from './session.js';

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

export interface TransferRecord extends Outcome, RoundFigures {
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

/** Pages of disks that the round has passed, of all; of none: the round is not at the disks. */
export interface DiskProgress {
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

export type SourceEvent =
  /** `able`: this replica leads `view`, and its guest runs. `follows`: another one leads. */
  | {
      readonly type: 'tick';
      readonly now: Milliseconds;
      readonly view: View;
      readonly able: boolean;
      /** Its guest runs, and no session is replacing it, whoever leads. */
      readonly runs?: boolean;
      /** No session with these members begins. */
      readonly spared?: readonly NodeId[];
      /** The guard is judging the guest: no state of it is captured meanwhile. */
      readonly suspected?: boolean;
      readonly follows?: boolean;
      readonly peers: readonly PeerFacts[];
    }
  | {
      readonly type: 'request';
      readonly now: Milliseconds;
      readonly peer: NodeId;
      readonly reason: Cause;
      /** Of `checked`: `next` of the damage that the session before has told; 0 if it is not said. Of `mended`: the number of slices. */
      readonly from?: number;
    }
  | PeerEvent
  | Done<'opened', { readonly inbox: Uint8Array }>
  | Done<'collected', { readonly pages: number }>
  | Done<
      'round-done',
      {
        readonly figures: RoundFigures;
        /** Dirty pages that other sessions have collected meanwhile. */
        readonly pending?: number;
      }
    >
  /** The last round needs the guest no more. */
  | Done<'copied'>
  | Done<'differing', { readonly damage: DiskDamage }>
  | Done<'progress', DiskProgress>
  /** Delivery stands behind the vm-sync entry. */
  | Done<'held', { readonly op: Op }>
  | Done<'paused'>
  | Done<'saved'>
  | Done<'sent', { readonly bytes: number; readonly covered: number }>
  | Done<'resumed'>
  | Done<'failed', { readonly why: string }>;

export type SourceEffect =
  | Send
  /** Native: memory for the target's answers. Answered by `opened`. */
  | {
      readonly type: 'open';
      readonly session: SessionId;
      readonly peer: NodeId;
      readonly lane: number;
      /** Input waits before the paused target would miss too much of it to keep its guest. */
      readonly holdsInput: boolean;
      readonly key: Uint8Array;
    }
  /** Native: the target's memory, as its grants say. */
  | {
      readonly type: 'attach';
      readonly session: SessionId;
      readonly inbox: Uint8Array;
      readonly ram: Uint8Array;
    }
  /** Native: the common point with the peer is this epoch. */
  | { readonly type: 'rebase'; readonly peer: NodeId; readonly epoch: number }
  /** Native: of the disks, only what has changed since this generation is compared. */
  | { readonly type: 'limit-disks'; readonly session: SessionId; readonly generation: number }
  /** Native: this slice of the disks is compared as well, changed or not. */
  | { readonly type: 'add-slice'; readonly session: SessionId; readonly slice: number }
  /** Guest: its vCPUs sleep for so many percent of the time. */
  | { readonly type: 'throttle'; readonly percent: number }
  /** Guest: pages changed since the last collection become pending. Answered by `collected`. */
  | { readonly type: 'collect'; readonly session: SessionId }
  /**
   * Native: compare and move the pages of a set, all that are not empty, or those pending. Answered by `round-done`.
   * `final`: both guests stand still.
   */
  | {
      readonly type: 'round';
      readonly session: SessionId;
      readonly round: number;
      readonly pages: RoundPages;
      readonly final: boolean;
      /** Of `disks`: where to begin. */
      readonly from: number;
    }
  /** Log: vm-sync; delivery stops behind it on both sides. Answered by `held`. */
  | { readonly type: 'propose'; readonly session: SessionId; readonly peer: NodeId }
  /** Guest: stop it. Answered by `paused`. */
  | { readonly type: 'pause'; readonly session: SessionId }
  /** Guest and native: the state of devices, flows and rings. Answered by `saved`. */
  | { readonly type: 'save'; readonly session: SessionId; readonly op: Op }
  /** Native: send it. Answered by `sent`. */
  | { readonly type: 'send-state'; readonly session: SessionId; readonly peer: NodeId; readonly op: Op }
  /** Guest and native: go on. Answered by `resumed`. */
  | { readonly type: 'resume'; readonly session: SessionId }
  /** Native: nothing of this session is written or read any more. */
  | { readonly type: 'close'; readonly session: SessionId }
  | { readonly type: 'record'; readonly record: TransferRecord };

export type TargetEvent =
  /** `primary`: of the view that this replica follows; null: none. */
  | {
      readonly type: 'tick';
      readonly now: Milliseconds;
      readonly view: View;
      readonly primary: NodeId | null;
      /** That primary has no running guest and no successor, so nobody will continue an initial sync. */
      readonly sourceless?: boolean;
    }
  | PeerEvent
  /** The guest stands still, or a fresh one waits to be filled. */
  | Done<
      'prepared',
      {
        readonly based: boolean;
        /** As in `accept`. */
        readonly generation?: number;
        readonly epoch?: number;
      }
    >
  | Done<
      'opened',
      {
        readonly inbox: Uint8Array;
        readonly ram: Uint8Array;
        /** What comes is kept beside the guest until all of it is there. */
        readonly beside: boolean;
      }
    >
  /** The guest that was kept has missed too much to go on. */
  | Done<'outrun'>
  /** Bytes of the session came in. */
  | Done<'progress'>
  /** The whole state is here, and its vm-sync is committed. */
  | Done<'arrived', { readonly op: Op }>
  | Done<'applied'>
  | Done<'loaded'>
  | Done<'failed', { readonly why: string }>;

export type TargetEffect =
  | Send
  /** Guest: stand still, or start one to be filled. Answered by `prepared`. */
  | {
      readonly type: 'prepare';
      readonly session: SessionId;
      readonly peer: NodeId;
      readonly keep: boolean;
      /** The guest that an interrupted session began to fill is still there. */
      readonly continues: boolean;
      readonly baseOp: Op;
    }
  /** Native: open the guest's memory and an inbox to the source. Answered by `opened`. */
  | {
      readonly type: 'open';
      readonly session: SessionId;
      readonly peer: NodeId;
      readonly key: Uint8Array;
      readonly based: boolean;
      /** What opens the source's inbox. */
      readonly grant: Uint8Array;
    }
  /** What this replica's guest holds is no state of anything from now on. */
  | { readonly type: 'overwrite'; readonly session: SessionId }
  /** Native: the pages that have arrived take their places. Answered by `applied`. */
  | { readonly type: 'apply'; readonly session: SessionId; readonly op: Op }
  /** Guest and native: take the state over and run. Answered by `loaded`. */
  | { readonly type: 'load'; readonly session: SessionId; readonly peer: NodeId; readonly op: Op }
  /** Native: close the memory. */
  | { readonly type: 'close'; readonly session: SessionId }
  /** Guest: it is what it was, and goes on. */
  | { readonly type: 'restore'; readonly session: SessionId }
  /** Guest: end it; what it holds is no state of anything. */
  | { readonly type: 'discard'; readonly session: SessionId }
  | { readonly type: 'trace'; readonly text: string };
