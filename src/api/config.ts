/**
 * The configuration of a cluster: what `falcon.json` holds, checked to the last field.
 *
 * Everything that has a sensible value has a default, so that a short file works; everything that is there
 * is checked, and an error names the path of the wrong value. Relations between fields (a lease must end
 * before anybody may stand for election) are checked here as well: they are what the promises rest on.
 */
import { bounds } from '../lib/bounds.js';
import { parseDestination } from '../lib/ssh-destination.js';
import {
  boolean,
  integer,
  invalid,
  list,
  nullable,
  object,
  oneOf,
  optional,
  text,
  withDefault,
} from './schema.js';
import type { Check } from './schema.js';
import { checkGuard, defaultGuard, guardFields } from './guard-config.js';
import type { GuardConfig } from './guard-config.js';
import { checkDevices } from './hardware-config.js';
import { checkOutput, defaultOutput, outputFields } from './output-config.js';
import type { OutputConfig } from './output-config.js';
import { checkTimeouts, timeoutsFields } from './timeouts.js';
import type { TimeoutsConfig } from './timeouts.js';
import { cardsOf, checkVm, file, interfaceName, ipv4Address, lowerCaseName, tcpPort } from './vm-config.js';
import type { VmConfig } from './vm-config.js';

/** Which RDMA port a node uses; of no meaning with another fabric. */
export interface RdmaConfig {
  /** As ibv_devices lists it; null: the first with an active port, but see `verbs.followAddress`. */
  readonly device: string | null;
  readonly port: number;
  /** Row of the port's GID table; null: on Ethernet the first RoCE v2 GID with IPv4, else any, but see `verbs.followAddress`. */
  readonly gidIndex: number | null;
}

export interface NodeConfig {
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** Grows when another host takes this member's place: an earlier one is let in no more. */
  readonly incarnation: number;
  /** Network namespace of this host on the operator's machine; null: none. */
  readonly netns: string | null;
  /** False: a witness. It votes and stores, and runs no guest. */
  readonly vm: boolean;
  readonly rdma: RdmaConfig;
  /** Where this host has the VM's disks, in their order: files or block devices. None: in the node's directory. */
  readonly disks: readonly string[];
  /** By which this host is reached from others, as ssh takes it; null: commands find its replica on the machine where they run. */
  readonly ssh: string | null;
  /** Bridges of this host that the VM's network cards are joined to, in their order; none: their taps are there already. */
  readonly bridges: readonly string[];
}

export interface TimingConfig {
  readonly heartbeatMs: number;
  readonly leaseMs: number;
  /** Added to a lease before another replica trusts that it has ended. */
  readonly driftMarginMs: number;
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  readonly retryMs: number;
  /** Heartbeats stop when the deciding thread has not ticked for this long. */
  readonly stallMs: number;
}

export interface LogConfig {
  readonly memoryBytes: number;
  readonly ringBytes: number;
  readonly segmentBytes: number;
  readonly retainBytes: number;
}

/**
 * How queue pairs behave, the same on all nodes. Times are the exponents that InfiniBand defines. Nothing but speed
 * depends on them: a queue pair that is given up too early is made anew, one that is given up late delays
 * nobody but its own peer.
 */
export interface VerbsConfig {
  /** A write that is not acknowledged is repeated after 4.096 us * 2^timeout. */
  readonly timeout: number;
  /** ... so often, then the connection counts as broken. */
  readonly retry: number;
  readonly rnrRetry: number;
  readonly minRnrTimer: number;
  /** Writes posted and not completed, for each peer. */
  readonly sendQueue: number;
  /** Writes up to this size are copied into the work request. */
  readonly inlineBytes: number;
  /** The port and GID that have a node's address come first. Left out: no, so that an upgrade moves no host to another network. */
  readonly followAddress?: boolean | undefined;
  /** On RoCE v2 the DSCP and ECN bits of the IP header; left out: 0. */
  readonly trafficClass?: number | undefined;
  readonly serviceLevel?: number | undefined;
  /** The partition, like "0x8001"; left out: the first of the port's table. */
  readonly pkey?: string | undefined;
}

