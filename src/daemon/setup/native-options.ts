/** The configuration, as the data plane of one replica takes it. */
import { randomInt } from 'node:crypto';
import { networkInterfaces } from 'node:os';

import type { NativePlaneOptions, NativeReplicaOptions } from '../../adapters/addon/native.js';
import { verbsOptions } from '../../adapters/addon/verbs-options.js';
import { hasStream, resolveBackups, stagingMiBOf } from '../../api/config/backups.js';
import { type Cluster, nodePaths, shmDirectory } from '../../api/directory/cluster.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import { nodesById, whyFixedSize } from '../../api/config/membership.js';
import { cardsOf, type QemuVmConfig } from '../../api/config/vm-config.js';
import { forces, ledBy, type SafetyState } from '../../consensus/safety.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { qxlBytesOf } from '../../lib/domain.js';
import { releaseModes } from '../../lib/release-mode.js';

export const nsPerMs = 1e6;

/** A thread that never sleeps must not keep everything else from running. */
export function realtime(config: ClusterConfig): boolean {
  return config.poll.realtime && config.poll.mode !== 'busy';
}

export interface PlaneStart {
  readonly self: number;
  readonly promisedView: number;
  readonly safety: SafetyState;
}

/** What does not depend on the host. The simulator builds its data planes with this too. */
export function planeOptions(
  config: ClusterConfig,
  { self, promisedView, safety }: PlaneStart,
): NativePlaneOptions {
  const { log, vm } = config;
  const { heartbeatMs, leaseMs } = ledBy(safety);
  const members = nodesById(config).length;
  const { translatesConnections, bypassesLog } = resolveBackups(config);
  return {
    self,
    promisedView,
    members,
    spareMembers:
      whyFixedSize(config) === null || config.membership !== undefined ? bounds.nodesMax - members : 0,
    force: forces(safety),
    logBytes: 2 ** Math.floor(Math.log2(log.memoryBytes)),
    logEntries: bounds.logEntriesMax,
    ringBytes: log.ringBytes,
    inflightEntries: bounds.inflightEntriesMax,
    streamLateNs: bounds.streamLateMs * nsPerMs,
    resyncAfterNs: (bounds.comparedLateMs - bounds.streamLateMs) * nsPerMs,
    repairAfterNs: bounds.repairLateMs * nsPerMs,
    heartbeatNs: heartbeatMs * nsPerMs,
    leaseNs: leaseMs * nsPerMs,
    deciderStallNs: config.timing.stallMs * nsPerMs,
    keepUnproposed: config.lan === 'flood',
    lanProbe: {
      clusterId: parseInt(config.cluster.slice(-8), 16),
      intervalNs: bounds.lanProbeMs * nsPerMs,
      hostAddresses: [],
    },
    hashSeed: randomInt(1, 2 ** 48 - 1),
    ...(vm.kind === 'qemu'
      ? {
          watchedPort: vm.port,
          flowsMax: vm.connectionsMax,
          passesAll: !translatesConnections,
          bypassesLog,
          vmAddresses: addressesOf(vm),
        }
      : {}),
    synchronised: config.output.release !== 'immediate',
    ...streamOptions(config),
    release: releaseModes.indexOf(config.output.release),
    releaseOfPorts: config.output.ports.flatMap(({ port, release }) => [port, releaseModes.indexOf(release)]),
    outputQueueBytes: config.output.queueBytes,
    outputCompareEvery: config.output.compareEvery,
    outputCheckNs: config.output.checkMs * nsPerMs,
    outputWaitNs: config.output.waitMs * nsPerMs,
    outputMasks: config.output.masks.flatMap(({ port, mask }) =>
      mask.map(({ start, bytes }) => ({ port, start: Buffer.from(start), bytes })),
    ),
    vmMac: macBytes(vm.mac),
    vmAddress: addressBytes(vm.address),
    moreCards: cardsOf(vm)
      .slice(1)
      .map(({ mac, address }) => ({ mac: macBytes(mac), address: addressBytes(address ?? '') })),
  };
}

export function nativeOptions(cluster: Cluster, node: NodeConfig, start: PlaneStart): NativeReplicaOptions {
  const { config, directory } = cluster;
  const { log, vm, poll } = config;
  const paths = nodePaths(directory, node.name);
  const plane = planeOptions(config, start);
  return {
    ...plane,
    lanProbe: { ...plane.lanProbe!, hostAddresses: hostAddresses() },
    cluster: config.cluster,
    walDirectory: paths.wal,
    walSalt: randomInt(1, 2 ** 32),
    segmentBytes: log.segmentBytes,
    retainBytes: log.retainBytes,
    fabric: config.fabric,
    fabricAddress: node.address,
    fabricPort: node.port,
    fabricEncrypts: config.tcp.encrypt,
    // At a node's first start, a missing device is more likely a wrong name than a late driver. A witness needs none.
    verbs:
      config.fabric === 'verbs'
        ? verbsOptions(config.verbs, node, { waitsForDevice: start.promisedView > 0 || !node.vm })
        : null,
    shmDirectory: shmDirectory(config.cluster),
    shmName: node.name,
    vm: node.vm,
    builtin: vm.kind === 'none',
    vmSocket: paths.vmSocket,
    taps: node.vm ? cardsOf(vm).map(({ tap }) => tap) : [],
    mtu: vm.kind === 'qemu' ? vm.mtu : 0,
    videoBytes: vm.kind === 'qemu' && vm.domain !== undefined ? qxlBytesOf(vm.domain) : 0,
    busy: poll.mode === 'busy',
    spinNs: poll.spinUs * 1000,
    realtime: realtime(config),
  };
}

/** Every resync stages a checkpoint. Repairs use the rings of the stream, so active backups have them too. */
function streamOptions(config: ClusterConfig): Partial<NativeReplicaOptions> {
  if (config.vm.kind !== 'qemu') return {};
  return {
    ...(hasStream(config) && {
      streamRingBytes: bounds.streamRingBytes,
      streamStuckNs: bounds.transferFailingMs * nsPerMs,
    }),
    stagedPages: (stagingMiBOf(config.vm) * mebibyte) / bounds.guestPageBytes,
    overshootPages: (bounds.stagingOvershootMiB * mebibyte) / bounds.guestPageBytes,
  };
}

function hostAddresses(): Uint8Array[] {
  return Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ family }) => family === 'IPv4')
    .map(({ address }) => addressBytes(address));
}

function macBytes(mac: string): Uint8Array {
  return Uint8Array.from(mac.split(':').map((part) => parseInt(part, 16)));
}

/** Of an IPv4 address; none for an empty one. */
function addressBytes(address: string): Uint8Array {
  return Uint8Array.from(address === '' ? [] : address.split('.').map(Number));
}

/** Empty: any address. That also applies if a NIC's address is unknown to Falcon. */
function addressesOf(vm: QemuVmConfig): readonly string[] {
  if (vm.moreAddresses === null) return [];
  return [...cardsOf(vm).flatMap(({ address }) => address ?? []), ...vm.moreAddresses];
}
