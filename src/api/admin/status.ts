/** A replica's status: the reply to `status` on the admin socket. */
import type { ArchiveFindings, Schedule, ScheduleState } from '../../guest/schedule.js';
import type { DesiredState, HaltCause, Verdict } from '../../guest/verdict.js';
import { bounds, type Bounds } from '../../lib/bounds.js';
import type { Vcpu } from '../../lib/cpu.js';
import type { DiskContent } from '../../lib/disks.js';
import type { Formats } from '../../lib/formats.js';
import type { GuestUsage } from '../../lib/guest-usage.js';
import type { HostId } from '../../lib/host-id.js';
import type { ReleaseMode } from '../../lib/release-mode.js';
import type { OutputApplication } from '../../wire/output-check.js';
import type { BackupsStatus } from '../config/backups.js';
import type { MachineStatus } from './machine-status.js';
import type { ShapeStatus } from '../directory/vm-shape.js';
import type { PathStatus } from '../../paths/pairs.js';
import type { ScrubStatus } from './scrub-status.js';

export type GuestState = 'none' | 'booting' | 'ready' | 'filling' | 'frozen' | 'lost' | 'adopted';

export interface PeerStatus {
  readonly name: string;
  /** The address of the member's current host. */
  readonly address: string;
  /** The preferred one first. */
  readonly paths: readonly PathStatus[];
  readonly connected: boolean;
  /**
   * The time since its last message; members send continuously. null: none has arrived since this replica
   * started.
   */
  readonly silentMs: number | null;
  /** `lost`: this primary cannot replicate to it. */
  readonly state: 'up' | 'down' | 'lost';
  /** The reason for its current or most recent outage. */
  readonly trouble: {
    readonly code: string;
    readonly detail: string;
    /** ISO 8601, for people to read. */
    readonly at: string;
  } | null;
  /**
   * Why its last connection was refused; null: it was accepted. The peer is alive, and joins once the cause
   * is fixed.
   */
  readonly refused: { readonly code: string; readonly detail: string; readonly at: string } | null;
  /** How often its connection has broken since this replica started. */
  readonly breaks: number;
  /** The highest op that the peer has acknowledged as durable; null: not known here. */
  readonly ackedOp: number | null;
  /**
   * The op at which its log was restarted on its last connection, because it ended before this primary's
   * began; null: it continued.
   */
  readonly anewFromOp: number | null;
  /** Whether the peer has a guest that is eligible for a failover. */
  readonly guest: boolean;
  /** It votes and stores, and runs no guest. */
  readonly witness: boolean;
  /** It is joining, and does not vote yet. */
  readonly learner?: true;
}

/** An unreachable member that may have the VM's last consistent guest. */
export interface AwaitedMember {
  readonly name: string;
  readonly connected: boolean;
  /** Why it is disconnected, and since when; null: it has not connected since this replica started. */
  readonly trouble: PeerStatus['trouble'];
  /** When it last reported a running guest (ISO 8601); null: not since this replica started. */
  readonly wholeAt: string | null;
  /** The content of its disk images; null: not reported, or the VM has none. */
  readonly disks: DiskContent | null;
  /** Its daemon is unreachable, but its host shows that its guest still exists. */
  readonly showsGuest?: true;
}

/** A primary that knows of no guest. */
export interface BootWaitStatus {
  /** `behind`: a guest exists, but lacks state that clients have seen. */
  readonly guest: 'none' | 'behind';
  readonly since: string;
  /**
   * No guest boots until these members reconnect or are abandoned (`falcon boot`), since a boot would discard
   * the last consistent guest.
   */
  readonly members: readonly AwaitedMember[];
  /** When the guests will boot, if `members` stay silent; null: it waits for them without a limit. */
  readonly bootAt: string | null;
  /** The number of consecutive boots in quick succession. */
  readonly boots: number;
}

export interface TakeoverStatus {
  readonly view: number;
  /** ISO 8601, for people to read. */
  readonly at: string;
  readonly detectMs: number;
  readonly electMs: number;
  readonly catchUpMs: number;
  readonly gateMs: number;
}

