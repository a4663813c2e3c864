/** The machine of one replica, wherever the process that asks is. */
import type { HostFacts } from '../adapters/host-facts.js';
import type { AdminInput, AdminMethod, AdminResult } from '../api/admin/admin-requests.js';
import type { CallOptions } from '../api/admin/client.js';
import type { ClusterConfig } from '../api/config/config.js';
import type { ConsoleConnection, ConsoleRequest } from '../api/admin/console.js';
import type { EventRecord } from '../api/admin/events.js';
import type { DiskPlacement } from '../api/directory/disk-placement.js';
import type { SecretState, SecretStep } from '../api/directory/secret.js';
import type { storedRecord } from '../api/directory/stored-record.js';
import type { Shape, ShapeOrder } from '../api/directory/vm-shape.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import type { DiskContent } from '../lib/disks.js';
import type { Finding } from '../lib/finding.js';
import type { Formats } from '../lib/formats.js';
import type { StandbyRecord } from '../state/member-schemas.js';
import type { PortProbeStep } from './port-probe.js';
import type { RdmaEndpoint, RdmaProbeStep } from './rdma-probe.js';
import type { StopCondition } from './stop-condition.js';
import type { Needs } from './trial/needs.js';

export interface DaemonFate {
  readonly running: boolean;
  /** Why the last one has exited, from its log; null if the log has no reason. */
  readonly ended: string | null;
  /** A QEMU has outlived it. Absent: none has. */
  readonly orphan?: true;
  /** The host's monotonic time. A step that rests on a later reading of the verdict carries it, which bounds that reading's age. */
  readonly at: number;
}

export interface NotedDisks {
  /** The daemon. */
  readonly running: boolean;
  readonly content: DiskContent;
  /** As in its note (src/ports/disk-notes.ts). */
  readonly servedView: number;
  readonly count: number;
  readonly server: number;
}

export interface MovedDisk {
  readonly name: string;
  readonly from: string;
  readonly to: string;
}

export interface MoveTrial {
  /** Empty: the disks are in that place already. */
  readonly disks: readonly MovedDisk[];
  /** Of a trial start with the new place. */
  readonly findings: readonly Finding[];
}

/** What a member has stored of its repositories. */
export interface StoredTargets {
  readonly standby: StandbyRecord | null;
  readonly schedule?: ReturnType<typeof storedRecord>['schedule'];
}

/** A build of Falcon. */
export interface Build {
  readonly version: string;
  readonly formats: Formats;
  /** As in the replica's status. */
  readonly qemuVersion?: string | null;
  /** The replica's guest runs on a QEMU that is too old for this build. */
  readonly hasOlderGuest?: boolean;
}

/** What `falcon doctor` and rehearsals ask. None of it changes the host. */
export type ExaminedHost = Pick<Host, 'facts' | 'tryStart' | 'cpu' | 'probePort' | 'probeRdma'>;

export interface Host {
  /** Asks the replica's daemon. Errors: HOST_UNREACHABLE, DAEMON_UNREACHABLE, DAEMON_TIMEOUT, and what the daemon answers. */
  ask<Method extends AdminMethod>(
    method: Method,
    params?: AdminInput<Method>,
    options?: CallOptions,
  ): Promise<AdminResult<Method>>;
  /** Connects to the replica's console socket. Errors: as for `ask`. */
  console(request: ConsoleRequest): Promise<ConsoleConnection>;
  fate(): Promise<DaemonFate>;
  /** The replica's newest events, read from disk: its daemon need not run. */
  journal(): Promise<readonly EventRecord[]>;
  /** Starts the daemon and waits until it answers; false: it ran already. Errors: HOST_UNREACHABLE, START_FAILED. */
  start(): Promise<boolean>;
  /** Ends the daemon, which hands over first, and starts another one. Errors: HOST_UNREACHABLE, STOP_REFUSED, START_FAILED. */
  restart(condition: StopCondition): Promise<void>;
  /** Stops the daemon and removes what it leaves outside its directory; false: it did not run. Errors: HOST_UNREACHABLE, STOP_REFUSED, STOP_FAILED. */
  stop(condition: StopCondition): Promise<boolean>;
  /** Removes what a killed `falcon backup` has left at the replica; false: one is running there. */
  clearArchive(): Promise<boolean>;
  disks(): Promise<NotedDisks>;
  /** Its daemon need not run. */
  targets(): Promise<StoredTargets>;
  /**
   * `remove`: stops the replica, removes the host's part of the cluster, and returns the paths that stay. `check` changes
   * nothing. Errors: DESTROY_REFUSED, DESTROY_FAILED; NOT_INITIALISED if it is gone.
   */
  destroy(step: 'check' | 'remove'): Promise<readonly string[]>;
  /**
   * Whether the VM may change, and has a running daemon approve the disk paths of `shape`. Returns the order that the node
   * has stored. Errors: CHANGE_REFUSED.
   */
  checkShape(shape: Shape | null): Promise<ShapeOrder | null>;
  /** Tries a start with the disks in that place. Errors: CHANGE_REFUSED, USAGE, NOT_PRIVATE. */
  rehearseDiskMove(to: DiskPlacement): Promise<MoveTrial>;
  /**
   * Gives the stopped replica empty disks in that place. `judgedAfter`: `at` of a `fate`, after which the VM was seen to run
   * without it. Errors: as for `rehearseDiskMove`, DISK_FAILED.
   */
  switchDisks(to: DiskPlacement, judgedAfter: number): Promise<void>;
  /** The same host, as it would be with `config`. */
  planning(config: ClusterConfig): ExaminedHost;
  facts(): Promise<HostFacts>;
  /** Tries what a start of the replica needs. */
  tryStart(needs?: Needs): Promise<Finding[]>;
  /** Errors: those of runRdmaProbeStep. */
  probeRdma(step: RdmaProbeStep): Promise<RdmaEndpoint | null>;
  /** Errors: those of runPortProbeStep. */
  probePort(step: PortProbeStep): Promise<string | null>;
  /** Errors: SECRET_WRONG, SECRET_MODE. */
  secrets(): Promise<SecretState>;
  /** The daemon is not notified. Errors: CHANGE_REFUSED. */
  changeSecret(step: SecretStep, secret: Uint8Array): Promise<void>;
  /** As the host has it: members that were replaced, and disks that have grown, are written down there. */
  config(): Promise<ClusterConfig>;
  /** Writes it down there, for the next start. `expected`: what `config()` has returned. Errors: CHANGE_REFUSED if that has changed, CONFIG_INVALID, CONFIG_UNREADABLE. */
  configure(config: ClusterConfig, expected: ClusterConfig): Promise<void>;
  /** What its next daemon will be; the one that runs may be older. */
  installed(): Promise<Build>;
  /** Tries a CPU model there. */
  cpu(spec: CpuSpec): Promise<CpuReport>;
}