/** Of the `tcp` fabric. */
export interface TcpConfig {
  /** Whether nobody on the way can read the log and the guest's memory. Nobody can change them in either case. */
  readonly encrypt: boolean;
}

export interface ClusterConfig {
  readonly version: 1;
  /** `<name>-<8 hex digits>`: no two clusters share it. */
  readonly cluster: string;
  readonly fabric: (typeof fabrics)[number];
  readonly verbs: VerbsConfig;
  readonly tcp: TcpConfig;
  readonly durability: 'disk' | 'memory';
  readonly lan: 'flood' | 'learn';
  /** Whether every replica boots its guest, or the primary alone and the others become copies of it. */
  readonly firstBoot: 'clone' | 'each';
  readonly poll: { readonly mode: 'adaptive' | 'busy'; readonly spinUs: number; readonly realtime: boolean };
  readonly timing: TimingConfig;
  readonly timeouts?: TimeoutsConfig | undefined;
  readonly log: LogConfig;
  readonly output: OutputConfig;
  readonly guard: GuardConfig;
  readonly nodes: readonly NodeConfig[];
  readonly vm: VmConfig;
  /** It has no VM, and manages hosts with the VMs of others. */
  readonly fleet: boolean;
}

export const fabrics = ['shm', 'tcp', 'verbs'] as const;

export const clusterSizes = [1, 3, 5, 7] as const;

export const defaultTiming: TimingConfig = {
  heartbeatMs: 5,
  leaseMs: 40,
  driftMarginMs: 2,
  electionTimeoutMinMs: 60,
  electionTimeoutMaxMs: 120,
  retryMs: 10,
  stallMs: 1000,
};

export const defaultLog: LogConfig = {
  memoryBytes: 64 * 1024 * 1024,
  ringBytes: 8 * 1024 * 1024,
  segmentBytes: 64 * 1024 * 1024,
  retainBytes: 1024 * 1024 * 1024,
};

/** The defaults of VerbsOptions, native/fabric/verbs.h; a test compares. */
export const defaultVerbs: VerbsConfig = {
  timeout: 14,
  retry: 3,
  rnrRetry: 6,
  minRnrTimer: 12,
  sendQueue: 512,
  inlineBytes: 256,
};

export const defaultTcp: TcpConfig = { encrypt: true };

export const defaultRdma: RdmaConfig = { device: null, port: 1, gidIndex: null };

const KiB = 1024;
const GiB = 1024 * 1024 * 1024;
const second = 1000;

export const checkClusterName = text(
  /^[a-z0-9]([a-z0-9-]*[a-z0-9])?-[0-9a-f]{8}$/,
  'a name, a hyphen and 8 hex digits, like demo-0a1b2c3d',
  bounds.clusterNameMaxChars,
);

export function sshDestination(value: unknown, path: string): string {
  const what = 'a host for ssh, like root@h1';
  const given = text(/./, what, 255)(value, path);
  return parseDestination(given) === null ? invalid(path, `must be ${what}`, value) : given;
}

const rdmaFields = object({
  device: withDefault(
    nullable(text(/^[A-Za-z0-9][A-Za-z0-9_.-]*$/, 'the name of an RDMA device', bounds.rdmaDeviceMaxChars)),
    defaultRdma.device,
  ),
  port: withDefault(integer({ min: 1, max: 254 }), defaultRdma.port),
  gidIndex: withDefault(nullable(integer({ min: 0, max: 255 })), defaultRdma.gidIndex),
});

const verbsFields: Check<VerbsConfig> = object({
  // Below 8 (1 ms) a scheduling hiccup of the peer looks like its death; above 20 (4.3 s) a lost peer holds its
  // queue for half a minute.
  timeout: withDefault(integer({ min: 8, max: 20 }), defaultVerbs.timeout),
  retry: withDefault(integer({ min: 0, max: 7 }), defaultVerbs.retry),
  // 7 would be for ever: a stopped process would hold its peers' queues.
  rnrRetry: withDefault(integer({ min: 0, max: 6 }), defaultVerbs.rnrRetry),
  // 0 would be the longest, 655 ms.
  minRnrTimer: withDefault(integer({ min: 1, max: 31 }), defaultVerbs.minRnrTimer),
  // Completions come once a quarter, and what waits for them (kWordsSlab in peer_link.h) has room for 256.
  sendQueue: withDefault(integer({ min: 64, max: 512 }), defaultVerbs.sendQueue),
  inlineBytes: withDefault(integer({ min: 0, max: 1024, unit: 'bytes' }), defaultVerbs.inlineBytes),
  followAddress: optional(boolean()),
  trafficClass: optional(integer({ min: 0, max: 255 })),
  serviceLevel: optional(integer({ min: 0, max: 15 })),
  pkey: optional(
    text(/^0x(?![08]000)[0-9a-fA-F]{4}$/, 'a P_Key like "0x8001", of a partition other than 0', 6),
  ),
});

