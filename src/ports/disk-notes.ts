/** What each member of a VM with disks notes on a disk of its own, so that it outlives the loss of all hosts. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { DiskContent } from '../lib/disks.js';
import type { DiskHistory, ExtentRun } from '../wire/disk-history.js';
import type { Op, View } from '../wire/viewstamp.js';

export interface DiskNote {
  /** The newest view in which a guest was heard, as far as this member knows, and whose guest; view 0: none was. */
  readonly servedView: View;
  /** Of the notes of that view: the highest counts. */
  readonly count: number;
  /** The server has served up to here at least, with its log on disk. */
  readonly servedOp: Op;
  readonly server: NodeId;
  /** An operator has said that the VM goes on with that member's disks, whatever they lack. */
  readonly chosen: boolean;
  readonly content: DiskContent;
  /** Milliseconds since 1970: when this member's disks were known to hold what clients knew; 0: never. */
  readonly levelAt: number;
  /** The same: when all that they hold was last made, or found, equal to another member's; 0: never. */
  readonly equalAt: number;
  /** The in-sync set has served beyond this member's log since its disks were last in sync. Absent: it has not. */
  readonly behind?: boolean;
}

/** The extents of 1 MiB that changed last on a disk, as far as checkpoints have shown. */
export type LastWritten = (disk: number) => readonly number[];

export interface GuestWrites {
  readonly lastWritten: LastWritten;
  /** For so long checkpoints have shown no flush of a disk. 0 without checkpoints. */
  readonly unflushedMs: number;
}

export interface DiskNotes {
  readonly note: DiskNote;
  /** Resolves when it is on disk, and needs no free space. One write at a time. Errors: those of the file system. */
  write(note: DiskNote): Promise<void>;
  /** Records in the background that the replica runs, the note's `servedOp`, and how new the images are. */
  beat(note: DiskNote, writes: GuestWrites): void;
  /** Milliseconds since 1970. */
  now(): number;
  /** As a clean stop has sealed it; null: the disks may have changed since. */
  readonly sealed: DiskHistory | null;
  /** At a clean stop, when nothing writes to the disks any more. Throws what the file system says. */
  seal(history: DiskHistory): Promise<void>;
  readonly files: CheckpointFiles;
  readonly crashRecord: CrashRecord;
}

/** native/vm/rings/intent_layout.h */
export interface IntentFiles {
  /** Of each disk; none if they cannot be kept. */
  readonly paths: readonly string[];
  /** For so long further writes to a region need no record. */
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
  /** The same behind a copy of the file `firmware`, or behind nothing. */
  create(path: string, history: DiskHistory, firmware?: string): void;
  /** What `detach` has left of such a file replaces `firmware`, durably. */
  installFirmware(path: string, firmware: string): Promise<void>;
  /** Takes it off again. */
  detach(path: string): DiskHistory;
}
