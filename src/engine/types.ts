/** The options and ports of a replica's engine, and of its session driver. */
import type { AdaptiveLeaseOptions } from '../consensus/adaptive-lease.js';
import type { SafetyState } from '../consensus/safety.js';
import type { CoreOptions, HardState, Milliseconds, NodeId } from '../consensus/types.js';
import type { Announcement } from '../guest/announcements.js';
import type { BackupPolicyOptions } from '../backups/mode.js';
import type { BootPolicyOptions } from '../guest/boot-policy.js';
import type { LoggedEntry } from '../guest/bootable-set.js';
import type { ClusterRecord } from '../guest/record.js';
import type { Shape } from '../guest/shape.js';
import type { Decided, HealthOptions } from '../health/types.js';
import type { Range } from '../lib/formats.js';
import type { BackupSetting, ReleaseMode } from '../lib/release-mode.js';
import type { LedgerOptions } from '../output/types.js';
import type { Clock } from '../ports/clock.js';
import type { DataPlane, PlaneEvent } from '../ports/data-plane.js';
import type { DiskNotes } from '../ports/disk-notes.js';
import type { GuestRunner } from '../ports/guest.js';
import type { HardStateStore } from '../ports/hard-state-store.js';
import type { Scheduler } from '../ports/scheduler.js';
import type { TurnBoard } from '../ports/turn-board.js';
import type { VolumeProbes } from '../ports/volumes.js';
import type { PeerFacts } from '../backups/types.js';
import type { TransferOptions } from '../transfer/types.js';
import type { Membership } from '../wire/membership.js';
import type { LogTail } from '../wire/view-table.js';
import type { View } from '../wire/viewstamp.js';
import type { Activity } from './activity.js';
import type { LanWatchOptions } from './vm/lan-watch.js';

export type { Decided };

export interface EngineOptions {
  /**
   * The core's timeouts are those that `safety` requires. Within the engine's parts, the member lists are
   * getters that track the membership, so read them at each use.
   */
  readonly core: CoreOptions;
  /** Must list the same members as `core`. Absent: the members have no names or hosts. */
  readonly membership?: Membership;
  readonly safety: SafetyState;
  /** The versions that this member speaks. */
  readonly protocols: Range;
  readonly hardState: HardState;
  /** The log as the scan at startup found it. The data plane starts with `hardState.view` promised. */
  readonly tail: LogTail;
  /** The log's last entry for the in-sync set, and its last `vm-boot` entry. Absent: it has none. */
  readonly setEntries?: readonly LoggedEntry[];
  /** The view of the last entry that the log has discarded. Absent: it has discarded none. */
  readonly baseView?: View;
  readonly adaptiveLease: AdaptiveLeaseOptions;
  readonly readiness: ReadinessOptions;
  readonly lastSync: { readonly bootMs: Milliseconds; readonly offMs: Milliseconds };
  /** The in-sync set is logged again after this many entries, so that the older log can be released. */
  readonly setRenewalEntries: number;
  /** All output waits for the in-sync set: no port has `release: immediate`. */
  readonly holdsAllOutput: boolean;
  readonly boot: BootPolicyOptions;
  readonly transfer: StateTransferOptions;
  /** This member can run a guest, so it is not a witness. */
  readonly canRunGuest: boolean;
  /** The member to which the VM's first guest migrates from outside the cluster. Absent: the VM is booted. */
  readonly firstHost?: NodeId;
  readonly reportIntervalMs: number;
  /**
   * A live peer that sends no control message for this long gets a new connection. Many report intervals
   * long.
   */
  readonly mailSilenceMs: number;
  readonly outputs: Omit<LedgerOptions, 'self'>;
  readonly release: ReleaseMode;
  /**
   * Whether backups are active or passive. Absent: `active`. The other settings require a release mode that
   * holds output.
   */
  readonly backups?: BackupSetting | undefined;
  /** Input may bypass the log: `vm.backups` is `passive`. */
  readonly bypassesLog?: boolean;
  readonly backupPolicy?: BackupPolicyOptions | undefined;
  readonly lan: LanWatchOptions;
  readonly guard: EngineGuardOptions;
  /** The cluster record as it was stored. Absent: it has never changed. */
  readonly record?: ClusterRecord | undefined;
  /** The VM's memory, vCPUs, disks and NICs. Absent: the VM has no virtual hardware. */
  readonly shape?: Shape | undefined;
  /** The log was written for other virtual hardware, so every guest that its entries started has stopped. */
  readonly reshaped?: boolean;
  /** The configured policies. Their defaults are `serve` and `restart`. */
  readonly whenUnprotected?: 'serve' | 'hold' | undefined;
  readonly onPoweroff?: 'stop' | 'restart' | undefined;
}