const checkNode = object({
  name: lowerCaseName,
  address: ipv4Address,
  port: withDefault(tcpPort, 7400),
  incarnation: withDefault(integer({ min: 1, max: 2 ** 31 - 1 }), 1),
  netns: withDefault(
    nullable(text(/^[A-Za-z0-9][A-Za-z0-9_.-]*$/, 'the name of a network namespace', 64)),
    null,
  ),
  vm: withDefault(boolean(), true),
  rdma: withDefault(rdmaFields, defaultRdma),
  disks: withDefault(list(file, { min: 0, max: bounds.guestDisksMax }), []),
  ssh: withDefault(nullable(sshDestination), null),
  bridges: withDefault(list(interfaceName, { min: 0, max: bounds.guestCardsMax }), []),
});

const timingFields = object({
  heartbeatMs: withDefault(integer({ min: 1, max: second, unit: 'ms' }), defaultTiming.heartbeatMs),
  leaseMs: withDefault(integer({ min: 5, max: 30 * second, unit: 'ms' }), defaultTiming.leaseMs),
  driftMarginMs: withDefault(integer({ min: 1, max: 10 * second, unit: 'ms' }), defaultTiming.driftMarginMs),
  electionTimeoutMinMs: withDefault(
    integer({ min: 10, max: 60 * second, unit: 'ms' }),
    defaultTiming.electionTimeoutMinMs,
  ),
  electionTimeoutMaxMs: withDefault(
    integer({ min: 11, max: 120 * second, unit: 'ms' }),
    defaultTiming.electionTimeoutMaxMs,
  ),
  retryMs: withDefault(integer({ min: 1, max: 10 * second, unit: 'ms' }), defaultTiming.retryMs),
  stallMs: withDefault(integer({ min: 10, max: 60 * second, unit: 'ms' }), defaultTiming.stallMs),
});

const logFields = object({
  memoryBytes: withDefault(
    integer({ min: 1024 * KiB, max: 64 * GiB, unit: 'bytes' }),
    defaultLog.memoryBytes,
  ),
  ringBytes: withDefault(integer({ min: 512 * KiB, max: GiB, unit: 'bytes' }), defaultLog.ringBytes),
  // A segment holds the largest batch of the log writer, 1 MiB, and its own header.
  segmentBytes: withDefault(
    integer({ min: 2048 * KiB, max: 4 * GiB, unit: 'bytes' }),
    defaultLog.segmentBytes,
  ),
  retainBytes: withDefault(
    integer({ min: 1024 * KiB, max: 4096 * GiB, unit: 'bytes' }),
    defaultLog.retainBytes,
  ),
});

const checkShape = object({
  version: oneOf([1]),
  cluster: checkClusterName,
  fabric: withDefault(oneOf(fabrics), 'shm'),
  verbs: withDefault(verbsFields, defaultVerbs),
  tcp: withDefault(object({ encrypt: withDefault(boolean(), defaultTcp.encrypt) }), defaultTcp),
  durability: withDefault(oneOf(['disk', 'memory']), 'disk'),
  lan: withDefault(oneOf(['flood', 'learn']), 'flood'),
  firstBoot: withDefault(oneOf(['clone', 'each']), 'clone'),
  poll: withDefault(
    object({
      mode: withDefault(oneOf(['adaptive', 'busy']), 'adaptive'),
      spinUs: withDefault(integer({ min: 0, max: 10_000, unit: 'us' }), 10),
      realtime: withDefault(boolean(), true),
    }),
    { mode: 'adaptive', spinUs: 10, realtime: true },
  ),
  timing: withDefault(timingFields, defaultTiming),
  timeouts: optional(timeoutsFields),
  log: withDefault(logFields, defaultLog),
  output: withDefault<OutputConfig>(outputFields, defaultOutput),
  guard: withDefault(guardFields, defaultGuard),
  nodes: list(checkNode, { min: 1, max: bounds.nodesMax }),
  vm: withDefault(checkVm, checkVm({ kind: 'none' }, 'vm')),
  fleet: withDefault(boolean(), false),
});

