/** What the engine of a replica, and its part that carries out state transfers, are made with. */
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
  /** Its times are those that `safety` has one wait for. In the engine's parts its members follow the membership: read them at each use. */
  readonly core: CoreOptions;
  /** It has the members of `core`. Absent: they have no names or hosts. */
  readonly membership?: Membership;
  readonly safety: SafetyState;
  readonly hardState: HardState;
  /** The log as the scan at start found it. The data plane starts with hardState.view promised. */
  readonly tail: LogTail;
  /** The last in-sync and vm-boot entries of that log. Absent: it has none. */
  readonly setEntries?: readonly LoggedEntry[];
  /** The view of the last entry that it no longer has. Absent: it has all. */
  readonly baseView?: View;
  readonly adaptiveLease: AdaptiveLeaseOptions;
  readonly readiness: ReadinessOptions;
  readonly lastSync: { readonly bootMs: Milliseconds; readonly offMs: Milliseconds };
  /** As `bounds.setRenewalEntries`. */
  readonly setRenewalEntries: number;
  /** All output waits for the in-sync set: no port has `release: immediate`. */
  readonly holdsAllOutput: boolean;
  readonly boot: BootPolicyOptions;
  readonly transfer: StateTransferOptions;
  /** This member runs a guest. */
  readonly canRunGuest: boolean;
  /** The member on which the VM's first guest arrives from outside; absent: it boots. */
  readonly firstHost?: NodeId;
  readonly reportIntervalMs: number;
  /** Many reports: a peer that lives and sends none for so long has lost its mailbox. */
  readonly mailSilenceMs: number;
  readonly outputs: Omit<LedgerOptions, 'self'>;
  readonly release: ReleaseMode;
  /** Absent: `active`. The others need output that waits. */
  readonly backups?: BackupSetting | undefined;
  /** Input may bypass the log: `vm.backups` is `passive`. */
  readonly bypassesLog?: boolean;
  readonly backupPolicy?: BackupPolicyOptions | undefined;
  readonly lan: LanWatchOptions;
  readonly guard: EngineGuardOptions;
  /** As it was stored; absent: the log has changed nothing. */
  readonly record?: ClusterRecord | undefined;
  /** Absent: the VM has no virtual hardware. */
  readonly shape?: Shape | undefined;
  /** The log was written under another shape, so every guest that its entries started has ended. */
  readonly reshaped?: boolean;
  /** As the configuration has them; absent: `serve` and `restart`. */
  readonly whenUnprotected?: 'serve' | 'hold' | undefined;
  readonly onPoweroff?: 'stop' | 'restart' | undefined;
}

export interface EngineGuardOptions extends Omit<HealthOptions, 'discardAfterMs' | 'servedMs'> {
  /** A service that owes an answer for so long hangs. */
  readonly silentMs: Milliseconds;
  /** One that owes it for so long may hang: nobody is made a copy of it until it answers. */
  readonly muteMs: Milliseconds;
}

export interface ReadinessOptions {
  readonly pingMs: Milliseconds;
  readonly hangMs: Milliseconds;
  /** A QEMU that hangs for so long is ended, if nothing is lost by that. */
  readonly restartMs: Milliseconds;
  readonly volumeProbeMs: Milliseconds;
  readonly volumeHangMs: Milliseconds;
  readonly linkSilentMs: Milliseconds;
  readonly probesLan: boolean;
  /** Between two tests of a passive guest's checkpoint. */
  readonly checkpointTestMs: Milliseconds;
  /** A checkpoint that takes so long is overdue. */
  readonly checkpointMs: Milliseconds;
  /** While output has waited for so long, the VM does not count as serving. */
  readonly outputWaitMs: Milliseconds;
  /** As in `bounds`. */
  readonly voteLagMs: Milliseconds;
  readonly idleEntryMs: Milliseconds;
}

/** Why a primary without a guest boots none, or does not let the one speak that it has. */
export interface BootWait {
  /** behind: all guests that can be reached may lack what clients know, and these members may have a better one. */
  readonly guest: 'none' | 'behind';
  readonly since: Milliseconds;
  /** They may have the last whole copy, and do not say that they have none. */
  readonly members: readonly NodeId[];
  /** When guests are booted; null: when these members are heard, or an operator gives them up. */
  readonly bootAt: Milliseconds | null;
}