/** A finished resync, as recorded by its source. */
export interface SyncRecord {
  readonly target: string;
  /** When it began. */
  readonly at: string;
  readonly reason: 'fill' | 'diverged' | 'asked' | 'turn' | 'checked' | 'mended';
  readonly ok: boolean;
  /** Why it was aborted; empty if it was not. */
  readonly why: string;
  /** The op of the vm-sync entry at which both guests were equal; 0: the session did not get that far. */
  readonly op: number;
  /** Only pages changed since an earlier session were compared. */
  readonly based: boolean;
  readonly rounds: number;
  /** Pages of 4096 bytes, over all rounds: pages = equal + sent + found. */
  readonly pages: number;
  readonly equal: number;
  readonly sent: number;
  /** Sent pages of which only the differing blocks were sent. */
  readonly partial: number;
  /** Pages that differed, but whose contents the target had elsewhere in its memory. */
  readonly found: number;
  /** Bytes of page contents sent. */
  readonly bytes: number;
  /** Bytes of page sets and digests, in both directions. */
  readonly overheadBytes: number;
  /** Of the last round, which is sent from the checkpoint. */
  readonly finalPages: number;
  readonly finalSent: number;
  readonly stateBytes: number;
  readonly digestMs: number;
  readonly waitMs: number;
  readonly refineMs: number;
  readonly moveMs: number;
  readonly durationMs: number;
  /** How long the source's guest was paused. */
  readonly pauseMs: number;
  /** The pause is one step. */
  readonly pauseParts: { readonly saveMs: number };
}

/** A comparison of two guests at one viewstamp, as recorded by its source. It changes neither guest. */
export interface VerifyResult {
  readonly source: string;
  readonly target: string;
  readonly reason: 'verify';
  readonly ok: boolean;
  /** Why it was aborted; empty if it was not. */
  readonly why: string;
  /**
   * The viewstamp of the vm-sync entry at which both guests were paused; op 0: the session did not get that
   * far.
   */
  readonly view: number;
  readonly op: number;
  readonly durationMs: number;
  /** How long the source's guest was paused. */
  readonly pauseMs: number;
  /** null: it was aborted. */
  readonly findings: {
    /** Pages of 4096 bytes that are non-empty on either side, and the numbers of the first that differ. */
    readonly pages: number;
    readonly equal: number;
    readonly differing: number;
    readonly firstPages: readonly number[];
    /**
     * The devices and additional memory regions of either side. `trouble`: why the saved state could not be
     * split into them.
     */
    readonly devices: {
      readonly parts: number;
      readonly differing: readonly { readonly name: string; readonly bytes: number; readonly of: number }[];
      readonly trouble: string | null;
    };
    /** The service of `vm: none`; null: there is none. */
    readonly service: 'equal' | 'different' | null;
    /** Open connections, and how many exist on one side only or differ in position. */
    readonly flows: number;
    readonly flowsDiffering: number;
    /** Frames that the guests had not taken yet. */
    readonly framesWaiting: { readonly source: number; readonly target: number };
    /** How long delivery was paused at the target. */
    readonly targetPauseMs: number;
  } | null;
}

/** How much of the disks has been compared. Data that is already equal is not sent. */
export interface DiskProgressStatus {
  readonly bytes: number;
  readonly ofBytes: number;
  readonly leftMs: number;
}

export interface SyncStatus {
  /** On the primary: members whose resync waits for those of other VMs. Absent: none. */
  readonly queued?: readonly string[];
  /** The session that runs; null: none. */
  readonly active: {
    readonly role: 'source' | 'target';
    readonly peer: string;
    readonly phase: string;
    readonly rounds: number;
    readonly pages: number;
    readonly sent: number;
    /** Of the round that runs; null: it is not at the disks. */
    readonly disks: DiskProgressStatus | null;
    /** The same for its disks and memory together; null or absent: not known. */
    readonly progress?: DiskProgressStatus | null;
  } | null;
  /** Sessions of this replica as the source, newest last. */
  readonly last: readonly SyncRecord[];
  /** The guest is being compared with a peer's; null: it is not. */
  readonly verifying: {
    readonly role: 'source' | 'target';
    readonly peer: string;
    readonly phase: string;
  } | null;
  readonly verified: readonly VerifyResult[];
}