export interface EngineGuardOptions extends Omit<HealthOptions, 'discardAfterMs' | 'servedMs'> {
  /** A service that owes a response for this long counts as hung. */
  readonly silentMs: Milliseconds;
  /**
   * A service that owes a response for this long may be hung. Until it responds, no resync from it overwrites
   * a responsive guest, unless output waits for that resync.
   */
  readonly muteMs: Milliseconds;
}

export interface ReadinessOptions {
  readonly pingMs: Milliseconds;
  readonly hangMs: Milliseconds;
  /** A QEMU that hangs for this long is killed, if that loses no state. */
  readonly restartMs: Milliseconds;
  readonly volumeProbeMs: Milliseconds;
  readonly volumeHangMs: Milliseconds;
  readonly linkSilentMs: Milliseconds;
  readonly probesLan: boolean;
  /** The interval between two test loads of a passive guest's checkpoint. */
  readonly checkpointTestMs: Milliseconds;
  /** A checkpoint that takes this long is overdue. */
  readonly checkpointMs: Milliseconds;
  /** Once output has been held for this long, the VM does not count as serving. */
  readonly outputWaitMs: Milliseconds;
  /**
   * A member whose log lags by `voteLagMs`, beyond its fsync times, does not count as a voter. A log that is
   * idle for `idleEntryMs` gets a no-op entry, which tests that members still store entries.
   */
  readonly voteLagMs: Milliseconds;
  readonly idleEntryMs: Milliseconds;
}

/** Why a primary neither boots a guest nor lets an existing guest serve. */
export interface BootWait {
  /**
   * `none`: no reachable member has a guest. `behind`: all reachable guests may lack state that clients have
   * seen, and `members` may have a newer one.
   */
  readonly guest: 'none' | 'behind';
  readonly since: Milliseconds;
  /** The members that may have the newest state of the VM, and have not reported otherwise. */
  readonly members: readonly NodeId[];
  /** When the VM will boot, if `members` stay silent; null: once `members` are reachable, or an operator discards their state. */
  readonly bootAt: Milliseconds | null;
}

/** A consumer of the log other than the guest, such as a fleet's manager. */
export interface LogReader {
  /**
   * Receives committed entries in log order, starting with the first that this process has seen committed.
   */
  committed(entry: Extract<PlaneEvent, { type: 'control' }>): void;
  /** Called when the log restarts at a later op. The skipped entries are never delivered. */
  onEntriesSkipped(): void;
}

/** Restarts this replica with a shape that has one more disk or NIC. Both calls may be repeated after an error. */
export interface ReplicaRestarts {
  /** Does what can fail, and leaves the replica as it is. */
  prepare(shape: Shape): Promise<void>;
  /** A guest that can be adopted is left to the next run. */
  restart(shape: Shape): Promise<void>;
}

