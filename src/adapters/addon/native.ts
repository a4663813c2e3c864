/** The only declaration of what native/addon exports. Times are in nanoseconds. */
import { createRequire } from 'node:module';
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { FalconError, messageOf, remoteError } from '../../lib/errors.js';
import type { Latencies } from '../../lib/latencies.js';
import { repositoryRoot } from '../../lib/root.js';
import { quoted } from '../../lib/shell.js';
import type { OutputApplication } from '../../wire/output-check.js';

export interface NativeEvent {
  readonly type: string;
  readonly peer: number;
  readonly view: number;
  readonly op: number;
  readonly atNs: number;
  readonly bytes?: Uint8Array;
  readonly entryKind?: number;
  readonly lastView?: number;
  readonly commitOp?: number;
  readonly table?: { view: number; firstOp: number }[];
  readonly numbers?: number[];
  readonly beside?: number;
  readonly stretch?: number;
  readonly pending?: number;
}

export interface NativeLoad {
  /** The value passed to `startLoad`. */
  readonly number: number;
  readonly done: boolean;
  readonly leadershipLost: boolean;
  readonly entries: number;
  readonly elapsedNs: number;
  readonly p50Ns: number;
  readonly p90Ns: number;
  readonly p99Ns: number;
  readonly p999Ns: number;
  readonly maxNs: number;
}

/** Output of the application on `port`: `bytes` after each `start` are not compared. */
export interface NativeMask {
  readonly port: number;
  readonly start: Uint8Array;
  readonly bytes: number;
}

/** Options for a replica whose output is not compared. */
export const uncomparedOutput = {
  synchronised: false,
  outputQueueBytes: 4096,
  outputCompareEvery: 16,
  outputCheckNs: 1e9,
  outputWaitNs: 2e9,
  outputMasks: [],
} as const satisfies Partial<NativePlaneOptions>;

/** Totals and gauges. A component's counters are nested under its name. */
export type NativeCounters = Record<string, number | Record<string, number>>;

export interface NativePlaneOptions {
  readonly self: number;
  /** From the hard state: nothing below it is accepted. */
  readonly promisedView: number;
  readonly members: number;
  /**
   * The number of further member ids with reserved rings. Its sum with `members` must be equal on all
   * members.
   */
  readonly spareMembers?: number;
  readonly force: boolean;
  readonly logBytes: number;
  readonly logEntries: number;
  readonly ringBytes: number;
  readonly inflightEntries: number;
  readonly heartbeatNs: number;
  readonly leaseNs: number;
  readonly deciderStallNs: number;
  readonly keepUnproposed: boolean;
  /** As LanProbeOptions of native/plane/plane_types.h. */
  readonly lanProbe?: {
    readonly clusterId: number;
    readonly intervalNs: number;
    readonly hostAddresses: readonly Uint8Array[];
  };
  /** Output is held until another guest has the state that produced it. */
  readonly synchronised: boolean;
  /** Codes of src/lib/release-mode.ts: the default mode, and pairs of a port and its own mode. */
  readonly release?: number;
  readonly releaseOfPorts?: readonly number[];
  /** How often the log on disk is checked for segments to release. Default: one second. */
  readonly releaseNs?: number;
  /** The checkpoint stream, as in PlaneOptions. Without a ring this replica takes no part. */
  readonly streamRingBytes?: number;
  readonly streamLateNs?: number;
  readonly resyncAfterNs?: number;
  readonly repairAfterNs?: number;
  readonly streamStuckNs?: number;
  readonly streamAnchorNs?: number;
  /** Random and below 2^48, so that a client cannot choose the hash bucket of its flow. */
  readonly hashSeed: number;
  /** The limit of open connections. A quarter as many may be opening. Default: 4096. */
  readonly flowsMax?: number;
  /** No connection gets a flow, unless its port has `immediate` output. */
  readonly passesAll?: boolean;
  /** A primary's input may reach its guest without a log entry. */
  readonly bypassesLog?: boolean;
  /** The port of the service that is watched for silence. Default: none. */
  readonly watchedPort?: number;
  readonly outputQueueBytes: number;
  readonly outputCompareEvery: number;
  readonly outputCheckNs: number;
  readonly outputWaitNs: number;
  readonly outputMasks: readonly NativeMask[];
  readonly vmMac: Uint8Array;
  /** IPv4 address, 4 bytes, or empty. */
  readonly vmAddress: Uint8Array;
  /** The same for the VM's other NICs. */
  readonly moreCards?: readonly { readonly mac: Uint8Array; readonly address: Uint8Array }[];
  /** The source addresses that the guest may use, as text. Absent or empty: any. */
  readonly vmAddresses?: readonly string[];
}

/** As VerbsOptions of native/fabric/verbs.h. An empty device, gidIndex -1 and pkey 0: the fabric chooses. */
export interface NativeVerbsOptions {
  readonly device: string;
  readonly port: number;
  readonly gidIndex: number;
  readonly address: string;
  readonly waitsForDevice: boolean;
  readonly trafficClass: number;
  readonly serviceLevel: number;
  readonly pkey: number;
  readonly timeout: number;
  readonly retry: number;
  readonly rnrRetry: number;
  readonly minRnrTimer: number;
  readonly sendQueue: number;
  readonly inlineBytes: number;
}