/**
 * Checks a parsed `falcon.json` and fills in what it leaves out. Errors: CONFIG_INVALID with the path of
 * the wrong value.
 */
export function parseConfig(value: unknown): ClusterConfig {
  const config: ClusterConfig = checkShape(value, '');
  checkTiming(config.timing);
  checkTimeouts(config, config.timing);
  checkLog(config.log);
  checkOutput(config.output);
  checkGuard(config.guard);
  checkConnections(config);
  checkNodes(config.nodes);
  checkHold(config);
  if (config.vm.kind === 'qemu' && config.vm.backups === 'passive' && config.output.release === 'immediate')
    invalid('vm.backups', 'needs output.release compared or synchronised', 'passive');
  checkTaps(config);
  if (config.fleet && (config.vm.kind !== 'none' || config.vm.tap !== null))
    invalid('vm', 'must be { "kind": "none", "tap": null } for the manager of a fleet');
  checkDisks(config);
  if (config.vm.kind === 'qemu') checkDevices(config.vm);
  checkHosts(config);
  return config;
}

function checkTiming(t: TimingConfig): void {
  // A lease that one lost heartbeat ends would close the gate all the time.
  if (t.leaseMs < 3 * t.heartbeatMs)
    invalid('timing.leaseMs', 'must be at least 3 times timing.heartbeatMs', t.leaseMs);
  // Nobody may stand for election while the old primary may still hold its lease.
  if (t.leaseMs + t.driftMarginMs >= t.electionTimeoutMinMs) {
    invalid(
      'timing.electionTimeoutMinMs',
      'must be more than timing.leaseMs + timing.driftMarginMs',
      t.electionTimeoutMinMs,
    );
  }
  // Equal timeouts would let the votes split again and again.
  if (t.electionTimeoutMaxMs < t.electionTimeoutMinMs + 2 * t.heartbeatMs) {
    invalid(
      'timing.electionTimeoutMaxMs',
      'must exceed timing.electionTimeoutMinMs by at least 2 times timing.heartbeatMs',
      t.electionTimeoutMaxMs,
    );
  }
  if (t.retryMs > t.electionTimeoutMinMs)
    invalid('timing.retryMs', 'must not exceed timing.electionTimeoutMinMs', t.retryMs);
  if (t.stallMs < t.leaseMs) invalid('timing.stallMs', 'must be at least timing.leaseMs', t.stallMs);
}

function checkLog(log: LogConfig): void {
  for (const key of ['memoryBytes', 'ringBytes', 'segmentBytes', 'retainBytes'] as const) {
    if (log[key] % 4096 !== 0) invalid(`log.${key}`, 'must be a multiple of 4096', log[key]);
  }
  if (!Number.isInteger(Math.log2(log.ringBytes)))
    invalid('log.ringBytes', 'must be a power of two', log.ringBytes);
  if (log.ringBytes > log.memoryBytes)
    invalid('log.ringBytes', 'must not exceed log.memoryBytes', log.ringBytes);
  if (log.retainBytes < log.segmentBytes) {
    invalid('log.retainBytes', 'must be at least log.segmentBytes', log.retainBytes);
  }
}

/** What is kept to compare outputs travels with each copy of a guest, which has a bound. */
function checkConnections({ vm, output }: ClusterConfig): void {
  if (vm.kind === 'none' || vm.connectionsMax <= 4096) return;
  if (vm.connectionsMax * output.queueBytes > 16 * 1024 * KiB)
    invalid('vm.connectionsMax', 'times output.queueBytes must not exceed 16 MiB', vm.connectionsMax);
}

