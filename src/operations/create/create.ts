/** Creating a cluster: its configuration, its directory, and each machine's part of it. */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';

import { hasKvm, whyItDoesNotBoot } from '../../adapters/qemu/accelerator.js';
import { realFileSystem } from '../../adapters/file-system.js';
import { kernelFiles } from '../../adapters/qemu/guest-files.js';
import { createHardState } from '../../adapters/hard-state.js';
import { bootDirectory, loadCluster, nodePaths, openPlace } from '../../api/directory/cluster.js';
import { type ClusterConfig, parseConfig } from '../../api/config/config.js';
import type { VmConfig } from '../../api/config/vm-config.js';
import { cpuHostAt, thisCpuHost } from '../../hosts/cpu-host.js';
import { deliver, handOver, holderThere } from '../../hosts/delivery.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import { freeMiBOf } from '../../hosts/storage.js';
import { noNeeds } from '../../hosts/trial/needs.js';
import { hostedClusters } from '../../hosts/unit.js';
import type { Differences } from '../../import/differences.js';
import { Progress } from '../../lib/progress.js';
import { hexOf, newSecret } from '../../api/directory/secret.js';
import { asFalconError, errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import type { Finding } from '../../lib/finding.js';
import { writeForced } from '../../lib/forced-file.js';
import { withSparePorts } from '../../lib/hardware.js';
import { requirePrivate } from '../../lib/private.js';
import { reserveOn, reservePort } from './choices.js';
import { chooseCpu, fitDomainCpu } from './cpu-choice.js';
import { takeConfinement } from './losses.js';
import { findMachines, type Machine, type MachinesSpec } from './machines.js';
import { removeFirstDisks } from './storage.js';
import { freeName, withVmName } from './vm-name.js';
import { rehearseCluster } from '../check/rehearsal.js';
import { requirePassed } from '../check/verdict.js';
import { nameOfVm } from '../known-vms.js';
import type { Output } from '../output.js';

const firstPort = 7400;
const defaultPort = 6379;

export interface ClusterSpec extends MachinesSpec {
  /** First part of the cluster's name. */
  readonly name: string;
  /** The operator has chosen it, so it is refused if it is in use. Otherwise it gives way. */
  readonly isNameTyped?: boolean;
  /** Without machines: how many replicas, and whether each gets a network namespace. */
  readonly nodes: number;
  readonly namespaces: boolean;
  /** With namespaces: as in the configuration. */
  readonly uplinks?: readonly (string | null)[] | undefined;
  /** Fields of the configuration, which checks them; null: what suits the hosts. */
  readonly fabric: string | null;
  readonly durability: string | null;
  readonly lan: string | null;
  readonly release: string | null;
  /** Use KVM if the hosts can, whatever `vm.accelerator` is. */
  readonly autoAccelerator: boolean;
  /** Skip the checks of the address and the bridges, and only warn of CPUs and of the rehearsal's estimates. */
  readonly unchecked: boolean;
  /** The VM itself answers for its address. */
  readonly holdsAddress?: boolean;
  /** The command has no option for the VM's bridges. */
  readonly isPreset?: boolean;
  /** The guest has never run on this machine, so it may get root ports for hot-plug. */
  readonly addsSparePorts?: boolean;
  /** A directory for the disks on every host with a guest. */
  readonly storage?: string | undefined;
  /** Further sections of the configuration. */
  readonly settings?: object;
}

/**
 * `guest`: the `vm` section of the configuration; null: no VM. Errors: those of describeCluster, settleCluster,
 * rehearseEmpty and makeCluster.
 */
export async function createCluster(
  directory: string,
  spec: ClusterSpec,
  guest: object | null,
  output: Output,
): Promise<void> {
  const described = await describeCluster({ ...spec, isNameTyped: false }, guest, output, directory);
  const config = await settleCluster(directory, described, spec, output);
  if (spec.machines.length === 0 && spec.storage !== undefined) freeMiBOf(spec.storage);
  await rehearseEmpty(directory, config, output);
  await makeCluster(directory, config, output);
}

/**
 * For a cluster on machines into which nothing is copied. Its file may still be edited, so only a wrong `--bridge` or
 * `--storage` stops it. Errors: USAGE.
 */
export async function rehearseEmpty(directory: string, config: ClusterConfig, output: Output): Promise<void> {
  if (!hasMachines({ directory, config })) return;
  const reports = await rehearseCluster({ directory, config }, () => noNeeds);
  requirePassed(reports, { refusal: 'USAGE', only: ['bridge-ports', 'storage'] }, output);
}

export interface Settling {
  /** The CPU model that the VM had before. */
  readonly importedCpu?: string | null;
  /** Nothing will be made, so the VM may still run where it comes from. */
  readonly isCheck?: boolean;
}

/** Chooses the accelerator and the CPU model. Changes nothing. Errors: CLUSTER_EXISTS, ADDRESS_TAKEN, USAGE, those of chooseCpu. */
export async function settleCluster(
  directory: string,
  described: ClusterConfig,
  spec: ClusterSpec,
  output: Output,
  { importedCpu = null, isCheck = false }: Settling = {},
): Promise<ClusterConfig> {
  refuseUsed(directory);
  if (!spec.unchecked && spec.holdsAddress !== true) await refuseTaken(described, isCheck, output);
  const auto = spec.autoAccelerator && spec.machines.length === 0;
  const accelerated = auto ? await withAccelerator(described, output) : described;
  return withVmName(await withCpu(accelerated, importedCpu, spec, output), directory);
}

export interface HostNeeds {
  readonly unchecked: boolean;
  /** Of the disks' content. */
  readonly dataBytes: number;
  /** Gets a lack of confinement as a loss. Otherwise that is a warning. */
  readonly losses?: Differences | null;
}

/** Errors: REHEARSAL_FAILED, USAGE for a wrong `--storage`. */
export async function requireHosts(
  directory: string,
  config: ClusterConfig,
  { unchecked, dataBytes, losses = null }: HostNeeds,
  output: Output,
): Promise<void> {
  const reports = await rehearseCluster({ directory: withoutLinks(directory), config }, () => ({
    dataBytes,
  }));
  const isMisnamed = ({ code, state }: Finding): boolean => code === 'storage' && state === 'bad';
  const refusal = reports.some(({ findings }) => findings.some(isMisnamed)) ? 'USAGE' : 'REHEARSAL_FAILED';
  requirePassed(losses === null ? reports : takeConfinement(reports, losses), { unchecked, refusal }, output);
}

/**
 * Makes the directory of a cluster that is settled. `fill` puts there what is needed beside the configuration. Errors:
 * CLUSTER_EXISTS, USAGE, HOST_UNREACHABLE, those of `fill`; nothing is left then.
 */
export async function makeCluster(
  directory: string,
  config: ClusterConfig,
  output: Output,
  fill: (real: string) => Promise<void> = () => Promise.resolve(),
): Promise<void> {
  refuseUsed(directory);
  await create(directory, config, fill);
  const machines = config.nodes.filter(({ ssh }) => ssh !== null);
  const place = openPlace(directory);
  try {
    const progress = new Progress(output);
    await deliver(place, machines, (status) => progress.report(status));
  } catch (error) {
    for (const name of contentsOf(config)) rmSync(join(directory, name), { recursive: true, force: true });
    removeFirstDisks(directory, config);
    throw error;
  }
  await handOver(place, machines);
  output.out(`${nameOfVm(place)}: ${config.nodes.length} nodes in ${directory}`);
  if (machines.length > 0)
    output.out(
      `each of ${machines.map(({ name }) => name).join(', ')} has its part in ${join(hostedClusters, config.cluster)}`,
    );
}

function contentsOf({ nodes }: ClusterConfig): string[] {
  return [
    ...nodes.map(({ name }) => name),
    'media',
    bootDirectory('.'),
    'restored.json',
    'secret',
    'falcon.json',
  ];
}

/** Two VMs with one address would both be lost to their clients. Errors: ADDRESS_TAKEN, HOST_UNREACHABLE. */
async function refuseTaken({ vm, nodes }: ClusterConfig, isCheck: boolean, output: Output): Promise<void> {
  const { ssh = null, bridges = [] } = nodes[0] ?? {};
  const [bridge] = bridges;
  if (vm.kind !== 'qemu' || ssh === null || bridge === undefined) return;
  const mac = await holderOn(ssh, bridge, vm.address);
  if (mac === null || mac === undefined) return;
  if (isCheck && mac === vm.mac)
    return output.say(`warning: the VM still answers for ${vm.address}: stop it first`);
  throw new FalconError(
    'ADDRESS_TAKEN',
    `${mac} answers for ${vm.address} on ${bridge} of ${ssh}; if that is this VM, stop it before falcon up, and pass --unchecked now`,
  );
}

/** The MAC address that has `address`; null: none; undefined: the host lacks the bridge, which the rehearsal refuses. */
export function holderOn(ssh: string, bridge: string, address: string): Promise<string | null | undefined> {
  return holderThere(ssh, { bridge, address }).catch((error: unknown) => {
    if (asFalconError(error).code !== 'REQUEST_INVALID') throw error;
    return undefined;
  });
}

/** Errors: those of chooseCpu. */
export async function withCpu(
  config: ClusterConfig,
  imported: string | null,
  spec: ClusterSpec,
  output: Output,
): Promise<ClusterConfig> {
  const { vm, nodes } = config;
  if (vm.kind !== 'qemu') return config;
  const remote = nodes.flatMap((node) => (node.ssh === null || !node.vm ? [] : [cpuHostAt(node.ssh)]));
  const hosts = remote.length > 0 ? remote : [thisCpuHost];
  const fitted = await fitDomainCpu(vm, imported, hosts, output);
  const wish = { ...fitted, imported: vm.domain === undefined ? imported : null, unchecked: spec.unchecked };
  return { ...config, vm: { ...fitted, cpuModel: await chooseCpu(wish, hosts, output) } };
}

/** KVM, if this host can run the guest with it. */
async function withAccelerator(config: ClusterConfig, output: Output): Promise<ClusterConfig> {
  const { vm } = config;
  if (vm.kind !== 'qemu' || !hasKvm()) return config;
  output.say('finding out whether KVM can run the guest');
  // A restored kernel is not in its place yet.
  const files = kernelFiles(
    vm.kernel === null || existsSync(vm.kernel) ? vm : { ...vm, kernel: null, initrd: null },
  );
  const trouble = await whyItDoesNotBoot({ ...vm, ...files, accelerator: 'kvm', cpuModel: null });
  if (trouble === null) return { ...config, vm: { ...vm, accelerator: 'kvm' } };
  output.say(`the guest will be emulated: ${trouble}`);
  return config;
}

/**
 * Surveys the machines, reserves a name and a port on them, and returns the configuration. `directory`: null for a cluster
 * that needs no name of its own. Errors: USAGE, CONFIG_INVALID, those of findMachines, freeName and reservePort.
 */
export async function describeCluster(
  spec: ClusterSpec,
  guest: object | null,
  output: Output,
  directory: string | null = null,
): Promise<ClusterConfig> {
  const found = await findMachines(spec, output);
  const hosts = found.machines.map(({ ssh }) => ssh);
  const reserve = (value: string): Promise<boolean> => reserveOn(hosts, { kind: 'name', value });
  const naming = { name: spec.name, isTyped: spec.isNameTyped ?? false, hosted: found.vmNames, reserve };
  const name = directory === null ? spec.name : await freeName({ ...naming, directory }, output);
  const port = await reservePort(hosts, firstPort, found.ports);
  for (const line of found.isolated) output.say(`warning: ${line}`);
  const own = found.machines.length > 0;
  const count = own ? found.machines.length : spec.nodes;
  if (guest !== null && !spec.namespaces && count > 1) {
    throw new FalconError(
      'USAGE',
      '--vm qemu needs --hosts namespaces: on one host the replicas would share a tap',
    );
  }
  const id = randomBytes(4).toString('hex');
  // Checked like a file: an option that makes a wrong configuration is found here.
  const config = parseConfig({
    version: 1,
    cluster: `${name}-${id}`,
    fabric: spec.fabric ?? (own ? 'tcp' : 'shm'),
    ...(spec.fabric === 'verbs' && { verbs: { followAddress: true } }),
    durability: spec.durability,
    // A switch that has learned where the VM is sends what is for it to that host alone.
    lan: spec.lan ?? (own ? 'learn' : 'flood'),
    ...(spec.uplinks?.some((port) => port !== null) === true && { uplinks: spec.uplinks }),
    // Also with one member: the mode cannot change while the VM runs, and members can.
    output: { release: spec.release ?? (guest !== null ? 'compared' : 'immediate') },
    nodes: describeNodes(spec, found.machines, port, id),
    vm:
      guest !== null
        ? own
          ? onMachines(guest, found.kvm, spec, id)
          : guest
        : { kind: 'none', tap: !spec.namespaces || own ? null : 'vm0' },
    ...spec.settings,
  });
  const [first] = found.surveys;
  if (
    config.vm.kind === 'qemu' &&
    first !== undefined &&
    spec.bridges.length === 0 &&
    spec.isPreset !== true
  ) {
    const bridges = first.survey.bridges.join(', ') || 'none';
    output.say(`warning: without --bridge the VM has no network; bridges on ${first.ssh}: ${bridges}`);
  }
  return spec.addsSparePorts === true ? withFreeSlots(config) : config;
}

/** A domain keeps its own machine. */
function withFreeSlots(config: ClusterConfig): ClusterConfig {
  const { vm } = config;
  if (vm.kind !== 'qemu' || vm.hardware === undefined || vm.domain !== undefined) return config;
  const hardware = withSparePorts(vm.hardware, { nic: vm.moreCards.length + 1, disk: vm.disks.length });
  return parseConfig({ ...config, vm: { ...vm, hardware } });
}

/** On a network that others use, too, no two VMs may have the same address, and on a host no two taps the same name. */
function onMachines(guest: object, kvm: boolean, spec: ClusterSpec, id: string): object {
  const { moreCards = [] } = guest as { readonly moreCards?: readonly object[] };
  return {
    mac: ['52', '54', '00', ...(id.slice(0, 6).match(/../g) ?? [])].join(':'),
    ...guest,
    ...(spec.autoAccelerator ? { accelerator: kvm ? 'kvm' : 'tcg' } : {}),
    tap: `vm${id}`,
    moreCards: moreCards.map((card, i) => ({ ...card, tap: `vm${id}-${i + 1}` })),
  };
}

function describeNodes(spec: ClusterSpec, machines: readonly Machine[], port: number, id: string): object[] {
  const storage = spec.storage === undefined ? {} : { storage: spec.storage };
  if (machines.length > 0)
    return machines.map((machine) => ({ ...machine, port, ...(machine.vm && storage) }));
  return Array.from({ length: spec.nodes }, (_, i) => ({ ...describeNode(spec, id, i + 1), ...storage }));
}

function describeNode({ namespaces, fabric, uplinks }: ClusterSpec, id: string, number: number): object {
  const name = `h${number}`;
  if (!namespaces) return { name, address: '127.0.0.1', port: firstPort + number };
  // On the VM's LAN. Shared memory needs no second path, and on a real network these addresses may be taken.
  const fallbacks = (fabric ?? 'shm') === 'shm' || uplinks?.[0] != null ? undefined : [`10.77.254.${number}`];
  return {
    name,
    address: `10.77.0.${number}`,
    fallbacks,
    port: firstPort,
    netns: `falcon-${id}-${name}`,
  };
}

/** Errors: CLUSTER_EXISTS, USAGE. */
export function refuseUsed(directory: string): void {
  if (existsSync(join(directory, 'falcon.json'))) throw new FalconError('CLUSTER_EXISTS', directory);
  try {
    if (readdirSync(directory).length > 0) throw new FalconError('USAGE', `${directory} is not empty`);
  } catch (error) {
    if (error instanceof FalconError) throw error;
    if (errnoOf(error) !== 'ENOENT') throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}

/** The configuration comes last: what has none is no cluster. What a failure leaves is removed. */
async function create(
  directory: string,
  config: ClusterConfig,
  fill: (real: string) => Promise<void>,
): Promise<void> {
  requirePrivate(withoutLinks(directory));
  const made = mkdirOrUsage(directory);
  const real = realpathSync(directory);
  requirePrivate(real);
  try {
    for (const { name } of config.nodes) {
      const paths = nodePaths(real, name);
      mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
      createHardState(realFileSystem, paths.directory, { cluster: config.cluster, node: name });
    }
    await fill(real);
    const text = JSON.stringify({ ...config, vm: withoutPort(config.vm) }, null, 2);
    writeForced(join(real, 'secret'), `${hexOf(newSecret())}\n`, 'wx');
    writeForced(join(real, 'falcon.json'), `${text}\n`, 'wx');
    loadCluster(real);
  } catch (error) {
    for (const name of contentsOf(config)) rmSync(join(real, name), { recursive: true, force: true });
    removeFirstDisks(real, config);
    if (made !== undefined) rmSync(made, { recursive: true, force: true });
    throw asFalconError(error);
  }
}

/** The guest image knows its port, also when another one is configured later. */
function withoutPort(vm: VmConfig): object {
  if (vm.kind === 'qemu' && (vm.firmware !== 'kernel' || vm.port !== defaultPort)) return vm;
  return Object.fromEntries(Object.entries(vm).filter(([key]) => key !== 'port'));
}

/** Without links, also if the directory is still to be made. */
export function withoutLinks(directory: string): string {
  const missing: string[] = [];
  let at = resolve(directory);
  for (; !existsSync(at); at = dirname(at)) missing.unshift(basename(at));
  return join(realpathSync(at), ...missing);
}

/** Returns the topmost directory that was made. */
function mkdirOrUsage(directory: string): string | undefined {
  try {
    return mkdirSync(directory, { recursive: true, mode: 0o700 });
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}