/** The RDMA port that is used. An empty GID: the LID is the address. */
export interface NativeLink {
  readonly device: string;
  readonly gid: string;
  readonly linkLayer: string;
  readonly port: number;
  readonly gidIndex: number;
  readonly mtuBytes: number;
  readonly inlineBytes: number;
  /** Why it cannot be used now; empty: it can. */
  readonly down: string;
}

/** Calls block, and throw errors with codes. */
/** `Route` of native/fabric/fabric.h. */
export interface NativeRoute {
  readonly from: string;
  readonly to: string;
  readonly encrypts: boolean;
  readonly bytesPerSecond: number;
}

export interface NativeRdmaProbe {
  link(): NativeLink;
  descriptor(): string;
  connect(peer: number, connection: number, descriptor: string): void;
  /** Writes into the peer's memory, and returns what is read there afterwards. */
  echo(peer: number, bytes: Uint8Array): Uint8Array;
  /** Writes log records of many sizes into the peer's memory, and reads them back. Throws FABRIC_CORRUPT. */
  sendRecords(peer: number): void;
  close(): void;
}

export interface NativeReplicaOptions extends NativePlaneOptions {
  readonly cluster: string;
  readonly walDirectory: string;
  /** Makes batch headers unguessable, so that no frame can look like one. */
  readonly walSalt: number;
  readonly segmentBytes: number;
  readonly retainBytes: number;
  readonly fabric: string;
  /** tcp: the address that peers dial. */
  readonly fabricAddress: string;
  /** tcp: the caller listens there, and passes streams to `takeStream`. Absent: the fabric listens on any port. */
  readonly fabricPort?: number;
  /** tcp: traffic between peers is encrypted. */
  readonly fabricEncrypts: boolean;
  /** null: another fabric. */
  readonly verbs: NativeVerbsOptions | null;
  readonly shmDirectory: string;
  readonly shmName: string;
  readonly vm: boolean;
  readonly builtin: boolean;
  readonly vmSocket: string;
  /** One for each NIC of the VM. Empty: only tests inject frames. */
  readonly taps: readonly string[];
  /**
   * The descriptors of the taps that the previous daemon's QEMU has open. The caller keeps these and
   * `flowRecord`.
   */
  readonly openTaps?: readonly number[];
  /** A file for the connections that need this process (native/vm/flows/state/flow_record.h). It is empty, or the last daemon's. */
  readonly flowRecord?: number;
  /** The minimum MTU of the taps, in bytes; 0: unchanged. */
  readonly mtu: number;
  /** The page budget of one checkpoint. */
  readonly stagedPages?: number;
  readonly overshootPages?: number;
  /** Video memory that a device state may hold beyond the usual limit. */
  readonly videoBytes?: number;
  readonly busy: boolean;
  readonly spinNs: number;
  /** Threads of the data path run with realtime priority, if that is permitted. */
  readonly realtime: boolean;
}

export interface NativeRecovered {
  /** The first op that is kept, and the view and checksum of the one before. */
  readonly firstOp: number;
  readonly baseView: number;
  readonly baseChecksum: number;
  readonly lastOp: number;
  readonly lastView: number;
  readonly table: { view: number; firstOp: number }[];
  /** The last in-sync and vm-boot entries, ascending. */
  readonly setEntries: { op: number; kind: number; payload: Uint8Array }[];
  readonly tornBytes: number;
  readonly damaged: boolean;
  readonly damagedAfterOp: number;
  readonly damageDetail: string;
}

export interface NativeReplica {
  start(onEvents: (events: NativeEvent[]) => void): void;
  command(name: string, fields: object): boolean;
  connect(peer: number, connection: Uint8Array, descriptor: Uint8Array): void;
  tick(): void;
  /** Fills `into`: see plane-progress.ts for the order. */
  progress(into: Float64Array): void;
  counters(): NativeCounters;
  latencies(): Latencies;
  outputs(): OutputApplication[];
  load(): NativeLoad;
  recovered(): NativeRecovered;
  /**
   * A batch of complete entries of the recovered log, from op `from`; empty at its end. Call it before
   * `start`. Throws WAL_READ.
   */
  readLog(from: number): Uint8Array;
  descriptor(): Uint8Array;
  /** With `verbs`: for peers that use `tcp` instead. */
  tcpDescriptor(): Uint8Array;
  /** For the `tcp` connections that are made from now on. */
  setRoute(peer: number, route: NativeRoute): void;
  /** null: not verbs. */
  link(): NativeLink | null;
  /** In the order of `taps`. */
  tapFds(): number[];
  /** Attaches to the taps that were deleted and recreated. Returns how many. */
  restoreTaps(): number;
  /** The addresses that the guest has newly sent from, as IPv6 or mapped IPv4. */
  takeSourceAddresses(): Uint8Array[];
  /** These two duplicate their descriptors. */
  expectVm(links?: readonly number[]): void;
  takeStream(fd: number, head: Uint8Array): void;
  startLoad(load: {
    number: number;
    entryBytes: number;
    depth: number;
    entries: number;
    warmUp: number;
  }): void;
  /**
   * Returns whether this call has written all of the log. `leavesGuest`: the guest is paused, and its connections
   * are saved for the next daemon.
   */
  close(leavesGuest?: boolean): boolean;
}