/** The RDMA port of a replica, and what its queue pairs did. */
export interface RdmaStatus {
  readonly device: string;
  readonly port: number;
  /** Why the port cannot be used now; absent while it can. */
  readonly down?: string;
  /** null: none is used, the LID is the address. */
  readonly gid: string | null;
  readonly gidIndex: number | null;
  readonly linkLayer: string;
  readonly mtuBytes: number;
  /** What the device granted. */
  readonly inlineBytes: number;
  /** Work requests, the fabric's own included, and how many of them asked for a completion. */
  readonly posted: number;
  readonly signaled: number;
  readonly signaledFraction: number;
  /** Writes that were inlined in the work request, and those that were first copied to registered memory. */
  readonly inlined: number;
  readonly inlineFraction: number;
  readonly staged: number;
  readonly stagedFraction: number;
  /** One-word RDMA reads, posted only to learn that earlier work requests have completed. */
  readonly probes: number;
  /** The device's retransmission counters, by its own names and for all users of the port; null: it has none. */
  readonly retries: Readonly<Record<string, number>> | null;
}

/** What crossed the fabric since the start. */
export interface LinkStatus {
  readonly writes: number;
  readonly writtenBytes: number;
  readonly reads: number;
  readonly wakesSent: number;
  readonly wakesReceived: number;
  /** Operations refused or failed. */
  readonly errors: number;
  /** null: the fabric is not verbs. */
  readonly rdma: RdmaStatus | null;
}

/** The output of one application (a port of the guest), and this replica's verdicts on it. */
export type OutputStatus = OutputApplication;

/** A position at which a guest's output differs from the primary's. */
export interface DivergenceStatus {
  readonly view: number;
  readonly op: number;
  readonly index: number;
  readonly member: string;
  readonly client: string;
  /** Distinguishes connections with the same ports. */
  readonly clientIss: number;
  readonly port: number;
  /** This much of the connection's output was compared, and this much had been equal before. */
  readonly position: number;
  readonly agreed: number;
  /** Why the replica had lost the connection before; empty: it had not. */
  readonly cause: string;
  readonly firstDifferent: number | null;
  /** Hexadecimal, from position `from` on; null: this replica does not know. */
  readonly expected: string | null;
  readonly found: string;
  readonly from: number;
}

/** The answer to `divergence` on the admin socket. */
export interface DivergenceReport {
  readonly node: string;
  readonly role: ReplicaStatus['role'];
  readonly checks: number;
  readonly applications: readonly OutputStatus[];
  /** On a primary: verdicts that the others have reported. */
  readonly members: readonly {
    readonly node: string;
    readonly agreed: number;
    readonly late: number;
    readonly diverged: number;
    readonly skipped: number;
  }[];
  readonly healsWanted: number;
  /** The first that were seen, and the newest. */
  readonly divergences: readonly DivergenceStatus[];
}

/** The state of output release. With `immediate`, the other fields are null or keep their initial values. */
export interface ReleaseStatus {
  readonly mode: ReleaseMode;
  /**
   * Members whose guests have all state that clients have seen; null: unknown, or no output was released
   * since the VM booted.
   */
  readonly inSync: readonly string[] | null;
  /** How long the oldest held output has waited; null: none is held. */
  readonly waitsMs: number | null;
  /** Percentiles of the hold time of all output that this replica has released, rounded up to a power of two. */
  readonly waitP50Ms: number;
  readonly waitP99Ms: number;
  /** Resyncs of the last ten seconds: their rate, and the mean pause and size. null: fewer than two. */
  readonly copies: { readonly perSecond: number; readonly pauseMs: number; readonly bytes: number } | null;
}

/** Of the emulated machine. */
export interface HardwareStatus {
  readonly accelerator: 'kvm' | 'tcg';
  readonly cpus: number;
  readonly memoryMiB: number;
  /** Sizes in MiB. */
  readonly disks: readonly number[];
}

