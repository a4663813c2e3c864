/** What runs the guest of a replica. */
import type { DiskPlace } from '../lib/disks.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { FileState } from './disk-notes.js';

/** The guest of this boot has all state that clients have seen in this view and earlier ones. */
export interface GuestMark {
  readonly view: View;
  readonly bootOp: Op;
  /** Its power button was pressed for its host's shutdown, and the cluster record lacks that. */
  readonly pressed?: true | undefined;
}

/** A guest that its host shows to the members that its daemon does not reach. */
export interface ShownGuest {
  /** null: it is a backup's guest, which cannot outlive its daemon. */
  readonly mark: Pick<GuestMark, 'view' | 'bootOp'> | null;
}

export interface GuestCallbacks {
  /** No earlier guest runs any more, and the new one has not been started. `links`: the sockets of one that is adopted. */
  readonly onEmpty: (links?: readonly number[]) => void;
  /** A guest that was booted executes. */
  readonly onRunning?: () => void;
  /** It has finished its boot, as `vm.ready` defines that. This may never happen. */
  readonly onReady: () => void;
  /** The hypervisor has exited, or has reported that the guest cannot continue. */
  readonly onExit: (reason: string) => void;
  /** The guest has reset itself or powered off. It stands, and its dirty log can still be collected. */
  readonly onHalt?: (cause: 'reset' | 'poweroff') => void;
  /**
   * A disk of this host has failed or is full. The guest is paused before it sees the error, and the request
   * is retried.
   */
  readonly onDiskError?: (reason: string) => void;
  /** The guest's kernel has panicked, or its watchdog has expired. The guest is paused. */
  readonly onPanic?: (reason: string) => void;
  /** The host's memory has failed where the guest uses it: it is frozen already. */
  readonly onMemoryError?: (reason: string) => void;
}

/**
 * What state transfer needs of a guest. Calls are carried out in the order in which they are made, and may be made before
 * the one before has been answered. Every call fails with GUEST_WRONG_STATE if no guest runs, with QMP_FAILED
 * if QEMU ends or refuses for a reason of its own. A QEMU that hangs is waited for, until `stop` ends it.
 */
export interface GuestMemory {
  /**
   * Like `start`, but the guest does not run: its memory is new and empty, its devices are as after power-on,
   * and it is attached to the rings. It waits for its memory to be filled through `ramPath`, for `loadState`
   * and for `resume`. Resolves when it can be filled. A guest that was ready when its state was saved is
   * ready once it is loaded: `onReady` is called only if the service reports readiness afterwards, and
   * nothing here waits for it. `onExit` is called for ends after `prepare` has resolved; before, it rejects
   * with QEMU_FAILED. `inherits`: the new memory starts as a copy of the present one, if there is room for
   * both.
   */
  prepare(callbacks: GuestCallbacks, inherits?: boolean): Promise<void>;
  /** `prepare` is taking room for the memory, which lasts as long as that is large. */
  readonly reserving?: boolean;
  /** Returns when the guest stands: no instruction runs, no device writes memory. */
  pause(): Promise<void>;
  /**
   * Resumes the guest, and advances its clock by the pause: `stoodMs`, or else the time since `pause` or
   * `loadState`.
   */
  resume(stoodMs?: number): Promise<void>;
  /** Pages of memory and disks count as clean from now on. Errors: GUEST_WRONG_STATE if the log is on. */
  dirtyStart(): Promise<void>;
  dirtyStop(): Promise<void>;
  /**
   * Writes the pages of memory, and behind them of the disks, that the guest or a device has written since the last call, or
   * `dirtyStart`, to the file, and counts them as clean. native/pages/page_set.h has the formats. What others write through
   * `ramPath` is not seen. The guest may run.
   */
  dirtyCollect(path: string): Promise<{ readonly pages: number }>;
  /** Everything but the main memory, to a file. Errors: GUEST_WRONG_STATE if the guest is not paused. */
  saveState(path: string): Promise<{ readonly bytes: number }>;
  /**
   * What `saveState` of a guest of the same shape has written. Errors: GUEST_WRONG_STATE if the guest is not paused,
   * GUEST_STATE_INVALID if the file is not for this guest; then the guest is as it was.
   */
  loadState(path: string): Promise<{ readonly bytes: number }>;
  /**
   * As `loadState`, for a guest that has not run since one, and only to see that it works: neither the memory nor a file is
   * written. The guest needs `loadState` again before it runs.
   */
  testState(path: string): Promise<void>;
  /**
   * The deliver and egress rings were emptied while the guest was paused, so it restarts at their beginnings.
   * Errors: GUEST_WRONG_STATE if the guest is not paused.
   */
  restartRings(): Promise<void>;
  /** The file of the main memory; a trailer of bounds.ramTrailerBytes is behind it. New for each guest; null if none runs. */
  readonly ramPath: string | null;
  /** Before `ramPath` is opened: somebody may have removed the name. */
  restoreRamPath?(): void;
  /** Size of the main memory, without the trailer. */
  readonly ramBytes: number;
  readonly disks: readonly DiskPlace[];
  /** The file of its UEFI variables. Absent: it has none, or has never been started. */
  readonly variables?: Pick<DiskPlace, 'path' | 'bytes'> | undefined;
}

