/** The data plane's checkpoint stream (native/plane/stream/stream.h). Sessions make backups join it, and a new primary continues it. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { StreamTotals } from '../lib/stream-totals.js';
import type { Branch, ExtentRun } from '../wire/disk-history.js';
import type { Op, View } from '../wire/viewstamp.js';

export interface StreamCommands {
  /** Primary: the peer gets no more epochs. */
  streamDrop(peer: NodeId): void;
  /** Primary: its guest has taken console input, numbered from 1. An epoch follows, and `epoch-covers` for each backup. */
  streamCover(input: number): void;
  /**
   * A passive guest takes no more epochs. Answered by `epoch-settled` when the stream writes neither memory nor disks any
   * more, and has reported what it wrote. `withDevices`: their state is put into the sessions' file. One call at a time.
   */
  streamSettle(withDevices: boolean): void;
  /** After that: loads the flows, and replays the log from the checkpoint. Answered by `epoch-settled`. */
  streamActivate(): void;
  /**
   * Keeps a passive guest's memory at its newest epoch, and puts that epoch's device state into the sessions' file. Later
   * epochs are acknowledged, and wait in memory. If they outgrow the staging budget the hold is broken, or with `patient`
   * they are not accepted for a while. Answered by `epoch-settled`; nothing is held if that has a failure, or no `at`.
   */
  streamHold(patient: boolean): void;
  /** Answered by `epoch-settled`, with a failure if the hold was broken. */
  streamRelease(): void;
  /**
   * After `repair-asked`: the guest is paused, and its dirty log is collected. Answered by `epoch-settled`. Unless
   * that has a failure the guest is passive, and `repair-over` follows.
   */
  repairAccept(): void;
  /** The other answer to `repair-asked`. */
  repairRefuse(): void;
}

export type RepairEvent =
  /** The primary wants to repair the guest that its resync at `since` has left here. */
  | { readonly type: 'repair-asked'; readonly peer: NodeId; readonly since: Op }
  /** The guest here gets no further checkpoint, and is to be activated. */
  | { readonly type: 'repair-over' }
  | { readonly type: 'repair-failed'; readonly peer: NodeId; readonly why: string };

export interface EpochSettled {
  readonly type: 'epoch-settled';
  /** Of a passive guest's checkpoint. */
  readonly op: Op;
  /** When that arrived; null: it is still the session's, which QEMU has loaded. */
  readonly at: Milliseconds | null;
  /** Begins with a code; null: done. */
  readonly failure: string | null;
}

export type StreamEvent =
  /** Disk extents of 1 MiB that are in no dirty log. */
  | { readonly type: 'epoch-wrote'; readonly extents: readonly ExtentRun[] }
  /** All extents up to this epoch are reported, and none after it. It has every write to the disks that began before `at`. */
  | {
      readonly type: 'epoch-anchor';
      readonly branch: number;
      readonly epoch: number;
      readonly at: Milliseconds;
      /** On the primary, as bits: the members that get this epoch. */
      readonly fed: number;
    }
  /** The peer holds an epoch with the console input up to this number. */
  | { readonly type: 'epoch-covers'; readonly peer: NodeId; readonly input: number }
  | { readonly type: 'epoch-feed-ended'; readonly peer: NodeId; readonly why: string }
  /** The passive guest here holds its first epoch of the primary of `view`, which began at `op`. */
  | { readonly type: 'epoch-continued'; readonly view: View; readonly op: Op }
  /** The passive guest here holds its first epoch, or one with another set of devices than the last. */
  | { readonly type: 'epoch-devices-changed' }
  | EpochSettled;

export interface StreamProgress {
  /** False for the built-in service, and for a QEMU from before passive backups. */
  readonly takesCheckpoints: boolean;
  /** The guest here can be the source. */
  readonly supported: boolean;
  /** Members as bits. They get epochs. */
  readonly fed: number;
  /** By `heldRule` output relies on them, and they hold all that has left. */
  readonly current: number;
  /** They held the same epoch as this guest at the failover, and are fed since `viewStartOp`. */
  readonly continued: number;
  readonly viewStartOp: Op;
  /** The log has little room left for the input of this passive guest. */
  readonly mustReplay: boolean;
  /** It cannot be activated until its disks respond. */
  readonly disksHang: boolean;
  /** For so long the epochs from here have shown no flush of a disk. 0 without recent epochs. */
  readonly unflushedMs: number;
  /** Since when the guest here owes the stream a checkpoint; null: it owes none. */
  readonly requestedAt: Milliseconds | null;
  /** The images here have every epoch that was reported before this time. */
  readonly writtenUntil: Milliseconds;
  /** The epochs that this guest descends from, and since which its changes are known. */
  readonly lineage: readonly Branch[];
  readonly totals: StreamTotals;
}

export type Followers = Pick<StreamProgress, 'fed' | 'current'>;

export function isStreamEvent(event: { readonly type: string }): event is StreamEvent {
  return event.type.startsWith('epoch-');
}