export interface EnginePorts {
  readonly plane: DataPlane;
  readonly store: HardStateStore;
  /** Stores the safety settings for the next start. Resolves when they are on disk. */
  readonly keepSafety: (safety: SafetyState) => Promise<void>;
  /**
   * Stores the cluster record. Resolves when it is on disk, and the hosts that it replaces are locked out.
   */
  readonly keepRecord: (record: ClusterRecord) => Promise<void>;
  /**
   * Stores the membership. Resolves when it is on disk, in the same turn of the event loop in which the
   * handshake starts to use it.
   */
  readonly keepMembership: (membership: Membership) => Promise<void>;
  /** Records that the whole log is fsynced, after this replica has run with `durability: memory`. */
  readonly markLogFsynced: () => Promise<void>;
  /** The stored mark that a crash may lose entries, for `durability: memory`. Absent: none is needed. */
  readonly unforcedMark?: { isDue(): boolean; write(): Promise<void> } | undefined;
  /** The newest protocol version that the peer has announced; null: it has not connected. */
  readonly protocolOf: (peer: NodeId) => number | null;
  /**
   * Returns why the peer's CPU cannot run this replica's guest; null: it can. Absent: all hosts are alike.
   */
  readonly cpuMismatch?: ((peer: NodeId) => string | null) | undefined;
  readonly guest: GuestRunner | null;
  /** Absent: the VM has no virtual hardware. */
  readonly restarts?: ReplicaRestarts | undefined;
  /** null: the VM has no disks. */
  readonly disks: DiskNotes | null;
  /** Absent: the volumes are not probed. */
  readonly volumes?: VolumeProbes | undefined;
  /**
   * Names a bridge port that STP keeps from passing the VM's frames; null: there is none. Must never reject.
   * Absent: the ports always forward.
   */
  readonly blockedPort?: (() => Promise<string | null>) | undefined;
  /** Absent: no thread ever waits for a CPU. */
  readonly scheduler?: Scheduler | undefined;
  /** Absent: the host has no other VM. */
  readonly turnBoard?: TurnBoard | undefined;
  readonly clock: Clock;
  readonly reader?: LogReader | null;
  /**
   * Requests a new connection to the peer, through the control connection. `broke`: the old one failed, and
   * was not dropped on purpose.
   */
  readonly reconnect: (peer: NodeId, why: string, broke: boolean) => void;
  /** Called on every tick while a peer is silent, because the path to it may have failed. */
  readonly suspectPath?: ((peer: NodeId) => void) | undefined;
  /** Sends over the side channel, whose other end calls `onUrgent`. Absent: there is no side channel. */
  readonly sendUrgent?: ((peer: NodeId, bytes: Uint8Array) => void) | undefined;
  /** Called when the local guest's adoption mark has changed, which its host shows to other members. */
  readonly onMarked?: (() => void) | undefined;
  /** Records a decision of health monitoring, for operators to read later. */
  readonly decided: (verdict: Decided) => void;
  readonly announce: (event: Announcement) => void;
  /** Receives events for the journal and the metrics. Absent: neither is kept. */
  readonly activity?: ((activity: Activity) => void) | undefined;
  /** Receives control messages for leader placement. Absent: placement is off on this replica. */
  readonly onPlacementMessage?: ((from: NodeId, bytes: Uint8Array) => void) | undefined;
  /** Receives control messages that request or carry the protection verdict. Absent: they are ignored. */
  readonly onVerdictMessage?: ((from: NodeId, bytes: Uint8Array) => void) | undefined;
  /** Receives the control messages of the scrub. Absent: they are ignored. */
  readonly onScrubMessage?: ((from: NodeId, bytes: Uint8Array) => void) | undefined;
  /** Called when the replica must stop. `why` begins with an error code. */
  readonly fail: (why: string) => void;
  readonly log: (
    level: 'debug' | 'info' | 'warn' | 'error',
    text: string,
    fields?: Record<string, unknown>,
  ) => void;
}

export interface TransferFiles {
  readonly inbox: string;
  /** The staging file for a checkpoint's pages. It is as large as the guest's memory. */
  readonly beside: string;
  /**
   * Returns the path of the dirty-log file with an index below `dirtyFiles`. There are several, because one
   * may still be read while the next is written.
   */
  readonly dirty: (index: number) => string;
  readonly state: string;
  /**
   * The VM's UEFI variables, if it has any. A checkpoint carries them in its device state, so only the final
   * disk resync after a shutdown reads and writes this file.
   */
  readonly firmware?: string;
}

export interface StateTransferOptions {
  readonly core: TransferOptions;
  /**
   * Describes the virtual machine. Two guests can exchange checkpoints only if their descriptions are equal.
   */
  readonly machine: string;
  /** The paths of a session's files. */
  readonly files: TransferFiles;
  /** Fresh random bytes for each session. */
  readonly key: () => Uint8Array;
  readonly recordsMax: number;
}

/** The facts that the session driver receives on every tick. */
export interface TransferFacts {
  readonly view: View;
  readonly primary: NodeId | null;
  /** This replica leads `view`, its guest is the VM, and no leadership transfer is in progress. */
  readonly leads: boolean;
  /** The primary is known to have no running guest, and no member to hand over to. */
  readonly sourceless?: boolean;
  /** No new checkpoint may begin, because leadership is about to move. */
  readonly holdsBack: boolean;
  /** As in SourceFacts. */
  readonly differing?: readonly NodeId[];
  readonly peers: readonly PeerFacts[];
}