/** A guest that has outlived its daemon. */
export interface OrphanFacts {
  /** null: it cannot be adopted. `unknown`: its hypervisor does not respond. */
  readonly mark: GuestMark | null | 'unknown';
}

export type AdoptionOutcome =
  /** It is paused, and its dirty log is off. */
  | { readonly type: 'attached' }
  /** The hypervisor reports a state from which no guest continues. */
  | { readonly type: 'dead'; readonly detail: string }
  | { readonly type: 'blocked'; readonly detail: string };

/** Of a guest that can outlive its daemon (src/guest/adoption.ts). */
export interface GuestSurvival {
  /** The guest that the last daemon has left, until it is attached or stopped; null: none. */
  readonly orphan: OrphanFacts | null;
  /** In force when it returns, also if the daemon is killed then. */
  mark(mark: GuestMark | null): void;
  /** Reports the orphan's exit from now on. */
  watch(onExit: GuestCallbacks['onExit']): void;
  /** Attaches the orphan to the rings. It may be repeated after any other outcome, and after any error. */
  adopt(callbacks: GuestCallbacks): Promise<AdoptionOutcome>;
  /** The files that the hypervisor had open when it paused without a daemon; null: it has not recorded them. */
  pausedFiles(): readonly FileState[] | null;
}

export interface DriveImage {
  readonly name: string;
  readonly image: string | null;
}

/** As in src/guest/machine.ts. A new object after every change. */
export interface DeviceState {
  readonly drives: readonly DriveImage[];
  readonly rescue: string | null;
  readonly unplugged: readonly string[];
}

/** The drives and devices that can change while a guest runs. Every call may be repeated after an error. */
export interface GuestDevices {
  /** Of the guest that runs, or else of the next one. */
  readonly state: DeviceState;
  /** Later guests boot from this image, in an extra drive. */
  setRescue(image: string | null): void;
  /** Reads the image, unless it has done so before. Errors: MEDIA_INVALID. */
  verifyImage(image: string): Promise<void>;
  /** For the guest that runs, which is notified, and for later ones. Errors: MEDIA_INVALID, QMP_FAILED. */
  changeMedium(drive: DriveImage): Promise<void>;
  /** Gives an adopted guest the devices that it lacks. Errors: QMP_FAILED. */
  plug(): Promise<void>;
}

/** The guest of a replica: QEMU, or the built-in service. */
export interface GuestRunner extends GuestMemory {
  /** Absent: it ends with its daemon. */
  readonly survival?: GuestSurvival;
  /** Absent: it has no virtual hardware. */
  readonly devices?: GuestDevices;
  /**
   * Starts a fresh guest; one that runs is stopped first, and starts that overlap are carried out one after
   * the other. `onExit` is called once when the guest exits unexpectedly; the reason begins with a code. With
   * `logDirty` the dirty log is on from the first instruction.
   */
  start(callbacks: GuestCallbacks, logDirty?: boolean): Promise<void>;
  /** Like `pause`, and also for a guest that has halted: it writes nothing more before `stop`. */
  quiesce(): Promise<void>;
  /** Resolves when the hypervisor's main loop has responded, or at once if there is none to ask. It never fails. */
  ping(): Promise<void>;
  /** Asks the guest to shut down. `onHalt` reports when it has. */
  powerButton(): Promise<void>;
  /** The vCPUs sleep for so many percent of the time, at most 99. */
  throttle(percent: number): Promise<void>;
  /**
   * Enlarges a disk, for the guest that runs and for later ones. `zeroed`: the new part reads as zeros.
   * Errors: DISK_FAILED, QMP_FAILED.
   */
  growDisk(name: string, bytes: number): Promise<{ readonly zeroed: boolean }>;
  stop(): Promise<void>;
  /** It stands for good, and lets its disks and its network go. Its memory stays until `stop`. */
  freeze(): Promise<void>;
  /** Whether it is to be frozen for a memory error of its host; else it has to live with that, or end. */
  setFreezeOnMemoryError(may: boolean): Promise<void>;
  /**
   * Writes the memory and the registers of a paused guest to a file of its host, as a core for debuggers.
   * `paged`: at the addresses that its kernel uses, not at physical ones. Returns the file's path. Errors:
   * GUEST_WRONG_STATE if it takes longer than `limitMs`.
   */
  dump(paged: boolean, limitMs: number): Promise<string>;
  readonly pid: number | null;
  /** Its swtpm has exited. The guest runs on, but has no TPM and completes no checkpoint. */
  readonly hasLostTpm?: boolean;
  /** Debian's source version of the QEMU that was started last; null if unknown. */
  readonly qemuVersion?: string | null;
}
