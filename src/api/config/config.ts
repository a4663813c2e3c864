/**
 * The cluster configuration, `falcon.json`, and its validation.
 *
 * Every field with a sensible default has one, so that a short file works. Every given field is validated,
 * and an error names its path. So are the relations between fields on which safety rests: for example, a
 * lease must expire before any member may start an election.
 */
import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { addressesOf, pathsBetween } from '../../paths/pairs.js';
import {
  logSchema,
  type NodeConfig,
  nodeSchema,
  pollSchema,
  rdmaSchema,
  tcpSchema,
  timingSchema,
  verbsSchema,
} from './cluster-config.js';
import { checkDomain } from './domain-config.js';
import { bridgePort, clusterName, list, text } from '../fields.js';
import { checkGuard, guardSchema } from './guard-config.js';
import { checkDevices } from './hardware-config.js';
import { checkMembership, membershipSchema } from './membership-config.js';
import { checkMetrics, metricsSchema } from './metrics-config.js';
import { checkOutput, outputSchema } from './output-config.js';
import { checkPlacement, placementSchema } from './placement-config.js';
import { invalid, parse, type Parsed } from '../schema.js';
import { checkTimeouts, timeoutsSchema } from './timeouts.js';
import { cardsOf, vmSchema } from './vm-config.js';

export const fabrics = ['shm', 'tcp', 'verbs'] as const;

export const clusterSizes = [1, 3, 5, 7] as const;

export const vmName = text(/^\w[\w.-]*$/, 'a name of letters, digits, dots and hyphens', 64);

/** Unknown keys are refused at every level: a misspelt option must not be ignored silently. */
export const configSchema = z.strictObject({
  version: z.literal(1).describe('The version of this format.'),
  cluster: clusterName.describe("The cluster's unique name: a name, a hyphen and 8 hex digits."),
  vmName: vmName
    .optional()
    .describe('The name by which commands on its hosts find the VM, if `cluster` begins with `falcon`.'),
  fabric: z
    .enum(fabrics)
    .default('shm')
    .describe(
      'The transport between replicas. `shm`: shared memory on one machine. `tcp`: between hosts. `verbs`: between hosts with RDMA.',
    ),
  verbs: verbsSchema
    .prefault({})
    .describe('Queue pairs of the `verbs` fabric. Timeouts and retries affect speed only, never safety.'),
  tcp: tcpSchema.prefault({}).describe('The `tcp` fabric.'),
  durability: z
    .enum(['disk', 'memory'])
    .default('disk')
    .describe(
      '`disk`: input is committed once f+1 hosts have fsynced it. `memory`: once it is in their memory; it is in their files within 400 ms.',
    ),
  lan: z
    .enum(['flood', 'learn'])
    .default('flood')
    .describe(
      "`flood`: every replica's tap receives the frames for the VM. `learn`: the switch follows the primary.",
    ),
  uplinks: list(bridgePort.nullable(), { min: 1, max: bounds.guestCardsMax })
    .optional()
    .describe(
      "For replicas in network namespaces: this machine's bridge to which each NIC's LAN is joined, or `null`. Absent: the LANs are private.",
    ),
  firstBoot: z
    .enum(['clone', 'each'])
    .default('clone')
    .describe(
      '`clone`: the primary boots the guest, and the others are synced from it. `each`: every replica boots its own; not for a VM with disks.',
    ),
  poll: pollSchema.prefault({}).describe('How the data path waits for work.'),
  timing: timingSchema.prefault({}).describe('Leases and elections.'),
  timeouts: timeoutsSchema
    .optional()
    .describe('Limits for starts, requests and checkpoints ([timeouts](../configuration.md#timeouts)).'),
  log: logSchema.prefault({}).describe('The replicated log. All sizes are multiples of 4096.'),
  output: outputSchema.prefault({}).describe("When the guest's output is released, and how it is compared."),
  guard: guardSchema
    .prefault({})
    .describe(
      'Health checks of the host, the guest and the service ([faults](../concepts/fault-detection.md)).',
    ),
  metrics: metricsSchema
    .optional()
    .describe('[Prometheus metrics](../operating/monitoring.md#metrics). Absent: off.'),
  placement: placementSchema
    .optional()
    .describe(
      '[Leader placement](../operating/leader-placement.md). Absent: off, unless a node has a `priority`.',
    ),
  nodes: list(nodeSchema, { min: 1, max: bounds.nodesMax }).describe('The members.'),
  membership: membershipSchema
    .optional()
    .describe('Written by Falcon once the [members have changed](../operating/members.md). Do not edit it.'),
  vm: vmSchema.prefault({ kind: 'none' }).describe('What is replicated. Absent: `{ "kind": "none" }`.'),
  fleet: z
    .boolean()
    .default(false)
    .describe('The cluster has no VM and manages a [fleet](../operating/fleet.md).'),
});

