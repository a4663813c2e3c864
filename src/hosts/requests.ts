/** The requests of `falcon-host serve` that are about the machine, or about a cluster that comes or goes. */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, renameSync, rmSync, statfsSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import { basename, join } from 'node:path';

import { hasKvm, whyItDoesNotBoot } from '../adapters/qemu/accelerator.js';
import { holderOf } from '../adapters/host/address-probe.js';
import { bridgesHere, onNetwork } from '../adapters/host/bridge.js';
import { linkAt } from '../adapters/host/link-speed.js';
import { sourceAddressFor } from '../adapters/host/route.js';
import { probeCpu, probeOffer } from '../adapters/qemu/cpu-probe.js';
import { sizeOf } from '../adapters/disks/disk-files.js';
import { kernelFiles } from '../adapters/qemu/guest-files.js';
import { freeBytes, usedBytes } from '../adapters/host-facts.js';
import { oneEmulated } from '../adapters/qemu/qemu-arguments.js';
import { hasSwtpm } from '../adapters/qemu/swtpm.js';
import { type ClusterPlace, diskPlaces, nodeNamed, writeConfig } from '../api/directory/cluster.js';
import { type NodeConfig, parseConfig } from '../api/config/config.js';
import { isRemovedBy } from '../api/config/membership.js';
import { bootId } from '../lib/boot-id.js';
import { hasGuest } from '../api/host/lifecycle.js';
import { whyNoPort } from '../lib/bridge-port.js';
import { dependsOnHost } from '../lib/cpu.js';
import { mebibyte } from '../lib/disks.js';
import { asFalconError, FalconError, messageOf } from '../lib/errors.js';
import { thisHostId } from '../lib/host-id.js';
import { formats, version } from '../lib/formats.js';
import { makePrivate } from '../lib/private.js';
import { renameAside } from '../lib/rename-aside.js';
import type { HostHandlers, HostParams, HostSurvey } from './host-requests.js';
import { clusterHere } from './hosted.js';
import type { LaunchMethod } from './launch-requests.js';
import { leftoversOf } from './leftovers.js';
import { activityOf } from './neighbour.js';
import { Permit } from './permit.js';
import { hostedReplicas, type ReplicaMethod } from './replica-requests.js';
import { reserveHere } from './reservations.js';
import type { SessionMethod } from './serve.js';
import { ordered } from './stop-condition.js';
import { ArrivingDisks, putStorageAside } from './storage.js';
import { defaultSshPort } from './this-machine.js';
import { obey } from './token.js';
import { hostedClusters } from './unit.js';

/** `move-member` is an operation, and those of the self-test belong to a session. */
export const machineHandlers: Omit<
  HostHandlers,
  ReplicaMethod | SessionMethod | LaunchMethod | 'move-member' | `selftest-${string}`
> = {
  survey,
  reserve: reserveHere,
  cpu: ({ machineType, ...spec }) =>
    probeCpu({
      ...spec,
      domain: spec.domain && { ...spec.domain, ...(machineType !== undefined && { machineType }) },
    }),
  'cpu-offer': ({ qemu }) => probeOffer(qemu),
  /** Of an address on the network of a bridge. */
  holder: ({ bridge, address }) => {
    if (whyNoPort(bridgesHere(), bridge) !== null)
      throw new FalconError('REQUEST_INVALID', `no bridge ${bridge}`);
    return onNetwork(bridge, (device) => holderOf(device, address));
  },
  link: ({ address, bridges }) => linkAt(address, bridges),
  route: ({ to }) => sourceAddressFor(to),
  /** For the manager of a fleet. */
  health: () => ({ boot: bootId() }),
  activity: ({ address, port = defaultSshPort }) => activityOf(address, port),
  /** What was received becomes a cluster of this machine. */
  accept: ({ cluster }) => {
    const [from, to] = [arriving(cluster), join(hostedClusters, cluster)];
    // Asked again, since the first answer was lost.
    if (!existsSync(from) && existsSync(to)) return {};
    if (existsSync(to)) throw new FalconError('CLUSTER_EXISTS', to);
    ArrivingDisks.of(from)?.accept();
    renameSync(from, to);
    execFileSync('sync', [hostedClusters]);
    return {};
  },
  clusters: () => readdirSync(hostedClusters),
  /**
   * A VM with one replica: from now on the manager of its fleet starts it, or (`always`) this machine does
   * again. Returns which it was.
   */
  permit: ({ cluster, always }) => {
    const { node, ...place } = clusterHere(cluster);
    const permit = new Permit(place, node);
    const was = permit.isNeeded;
    if (always) permit.always();
    else permit.untilBoot();
    return { needed: was };
  },
  'start-alone': startAlone,
  leave: async ({ cluster, config }) => {
    if (!existsSync(join(hostedClusters, cluster))) return null;
    const { node, directory, config: own } = clusterHere(cluster);
    if (!isRemovedBy(parseConfig(config), own, node.name))
      throw new FalconError('CHANGE_REFUSED', `${node.name} is on this host, and is still a member`);
    await hostedReplicas.hostOf({ cluster, node: node.name }).stop(ordered);
    putStorageAside({ directory, config: own }, node);
    return renameAside(directory, join(hostedClusters, `.${cluster}.removed`));
  },
  leftovers: ({ cluster }) => leftoversOf(cluster),
  /** Another host has replaced this member, so its directory is moved aside. */
  retire: async ({ cluster, config, token }) => {
    obey(cluster, token);
    const place = join(hostedClusters, cluster);
    if (!existsSync(place)) return {};
    const { node } = clusterHere(cluster);
    if (nodeNamed(parseConfig(config), node.name).incarnation <= node.incarnation)
      throw new FalconError('MEMBER_REFUSED', `${node.name} is on this host, and is still a member`);
    await hostedReplicas.hostOf({ cluster, node: node.name }).stop(ordered);
    const aside = join(hostedClusters, `.${cluster}.replaced`);
    rmSync(aside, { recursive: true, force: true });
    renameSync(place, aside);
    return {};
  },
  /** What was received is of no use. */
  refuse: ({ cluster }) => {
    ArrivingDisks.of(arriving(cluster))?.discard();
    rmSync(arriving(cluster), { recursive: true, force: true });
    return {};
  },
};

