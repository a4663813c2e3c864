/** What the addon simulates: the native parts of all replicas, their disks and networks, guests and clients. Times are ns. */
import type {
  NativeCounters,
  NativeEvent,
  NativePlaneOptions,
  NativeRecovered,
} from '../../src/adapters/addon/native.js';

export interface SimOutput {
  readonly atNs: number;
  readonly frame: Uint8Array;
}

export interface SimEntry {
  readonly view: number;
  readonly op: number;
  readonly kind: number;
  readonly checksum: number;
  readonly payload: Uint8Array;
}

export interface SimClients {
  readonly waiting: readonly string[];
  /** What no client may see. */
  readonly troubles: readonly string[];
  /** Bytes of uploads and downloads that have ended. */
  readonly transferred: number;
  /** Of those, on connections that the guest has opened, and that it has forwarded. */
  readonly echoed: number;
  readonly forwarded: number;
  /** Bytes of the echo server that have reached the taps in this step. */
  readonly echoArrived: number;
  /** That were opened so far. */
  readonly connections: number;
}

export interface SimOperation {
  readonly key: number;
  readonly value: number;
  readonly write: boolean;
  readonly startNs: number;
  readonly endNs: number;
}

/** The last three are checksums. */
export type SimGuestState = Readonly<Record<'frames' | 'digest' | 'memory' | 'disk' | 'devices', number>>;

/** How guests have answered requests for checkpoints, and for how many steps dirty pages have stalled them. */
export type CheckpointCounts = Readonly<Record<'epochs' | 'notRunning' | 'tooLarge' | 'stalls', number>>;

export interface NativeFaults {
  /** The guest does not run, and its tap is not read. */
  readonly hypervisorHangs: boolean;
  readonly lanDropsInput: boolean;
  readonly lanDropsOutput: boolean;
  /** The guest runs, and takes no frame. */
  readonly nicDisabled: boolean;
  /** The guest runs, and no checkpoint of it is taken. */
  readonly checkpointsHang: boolean;
  /** The guest's checkpoints lack a device that every new hypervisor has. */
  readonly deviceRemoved: boolean;
  /** The disks have no room for what the data plane writes, and no probe notices. */
  readonly planeWritesFail: boolean;
  /** The log can start no further segment. */
  readonly logFull: boolean;
  readonly logFails: boolean;
}

export interface NativeSimulation {
  setFaults(node: number, faults: NativeFaults): void;
  start(
    node: number,
    options: NativePlaneOptions & {
      segmentBytes: number;
      retainBytes: number;
      batchBytes: number;
      stagedPages: number;
      overshootPages: number;
      vm: boolean;
      /** It finds the flows that its last process has recorded. */
      keepsFlowRecord: boolean;
    },
  ): NativeRecovered;
  kill(node: number, losePower: boolean, keepWire: boolean, keepGuest: boolean, keepFlows: boolean): void;
  loseDisk(node: number): void;
  snapshotLog(node: number): void;
  restoreLog(node: number): void;
  /** Returns how many events wait. */
  poll(node: number, nowNs: number, stepWal: boolean): number;
  events(node: number): NativeEvent[];
  command(node: number, name: string, fields: object): boolean;
  connect(node: number, peer: number, connection: Uint8Array, descriptor: Uint8Array): void;
  descriptor(node: number): Uint8Array;
  tick(node: number, nowNs: number): void;
  progress(node: number, into: Float64Array): void;
  counters(node: number): NativeCounters;
  mayRelease(node: number, nowNs: number): boolean;
  expectVm(node: number, isAdopted: boolean): void;
  inject(node: number, frame: Uint8Array): boolean;
  outputs(node: number): SimOutput[];
  /**
   * Clients of the guests' registers, each with a TCP connection. `draws`: some answers are random numbers of the guest's.
   * `echoes`: also connections to an outside server, which the guest opens or forwards.
   */
  openClients(count: number, seed: number, nowNs: number, draws: boolean, echoes: boolean): void;
  /** A planted fault: on connections that the guest opens, segments without data leave at once. */
  leakAcks(): void;
  /** What gates have let out reaches them, and what they say, the taps. `ask`: they begin something new now and then. */
  stepClients(nowNs: number, ask: boolean): SimClients;
  /** On registers; each value was written once, 0 never. */
  operations(): SimOperation[];
  /** Over the TCP connection from `port`, which is opened if need be. */
  sendRequest(port: number, text: string, nowNs: number): void;
  dropSocket(port: number): void;
  /** Replies that have arrived. An empty text: the connection was reset. */
  stepSockets(nowNs: number): { port: number; text: string }[] | null;
  /** A row for each node: its time goes in; what `SimNode.seen` needs comes out. */
  observe(rows: Float64Array): void;
  service(node: number): { frames: number; digest: number };
  reattachGuest(node: number, seed: number): void;
  startGuest(node: number, path: string, pages: number, seed: number): void;
  stopGuest(node: number): void;
  runGuest(node: number, run: boolean): void;
  hangGuest(node: number, hung: boolean): void;
  attachDisk(node: number, path: string, bytes: number, intents: string, intentTermNs: number): void;
  /** An fsync of the image that is not the guest's. */
  syncDisk(node: number): void;
  writeUnflushed(node: number, slot: number, value: number): void;
  /** Returns how many writes were lost. */
  loseUnflushed(node: number): number;
  /** Every page that is not zero, each after its 32-bit number. */
  readImage(path: string): Buffer;
  guestState(node: number): SimGuestState;
  /** During the pause of the checkpoint with that stamp; null: there was none. */
  checkpointState(stamp: number): SimGuestState | null;
  /** The stamp of the checkpoint that was taken behind the vm-sync at `op`; null: there is none. */
  sessionStamp(op: number): number | null;
  checkpointCounts(): CheckpointCounts;
  /** As RepairSource::Step and RepairTarget::Step number them. */
  repairSteps(primary: number, backup: number): { source: number; target: number };
  /** The backup's acknowledgement in the primary's memory. `consumed`: bytes of its ring. */
  lastAck(primary: number, backup: number): { consumed: number; epoch: number };
  /** Dirties so many pages of memory at once, even in a guest that is stalled. */
  writeBurst(node: number, pages: number): void;
  logDirty(node: number, on: boolean): void;
  takeDirty(node: number): { pages: number; set: Uint8Array };
  entries(node: number, from: number, until: number): SimEntry[];
  pending(from: number, to: number): number;
  /** One step of every channel. `inFlight[from * members + to]`: so many of its newest operations stay. */
  deliver(chance: number, tearChance: number, inFlight: Uint32Array): void;
  cut(from: number, to: number, cut: boolean): void;
  break(from: number, to: number, known: boolean, keepStale: boolean): void;
}