export type ClusterConfig = Parsed<typeof configSchema>;
export type RdmaConfig = Parsed<typeof rdmaSchema>;
export type TimingConfig = Parsed<typeof timingSchema>;
export type LogConfig = Parsed<typeof logSchema>;
export type VerbsConfig = Parsed<typeof verbsSchema>;

export type { NodeConfig };

export const defaultTiming: TimingConfig = parse(timingSchema, {});
export const defaultLog: LogConfig = parse(logSchema, {});
export const defaultVerbs: VerbsConfig = parse(verbsSchema, {});
export const defaultRdma: RdmaConfig = parse(rdmaSchema, {});

const KiB = 1024;

/**
 * Validates a parsed `falcon.json` and adds the defaults. Errors: CONFIG_INVALID with the path of the wrong
 * value.
 */
export function parseConfig(value: unknown): ClusterConfig {
  const config: ClusterConfig = parse(configSchema, value);
  checkTiming(config.timing);
  checkTimeouts(config, config.timing);
  checkLog(config.log);
  checkOutput(config.output);
  checkGuard(config.guard);
  checkConnections(config);
  checkNodes(config);
  checkMetrics(config);
  checkPlacement(config);
  checkHold(config);
  if (config.vm.kind === 'qemu' && config.vm.backups === 'passive' && config.output.release === 'immediate')
    invalid('vm.backups', 'needs output.release compared or synchronised', 'passive');
  checkTaps(config);
  if (config.fleet && (config.vm.kind !== 'none' || config.vm.tap !== null))
    invalid('vm', 'must be { "kind": "none", "tap": null } for the manager of a fleet');
  checkDisks(config);
  if (config.vm.kind === 'qemu') checkDevices(config.vm);
  if (config.vm.kind === 'qemu') checkDomain(config.vm);
  checkHosts(config);
  return config;
}