export interface NativeHostWatcher {
  close(): void;
}

export interface NativeAddon {
  /** Paths; empty: not watched. `source`: `log`, `trace` or `links`. Throws HOST_EVENTS. */
  readonly HostWatcher: new (
    what: { readonly log: string; readonly trace: string; readonly links: boolean },
    tell: (source: string, text: string) => void,
  ) => NativeHostWatcher;
  /** Prints a hardware memory error that hits this process to standard error, before the process dies. */
  handleMemoryErrors(): void;
  readonly Replica: new (options: NativeReplicaOptions) => NativeReplica;
  readonly RdmaProbe: new (options: NativeVerbsOptions, self: number, bytes: number) => NativeRdmaProbe;
  readonly progressFields: readonly string[];
  readonly progressMembers: number;
  readonly monotonicNs: () => number;
  /** For the calling thread; false: not permitted. */
  readonly makeRealtime: () => boolean;
  /** Shares the realtime budget with all processes that pass the same file. Returns 0 or an errno. */
  readonly shareRealtimeBudget: (fd: number) => number;
  /** For a tmpfs file, in all processes that map it. native/os/numa.h has the reason. */
  readonly exemptFromNumaBalancing: (fd: number, bytes: number) => void;
  /** The descriptor of a new memfd. Errors: GUEST_MEMORY. */
  readonly makeAnonymousFile: (name: string) => number;
  /** The descriptor of a new, empty file with room for `bytes`. `path` may be a link to it (native/os/memory_file.h). Errors: GUEST_MEMORY. */
  readonly makeMemoryFile: (path: string, bytes: number) => number;
  /** Non-blocking. It reads the device's incoming frames of that type, and writes frames to it. Errors: TAP_OPEN. */
  readonly openPacketSocket: (device: string, etherType: number) => number;
  /** Unix sockets. Errors of these three: VM_LINK. */
  readonly socketPair: () => [number, number];
  readonly listenAt: (path: string) => number;
  /** Writes one space to the Unix socket, with the descriptor. Errors: VM_LINK. */
  readonly sendDescriptor: (socket: number, fd: number) => void;
  /** Connects, and resolves to those of the first message. */
  readonly receiveDescriptors: (path: string, limitMs: number) => Promise<number[]>;
  /** A non-blocking socket for NETLINK_NETFILTER. Errors: TAP_OPEN. */
  readonly netfilterSocket: () => number;
  /** What memfds may take: the available memory, less a reserve for the host. */
  readonly spareMemoryBytes: () => number;
  /** As native/pages/extent_digests.h has it. The file must stay open until the result has come. */
  readonly digestExtent: (fd: number, extent: number) => Promise<{ pages: Buffer; holes: number }>;
  /** The size of an open file without its holes, or a negative errno. */
  readonly dataBytes: (fd: number) => number;
  /** Locks an open file exclusively until it is closed. Returns 0 or an errno. */
  readonly lockFile: (fd: number) => number;
  /** Redirects writes on the descriptor `to` to the open file `from`. Returns 0 or an errno. */
  readonly redirect: (from: number, to: number) => number;
}

/** Opens log, fabric, tap and guest link. Errors: those of the native code, with their codes. */
export function openReplica(addon: NativeAddon, options: NativeReplicaOptions): NativeReplica {
  // Without this, libibverbs leaks the objects of a device that was removed: see ibv_open_device(3).
  if (options.verbs !== null) process.env['RDMAV_ALLOW_DISASSOC_DESTROY'] = '1';
  return withNativeErrors(() => new addon.Replica(options));
}

/** Turns what native code throws into a FalconError. */
export function withNativeErrors<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw isRecord(error) ? remoteError(error['code'], messageOf(error)) : error;
  }
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}

let loaded: NativeAddon | null = null;

/** Errors: ADDON_MISSING. */
export function loadNative(): NativeAddon {
  loaded ??= loadAddon('falcon.node');
  return loaded;
}

/** In the folder FALCON_NATIVE, or in build/native, which the build links to its result. */
export function nativePath(name: string): string {
  return join(process.env['FALCON_NATIVE'] ?? join(repositoryRoot, 'build/native'), name);
}

/** npm 12 installs a package without running its install script. */
function howToBuild(): string {
  if (existsSync(join(repositoryRoot, 'Makefile'))) return 'run make build';
  const script = join(repositoryRoot, 'cluster/build/npm-install');
  return existsSync(script) ? `run ${quoted(script)}` : 'reinstall the package';
}

/** Errors: ADDON_MISSING. */
export function loadAddon(name: string): NativeAddon {
  const file = nativePath(name);
  if (!existsSync(file)) throw new FalconError('ADDON_MISSING', `no ${file}; ${howToBuild()}`);
  return createRequire(import.meta.url)(file) as NativeAddon;
}