function checkNodes(nodes: readonly NodeConfig[]): void {
  if (!clusterSizes.some((size) => size === nodes.length)) {
    invalid('nodes', `must be ${clusterSizes.join(', ')} nodes`, nodes.length);
  }
  unique(nodes, 'nodes', 'name', (node) => node.name);
  unique(nodes, 'nodes', 'address', (node) => `${node.address}:${node.port}`);
  unique(nodes, 'nodes', 'netns', (node) => node.netns);
  if (!nodes.some((node) => node.vm)) invalid('nodes', 'must have at least one node with "vm": true');
}

/** Output can only be held where it waits for a backup, and where there can be one. */
function checkHold({ output, nodes }: ClusterConfig): void {
  if (output.whenUnprotected !== 'hold') return;
  if (output.release === 'immediate')
    invalid('output.whenUnprotected', 'needs output.release compared or synchronised', 'hold');
  if (nodes.filter((node) => node.vm).length < 2)
    invalid('output.whenUnprotected', 'needs at least two nodes with "vm": true', 'hold');
}

/** Guests that boot from disks of their own would not be the same. */
function checkDisks({ vm, nodes, firstBoot }: ClusterConfig): void {
  const disks = vm.kind === 'qemu' ? vm.disks : [];
  if (disks.length > 0 && firstBoot !== 'clone')
    invalid('firstBoot', 'must be "clone" for a VM with disks', firstBoot);
  if (vm.kind === 'qemu' && vm.firmware !== 'kernel' && disks.length === 0)
    invalid('vm.disks', 'must have the disk that the VM boots from');
  unique(disks, 'vm.disks', 'name', ({ name }) => name);
  for (const [i, node] of nodes.entries()) {
    if (node.disks.length > 0 && node.disks.length !== disks.length)
      invalid(`nodes[${i}].disks`, `must name all ${disks.length} disks of the VM, or none`, node.disks);
  }
}

/** What hosts with addresses of their own cannot share. */
function checkHosts({ fabric, nodes, vm }: ClusterConfig): void {
  const cards = cardsOf(vm).length;
  for (const [i, { ssh, netns, bridges }] of nodes.entries()) {
    if (ssh !== null && fabric === 'shm')
      invalid('fabric', `must be "tcp" or "verbs": nodes[${i}] is a machine of its own`, fabric);
    if (ssh !== null && netns !== null)
      invalid(`nodes[${i}].ssh`, 'is not for a network namespace of this machine', ssh);
    if (bridges.length > 0 && bridges.length !== cards)
      invalid(`nodes[${i}].bridges`, `must name one for each of ${cards} network cards, or none`, bridges);
  }
}

/** Two replicas on one host, without namespaces of their own, would open the same tap. */
function checkTaps(config: ClusterConfig): void {
  if (config.vm.tap === null) return;
  const cards = cardsOf(config.vm);
  for (const [i, card] of cards.entries()) {
    for (const field of ['mac', 'tap', 'address'] as const) {
      if (card[field] !== null && cards.slice(0, i).some((other) => other[field] === card[field]))
        invalid(`vm.moreCards[${i - 1}].${field}`, 'is that of another card', card[field]);
    }
  }
  const hosts = new Map<string, number>();
  for (const [i, node] of config.nodes.entries()) {
    if (config.vm.address === node.address)
      invalid('vm.address', `is the address of nodes[${i}]`, node.address);
    if (!node.vm) continue;
    const host = node.netns ?? node.address;
    const other = hosts.get(host);
    if (other !== undefined)
      invalid(
        `nodes[${i}].netns`,
        `must differ from nodes[${other}]: they would share the tap ${config.vm.tap}`,
      );
    hosts.set(host, i);
  }
}

function unique<T>(all: readonly T[], path: string, field: string, key: (one: T) => string | null): void {
  const seen = new Map<string, number>();
  for (const [i, one] of all.entries()) {
    const value = key(one);
    if (value === null) continue;
    const other = seen.get(value);
    if (other !== undefined) invalid(`${path}[${i}].${field}`, `is the same as in ${path}[${other}]`, value);
    seen.set(value, i);
  }
}