function checkTiming(t: TimingConfig): void {
  // If one lost heartbeat ended the lease, the gate would close all the time.
  if (t.leaseMs < 3 * t.heartbeatMs)
    invalid('timing.leaseMs', 'must be at least 3 times timing.heartbeatMs', t.leaseMs);
  // No member may start an election while the old primary may still hold its lease.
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

/** The state for output comparison is part of each checkpoint, whose size is bounded. */
function checkConnections({ vm, output }: ClusterConfig): void {
  if (vm.kind === 'none' || vm.connectionsMax <= 4096) return;
  if (vm.connectionsMax * output.queueBytes > 16 * 1024 * KiB)
    invalid('vm.connectionsMax', 'times output.queueBytes must not exceed 16 MiB', vm.connectionsMax);
}

function checkNodes({ nodes, membership }: ClusterConfig): void {
  if (membership !== undefined) checkMembership(membership, nodes);
  else if (!clusterSizes.some((size) => size === nodes.length)) {
    invalid('nodes', `must be ${clusterSizes.join(', ')} nodes`, nodes.length);
  }
  unique(nodes, 'nodes', 'name', (node) => node.name);
  unique(nodes, 'nodes', 'address', (node) => `${node.address}:${node.port}`);
  checkPaths(nodes);
  unique(nodes, 'nodes', 'netns', (node) => node.netns);
  if (!nodes.some((node) => node.vm)) invalid('nodes', 'must have at least one node with "vm": true');
}

function checkPaths(nodes: readonly NodeConfig[]): void {
  for (const [i, node] of nodes.entries()) {
    for (const [k, address] of (node.fallbacks ?? []).entries()) {
      const users = nodes.filter(({ port }) => port === node.port).flatMap(addressesOf);
      if (users.filter((one) => one === address).length > 1)
        invalid(`nodes[${i}].fallbacks[${k}]`, 'is used twice with this port', address);
    }
    const apart = nodes.slice(0, i).findIndex((other) => pathsBetween(node, other).length === 0);
    if (apart >= 0)
      invalid(`nodes[${i}].address`, `has no IP version in common with nodes[${apart}]`, node.address);
  }
}

/** Output can only be held where it waits for a backup, and where there can be one. */
function checkHold({ output, nodes, membership }: ClusterConfig): void {
  if (output.whenUnprotected !== 'hold') return;
  if (output.release === 'immediate')
    invalid('output.whenUnprotected', 'needs output.release compared or synchronised', 'hold');
  // After a recovery, output is held until a member has been added.
  if (nodes.filter((node) => node.vm).length < 2 && (membership?.recoveries ?? 0) === 0)
    invalid('output.whenUnprotected', 'needs at least two nodes with "vm": true', 'hold');
}

/** Guests that boot independently from their own disks would diverge. */
function checkDisks({ vm, nodes, firstBoot }: ClusterConfig): void {
  const disks = vm.kind === 'qemu' ? vm.disks : [];
  if (disks.length > 0 && firstBoot !== 'clone')
    invalid('firstBoot', 'must be "clone" for a VM with disks', firstBoot);
  if (vm.kind === 'qemu' && vm.firmware !== 'kernel' && disks.length === 0)
    invalid('vm.disks', 'must have the disk that the VM boots from');
  unique(disks, 'vm.disks', 'name', ({ name }) => name);
  const reused = disks.findIndex(({ name }) => vm.kind === 'qemu' && vm.removedDisks?.includes(name));
  if (reused >= 0) invalid(`vm.disks[${reused}].name`, 'is that of a removed disk', disks[reused]!.name);
  for (const [i, node] of nodes.entries()) {
    if (node.disks.length > 0 && node.disks.length !== disks.length)
      invalid(`nodes[${i}].disks`, `must name all ${disks.length} disks of the VM, or none`, node.disks);
  }
}

/** What hosts with addresses of their own cannot share. */
function checkHosts({ fabric, nodes, vm, uplinks }: ClusterConfig): void {
  const cards = cardsOf(vm).length;
  if (uplinks !== undefined && nodes.some(({ netns }) => netns === null))
    invalid('uplinks', 'is for replicas in network namespaces; others have nodes[].bridges');
  if (uplinks !== undefined && uplinks.length > cards)
    invalid('uplinks', `must not name more than the VM's ${cards} NICs`, uplinks);
  for (const [i, { ssh, netns, bridges }] of nodes.entries()) {
    if (ssh !== null && fabric === 'shm')
      invalid('fabric', `must be "tcp" or "verbs": nodes[${i}] is a machine of its own`, fabric);
    if (ssh !== null && netns !== null)
      invalid(`nodes[${i}].ssh`, 'is not for a network namespace of this machine', ssh);
    if (bridges.length > 0 && bridges.length !== cards)
      invalid(`nodes[${i}].bridges`, `must name one for each of ${cards} NICs, or none`, bridges);
  }
}

/** Two replicas on one host, without namespaces of their own, would open the same tap. */
function checkTaps(config: ClusterConfig): void {
  if (config.vm.tap === null) return;
  const cards = cardsOf(config.vm);
  for (const [i, card] of cards.entries()) {
    for (const field of ['mac', 'tap', 'address'] as const) {
      if (card[field] !== null && cards.slice(0, i).some((other) => other[field] === card[field]))
        invalid(`vm.moreCards[${i - 1}].${field}`, 'is that of another NIC', card[field]);
    }
  }
  const hosts = new Map<string, number>();
  for (const [i, node] of config.nodes.entries()) {
    if (addressesOf(node).includes(config.vm.address))
      invalid('vm.address', `is the address of nodes[${i}]`, config.vm.address);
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