/** Somebody who lives by what the log says, beside the guest. */
export interface LogReader {
  /** In the order of the log, from the first entry on that this run has committed. */
  committed(entry: Extract<PlaneEvent, { type: 'control' }>): void;
  /** The log begins anew: entries that it passes over are never told. */
  passedOver(): void;
}

export interface EnginePorts {
  readonly plane: DataPlane;
  readonly store: HardStateStore;
  /** Resolves when it is on disk: the next start begins with it. */
  readonly keepSafety: (safety: SafetyState) => Promise<void>;
  /** Resolves when it is on disk, and hosts that it has replaced are shut out. */
  readonly keepRecord: (record: ClusterRecord) => Promise<void>;
  /** Resolves when it is on disk, in the turn of the event loop from which on the handshake goes by it. */
  readonly keepMembership: (membership: Membership) => Promise<void>;
  /** All of the log is on disk, which it was not when this replica ran with `durability: memory`. */
  readonly logIsForced: () => Promise<void>;
  /** With `durability: memory`: the stored mark that a crash may lose entries. Absent: it is never due. */
  readonly unforcedMark?: { isDue(): boolean; write(): Promise<void> } | undefined;
  /** The newest version of the protocol that a peer has said it speaks. */
  readonly speaks: (peer: NodeId) => number;
  /** Why a peer's host cannot continue this replica's guest; null: it can. Absent: all hosts are alike. */
  readonly cpuMismatch?: ((peer: NodeId) => string | null) | undefined;
  readonly guest: GuestRunner | null;
  /** null: the VM has no disks. */
  readonly disks: DiskNotes | null;
  /** Absent: they are not probed. */
  readonly volumes?: VolumeProbes | undefined;
  /** Absent: no thread ever waits for a CPU. */
  readonly scheduler?: Scheduler | undefined;
  /** Absent: the host has no other VM. */
  readonly turnBoard?: TurnBoard | undefined;
  readonly clock: Clock;
  readonly reader?: LogReader | null;
  /** Asks the bootstrap to make the connection to a peer anew. `broke`: it has failed by itself. */
  readonly reconnect: (peer: NodeId, why: string, broke: boolean) => void;
  /** On every tick while a peer is silent. Its path may have failed. */
  readonly suspectPath?: ((peer: NodeId) => void) | undefined;
  /** Sends by the side channel, whose other end calls `onUrgent`. Absent: there is none. */
  readonly sendUrgent?: ((peer: NodeId, bytes: Uint8Array) => void) | undefined;
  /** What the guard has decided, for people to read later. */
  readonly decided: (verdict: Decided) => void;
  readonly announce: (event: Announcement) => void;
  /** Absent: nobody keeps a journal or metrics. */
  readonly activity?: ((activity: Activity) => void) | undefined;
  /** Mail for leader placement. Absent: that is off here. */
  readonly placementMail?: ((from: NodeId, bytes: Uint8Array) => void) | undefined;
  /** Mail that asks for the verdict, or tells it. Absent: nobody asks. */
  readonly verdictMail?: ((from: NodeId, bytes: Uint8Array) => void) | undefined;
  /** The replica must stop: `why` begins with a code. */
  readonly fail: (why: string) => void;
  readonly log: (
    level: 'debug' | 'info' | 'warn' | 'error',
    text: string,
    fields?: Record<string, unknown>,
  ) => void;
}

export interface TransferFiles {
  readonly inbox: string;
  /** As large as the guest's memory. */
  readonly beside: string;
  /** By its index, below `dirtyFiles`: one may still be read while the next is written. */
  readonly dirty: (index: number) => string;
  readonly state: string;
  /** The VM's UEFI variables, if it has some. A checkpoint has them in its device state; the last sync reads and writes this. */
  readonly firmware?: string;
}

export interface StateTransferOptions {
  readonly core: TransferOptions;
  /** What two guests must have in common to be copies of each other. */
  readonly machine: string;
  /** Where files of a session may be made; they are small but for the inbox. */
  readonly files: TransferFiles;
  /** Fresh random bytes for each session. */
  readonly key: () => Uint8Array;
  readonly recordsMax: number;
}

/** On every tick. */
export interface TransferFacts {
  readonly view: View;
  readonly primary: NodeId | null;
  /** This replica leads `view`, and its first entry is committed. */
  readonly leads: boolean;
  /** The primary is known to have no running guest, and no member to hand over to. */
  readonly sourceless?: boolean;
  /** No further checkpoint is to begin. */
  readonly holdsBack: boolean;
  readonly peers: readonly PeerFacts[];
}