/** Where a cluster's directory is received, so that it is not used before it is complete. */
export function arriving(cluster: string): string {
  return join(hostedClusters, `.${cluster}.arriving`);
}

/**
 * `boot`: the run of this machine that is meant. An order that comes late must not start what runs elsewhere by now. Errors: NOT_STARTED if it does not run here for
 * sure; any other: it may.
 */
async function startAlone(params: HostParams<'start-alone'>): Promise<boolean> {
  const { cluster, boot, token } = params;
  if (boot !== bootId())
    throw new FalconError('NOT_STARTED', 'this machine has booted since the order was given');
  const { node, ...place } = clusterHere(cluster);
  obey(place.config.cluster, token);
  const host = hostedReplicas.hostOf(params);
  const permit = new Permit(place, node);
  permit.untilBoot();
  // A start whose answer was lost is asked for again, and what could go wrong with that must not end the VM.
  if ((await host.fate()).running) return false;
  try {
    await requireModel(place);
    fitDisks(place, node);
    return await host.start();
  } catch (error) {
    // Its guest may be the VM, which therefore still counts as being here.
    if (hasGuest(place, node.name)) throw error;
    // Nothing may try again by itself: the VM goes elsewhere.
    permit.withhold();
    await host.stop(ordered);
    throw new FalconError('NOT_STARTED', messageOf(error), { cause: error });
  }
}

/** Errors: CPU_UNSUPPORTED. */
async function requireModel({ config: { vm } }: ClusterPlace): Promise<void> {
  if (vm.kind !== 'qemu' || !dependsOnHost(vm)) return;
  const report = await probeCpu(vm);
  if ('problem' in report) throw new FalconError('CPU_UNSUPPORTED', `it ${report.problem}`);
}

/** The disks may have grown since the VM was here, or since the manager learned of it. */
function fitDisks(place: ClusterPlace, node: NodeConfig): void {
  const { vm } = place.config;
  if (vm.kind !== 'qemu') return;
  const places = diskPlaces(place, node);
  const disks = vm.disks.map((disk, i) => {
    const { path = '' } = places[i] ?? {};
    const bytes = existsSync(path) ? sizeOf(path) : 0;
    return bytes > disk.sizeMiB * mebibyte ? { ...disk, sizeMiB: Math.floor(bytes / mebibyte) } : disk;
  });
  writeConfig(place.directory, { ...place.config, vm: { ...vm, disks } });
}

async function survey(): Promise<HostSurvey> {
  makePrivate(hostedClusters);
  const kvm = hasKvm();
  const guest = { firmware: 'kernel', qemu: null, kernel: null, initrd: null, disks: [] } as const;
  const trial = { ...oneEmulated, accelerator: 'kvm', memoryMiB: 256 } as const;
  const kvmTrouble = kvm ? await whyItDoesNotBoot({ ...kernelFiles(guest), ...trial }) : null;
  // SSH_CONNECTION: the client's address and port, then the server's.
  const address = process.env['SSH_CONNECTION']?.split(' ')[2] ?? null;
  const shm = statfsSync('/dev/shm');
  const networks = bridgesHere();
  const hosted = replicasHere();
  return {
    version,
    formats,
    kvm,
    kvmTrouble,
    bridges: networks.map(({ name }) => name),
    networks,
    swtpm: hasSwtpm(),
    memoryMiB: Math.floor(totalmem() / mebibyte),
    sharedMemoryMiB: Math.floor((shm.bsize * shm.blocks) / mebibyte),
    cpus: availableParallelism(),
    diskMiB: Math.floor((freeBytes(hostedClusters) + usedBytes(hostedClusters)) / mebibyte),
    hostId: thisHostId(),
    address,
    ports: hosted.map(({ node }) => node.port),
    clusters: readdirSync(hostedClusters),
    vmNames: hosted.map(({ config }) => config.vmName ?? config.cluster.replace(/-[0-9a-f]{8}$/, '')),
  };
}

function replicasHere(): ReturnType<typeof clusterHere>[] {
  return readdirSync(hostedClusters).flatMap((name) => {
    try {
      const place = clusterHere(name);
      // What was renamed is put away, and what is arriving does not run.
      return place.config.cluster === name ? [place] : [];
    } catch (error) {
      if (asFalconError(error).code === 'INTERNAL') throw error;
      return [];
    }
  });
}

/**
 * Makes a folder to unpack a cluster's files into, and removes what earlier attempts have left. It becomes `arriving` only
 * when it is complete and checked, since `accept` may come at any time. Errors: CLUSTER_EXISTS.
 */
export function makeUnpacking(cluster: string): string {
  makePrivate(hostedClusters);
  const place = join(hostedClusters, cluster);
  if (existsSync(place)) throw new FalconError('CLUSTER_EXISTS', place);
  const earlier = readdirSync(hostedClusters).filter((name) => name.startsWith(basename(arriving(cluster))));
  for (const name of earlier) rmSync(join(hostedClusters, name), { recursive: true, force: true });
  return mkdtempSync(`${arriving(cluster)}-`);
}
