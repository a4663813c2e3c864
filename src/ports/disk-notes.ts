/** The state of its disks that each member stores durably, so that the VM can boot after the loss of all hosts. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { DiskContent } from '../lib/disks.js';
import type { DiskHistory, ExtentRun } from '../wire/disk-history.js';
import type { Op, View } from '../wire/viewstamp.js';

export interface DiskNote {
  /** The newest view in which a guest served clients, as far as this member knows; 0: none has. */
  readonly servedView: View;
  /** Orders the notes of one `servedView`: the highest is the newest. */
  readonly count: number;
  /** `server` has served at least up to this op, with its log on disk. */
  readonly servedOp: Op;
  /** The member whose guest served in `servedView`. */
  readonly server: NodeId;
  /** An operator has chosen the disks of `server` for the next boot, whatever they lack. */
  readonly chosen: boolean;
  readonly content: DiskContent;
  /** When this member's disks were last known to be in sync, in ms since 1970; 0: never. */
  readonly levelAt: number;
  /** When the whole disks were last copied from or verified against another member's, in ms since 1970; 0: never. */
  readonly equalAt: number;
  /** The in-sync set has served beyond this member's log since its disks were last in sync. Absent: it has not. */
  readonly behind?: boolean;
}

/** The extents of 1 MiB that changed last on a disk, as far as checkpoints have shown. */
export type LastWritten = (disk: number) => readonly number[];

export interface GuestWrites {
  readonly lastWritten: LastWritten;
  /** The time since a checkpoint last showed a flush of a disk. 0 without checkpoints. */
  readonly unflushedMs: number;
}

export interface FileState {
  readonly inode: bigint;
  readonly bytes: bigint;
  readonly modifiedNs: bigint;
}

export interface DiskNotes {
  readonly note: DiskNote;
  /** Whether an image has been written since a paused guest, its only writer, has recorded `paused`. */
  isEditedSince(paused: readonly FileState[]): boolean;
  /** Resolves when it is on disk, and needs no free space. One write at a time. Errors: those of the file system. */
  write(note: DiskNote): Promise<void>;
  /** Records in the background that the replica runs, the note's `servedOp`, and how new the images are. */
  beat(note: DiskNote, writes: GuestWrites): void;
  /** Milliseconds since 1970. */
  now(): number;
  /** The disks' history as the last clean stop stored it; null: the disks may have changed since. */
  readonly sealed: DiskHistory | null;
  /** Stores the history at a clean stop, once nothing writes to the disks. Errors: those of the file system. */
  seal(history: DiskHistory): Promise<void>;
  readonly files: CheckpointFiles;
  readonly crashRecord: CrashRecord;
}

/** native/vm/rings/intent_layout.h */
export interface IntentFiles {
  /** The write-intent file of each disk; empty if they cannot be kept. */
  readonly paths: readonly string[];
  /** How long a recorded intent covers further writes to its region. */
  readonly termMs: Milliseconds;
}

/** What bounds the comparison after a crash: the disks' history as it was stored last, and the write intents since. */
export interface CrashRecord {
  readonly intents: IntentFiles;
  readonly storeEveryMs: Milliseconds;
  /** At this start: the last process's history, with all that may have been written since; null: nothing is known. */
  readonly recovered: DiskHistory | null;
  /** The last process's QEMU still exists, so `recovered` may lack writes that began after this time; null: it lacks none. */
  readonly incompleteSince: Milliseconds | null;
  /** Where a write may have begun at or after that time; null: anywhere. `sizes`: of the disks, in MiB. */
  intendedSince(at: Milliseconds, sizes: readonly number[]): ExtentRun[] | null;
  /**
   * Fsyncs the images, and stores their history. It has every write that began before `knownUntil`, and the images have all that it
   * names. One call at a time. Errors: those of the file system.
   */
  store(history: DiskHistory, knownUntil: Milliseconds): Promise<void>;
  /** The next start compares the whole disks, whatever was stored or is being stored. Errors: those of the file system. */
  drop(): Promise<void>;
}

/** The parts of a checkpoint's files that are about the history of the disks. All throw if a file is malformed. */
export interface CheckpointFiles {
  /** The extents of 1 MiB, numbered through all disks, that a file of `dirtyCollect` names. */
  dirtyExtents(path: string, ramBytes: number, diskBytes: number): ExtentRun[];
  /** Appends the history to a file of `saveState`. */
  attach(path: string, history: DiskHistory): void;
  /** Creates a file with the history, after a copy of the file `firmware` if that is given. */
  create(path: string, history: DiskHistory, firmware?: string): void;
  /** Durably replaces `firmware` with what `detach` has left of a file of `create`. */
  installFirmware(path: string, firmware: string): Promise<void>;
  /** Removes the history from the end of the file, and returns it. */
  detach(path: string): DiskHistory;
}