/** A replica's disk images. */
export interface DiskStatus {
  readonly content: DiskContent;
  /** When they were last known to be in sync; null: never. */
  readonly levelAt: string | null;
  /** When they were last copied from, or verified against, another member's in full; null: never. */
  readonly equalAt: string | null;
  /** Absent: the VM has one server. */
  readonly scrub?: ScrubStatus;
}

export interface ScheduleStatus extends Schedule {
  readonly state: ScheduleState;
  /** This host would run it as the primary: it has checked the target, or allows it. */
  readonly accepted: boolean;
  /** Times are ISO 8601. When the backup began that runs on this host; null: none does. */
  readonly runningSince: string | null;
  readonly dueAt: string;
  /** When the last backup began that succeeded. */
  readonly succeededAt: string | null;
  /** The cluster was promoted while the repository was unreachable, and has not reached it since. */
  readonly isClaimed?: true;
  /** As the repository has last reported them to the primary. Absent: none. */
  readonly stoppedStandbys?: readonly { readonly cluster: string; readonly problem: string }[];
  /** Of the last backup that succeeded. */
  readonly findings?: ArchiveFindings;
  readonly last: { readonly startedAt: string; readonly ok: boolean; readonly detail: string } | null;
}

export interface ReplicaStatus {
  readonly node: string;
  readonly index: number;
  readonly pid: number;
  /** Release 0.4.0 omits it. */
  readonly hostId?: HostId;
  readonly uptimeMs: number;
  /** A bridge port that STP keeps from passing the VM's frames, and its state. Absent: there is none. */
  readonly blockedPort?: string;
  readonly version: string;
  /** Debian's source version of the QEMU that runs the guest; null on a witness, or if unknown. */
  readonly qemuVersion: string | null;
  /** The protocol and file format versions that this daemon supports. */
  readonly formats: Formats;
  /** The protocol version that this cluster writes: the newest that all members support. */
  readonly spoken: number;
  readonly cluster: string;
  readonly role: 'primary' | 'backup' | 'candidate' | 'witness';
  readonly view: number;
  /** Name of the primary of `view`; null: not known. */
  readonly primary: string | null;
  /** The first op that the log on disk still holds. */
  readonly firstOp: number;
  readonly lastOp: number;
  readonly durableOp: number;
  readonly commitOp: number;
  readonly deliveredOp: number;
  /** Committed ops that this replica's guest has not been given yet. */
  readonly lagOps: number;
  readonly lease: { readonly held: boolean; readonly remainingMs: number | null };
  /** `armed`: the election allows it to open, but it waits for the guest or the lease. */
  readonly gate: 'open' | 'closed' | 'armed';
  /** As the primary, it accepts client input. */
  readonly admitted: boolean;
  /** It has booted the VM, and the initial sync is under way, for `timeouts.initialSyncMs` at most. */
  readonly starting: boolean;
  readonly guest: {
    readonly state: GuestState;
    /** Counts the boots of this replica's guest. */
    readonly epoch: number;
    readonly pid: number | null;
    /**
     * The op of the vm-sync entry of the last checkpoint that it loaded; 0: it was booted here, or there is
     * no guest.
     */
    readonly syncOp: number;
    /** How often this daemon has paused the guest for a repair; absent: never. */
    readonly repairs?: number;
    /** It is paused, and receives checkpoints. Absent: it is not. */
    readonly passive?: true;
    /** It has served, and this replica knows of no guest that has since. Absent: it has not. */
    readonly newest?: true;
    /** It runs, and has not finished its boot as `vm.ready` defines that. Absent: it has. */
    readonly starting?: true;
    /** Why the guest that outlived the previous daemon cannot be adopted yet. Absent: there is no obstacle. */
    readonly waitsFor?: string;
    /** It is paused permanently, and kept for diagnosis; null: it is not. */
    readonly frozen: { readonly reason: string; readonly at: string } | null;
  };
  /** null: a witness, or a cluster without a VM. */
  readonly hardware: HardwareStatus | null;
  /** Absent: the VM does not run on this replica, or has not been sampled yet. */
  readonly usage?: GuestUsage;
  /** Absent: no backups are scheduled. */
  readonly schedule?: ScheduleStatus;
  /** Absent: no virtual hardware. */
  readonly shape?: ShapeStatus | undefined;
  /** Absent: a witness, or no virtual hardware. */
  readonly machine?: MachineStatus | undefined;
  /** The vCPU of this replica's guest. Absent: it does not depend on the host, or is not known. */
  readonly cpu?: Vcpu;
  /** null: the VM has none, or runs no guest here. */
  readonly disks: DiskStatus | null;
  /** null: a guest is known, or this replica does not lead. */
  readonly bootWait: BootWaitStatus | null;
  /** null: this replica is not the primary. */
  readonly protection: Verdict<string> | null;
  /** As this replica has it from the log. `lastHalt` is null if this process has seen no halt. */
  readonly power: {
    readonly desired: DesiredState;
    readonly lastHalt: HaltCause | null;
    /** The guest has halted, and this primary is still sending its last disk writes to the backups. */
    readonly syncing?: true;
  };
  /** What slows this replica without making it unready. */
  readonly slowdowns: readonly Slowdown[];
  /** Failure detection as it has adapted. */
  readonly detection: {
    readonly leaseMs: number;
    readonly configuredLeaseMs: number;
    /** Unplanned elections that this replica has seen in the last 15 minutes. */
    readonly recentElections: number;
  };
  readonly durability: 'disk' | 'memory';
  readonly fabric: string;
  readonly link: LinkStatus;
  /**
   * Refused connections, by reason: wrong secret, wrong version, another mismatch, or closed before the
   * hello.
   */
  readonly refused: {
    readonly secret: number;
    readonly version: number;
    readonly other: number;
    readonly unfinished: number;
  };
  readonly lan: 'flood' | 'learn';
  /**
   * Members whose taps receive frames for the VM while this one's has not for a while. Suspect a link or a
   * firewall.
   */
  readonly heardInsteadBy: readonly string[];
  /** The log lost entries that may have been acknowledged: the replica does not vote until it has caught up. */
  readonly recovering: boolean;
  /** It is joining, and does not vote yet. */
  readonly learner?: true;
  readonly peers: readonly PeerStatus[];
  readonly sync: SyncStatus;
  readonly release: ReleaseStatus;
  /** Of a primary with a VM and backups for it. */
  readonly backups?: BackupsStatus;
  readonly outputs: readonly OutputStatus[];
  /** Members that diverge repeatedly. Their next resync is delayed, because each one pauses the VM briefly. */
  readonly healsWaiting: readonly { readonly node: string; readonly inMs: number; readonly why: string }[];
  readonly counters: Readonly<Record<string, number>>;
  readonly lastTakeover?: TakeoverStatus;
}

/** Whether this replica serves clients, as far as it knows. */
export function isServing({
  role,
  gate,
  protection,
}: Pick<ReplicaStatus, 'role' | 'gate' | 'protection'>): boolean {
  return protection?.serving ?? (role === 'primary' && gate === 'open');
}

/** Whether a peer is reachable. Silence counts, because a dead peer's connection may take longer to close. */
export function isHeard({ connected, silentMs }: Partial<PeerStatus>, own: Bounds = bounds): boolean {
  return connected === true && (silentMs ?? 0) < own.replicaSilentMs;
}

/** A row of `falcon status`: a replica's answer, or why there is none. */
export type StatusRow =
  | ReplicaStatus
  | {
      readonly node: string;
      readonly error: { readonly code: string; readonly message: string };
      /**
       * Why its daemon exited, from the log on this machine; null: it runs, was stopped or killed, or is
       * remote.
       */
      readonly ended: string | null;
    };

export interface Slowdown {
  readonly code: 'STORAGE_SLOW' | 'LINK_SLOW' | 'CPU_SHORTAGE';
  /** Like `an fsync takes 100 ms`. */
  readonly detail: string;
}
