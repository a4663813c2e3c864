/** Handing a VM over to a fleet, and taking it back. */
import { sharedStorage } from '../../adapters/host/alive.js';
import { logSchema } from '../../api/config/cluster-config.js';
import type { ClusterConfig, NodeConfig } from '../../api/config/config.js';
import type { FleetHost, FleetVm } from '../../api/admin/fleet.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { Demand } from '../../fleet/room.js';
import type { VmPlace, VmSpec } from '../../fleet/types.js';
import { type CpuHost, cpuHostAt } from '../../hosts/cpu-host.js';
import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { sessionWith } from '../../hosts/sessions.js';
import { withLock } from '../../hosts/vm-lock.js';
import { hostedClusters } from '../../hosts/unit.js';
import { bounds } from '../../lib/bounds.js';
import type { CpuSpec } from '../../lib/cpu.js';
import { asFalconError, exitCodes, FalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { waitUntil } from '../../lib/time.js';
import { type ClusterSpec, createCluster } from '../create/create.js';
import { placeByCpu } from './fleet-cpus.js';
import { needsOf, type VmSize } from './fleet-needs.js';
import { askManager, fleetStatus, orderFleet } from './fleet.js';
import type { Output } from '../output.js';
import { startCluster } from '../lifecycle/start.js';

/** A VM to create on hosts that the fleet chooses. */
interface NewVm {
  readonly kind: 'new';
  readonly directory: string;
  readonly cluster: Omit<ClusterSpec, 'machines'>;
  /** The `vm` section of its configuration. */
  readonly guest: object;
  readonly size: VmSize;
  readonly cpu: CpuSpec;
}

export type VmSource =
  | NewVm
  | { readonly kind: 'running'; readonly directory: string }
  | { readonly kind: 'simulated'; readonly memoryMiB: number };

export interface AddVmParams {
  readonly name: string;
  readonly spread: VmSpec['spread'];
  readonly source: VmSource;
}

/** Returns an exit code: that of startCluster if a new VM does not serve. Errors: CHANGE_REFUSED, USAGE, those of makeVm. */
export async function addVm(
  fleet: OpenCluster,
  { name, spread, source }: AddVmParams,
  output: Output,
): Promise<number> {
  const { hosts, vms } = await fleetStatus(fleet);
  const counted = ({ memoryMiB, needs }: Demand): Demand => ({
    memoryMiB,
    ...(needs && { needs }),
  });
  const refuse = (known: FleetVm | undefined): void => {
    if (known !== undefined) throw new FalconError('CHANGE_REFUSED', `there is a VM ${known.name} already`);
  };
  refuse(vms.find((vm) => vm.name === name));
  const choose: Choose = async (demand, replicas, except = []) => {
    // The health of a host that was just added is not known yet.
    const isAsked = async (): Promise<boolean> =>
      (await fleetStatus(fleet)).hosts.every(({ healthy }) => healthy !== null);
    await waitUntil(isAsked, { timeoutMs: boundsOf(fleet).adminTransferMs, everyMs: boundsOf(fleet).pollMs });
    return (await askManager(fleet, 'fleet', {
      place: { ...counted(demand), spread, replicas, except },
    })) as readonly string[];
  };
  const take = async ({ demand, ...found }: FoundVm, place: OpenCluster | null): Promise<number> => {
    refuse(vms.find((vm) => vm.cluster === found.cluster));
    await lookAfter(fleet, { name, spread, ...found, ...counted(demand) }, place);
    if (source.kind === 'running')
      await warnIfNoSpare(
        name,
        () =>
          choose(
            demand,
            1,
            found.members.map(({ host }) => host),
          ),
        output,
      );
    output.out(`the fleet manages ${name}, on ${found.members.map(({ host }) => host).join(', ')}`);
    return exitCodes.ok;
  };
  if (source.kind === 'simulated') return take(await simulate(name, source.memoryMiB, choose), null);
  const { directory } = source;
  if (source.kind === 'running') {
    const place = openCluster(directory);
    return take(await findVm(place, hosts), place);
  }
  const code = await makeVm({ name, hosts, choose }, source, output);
  if (code !== exitCodes.ok) return code;
  const place = openCluster(directory);
  try {
    return await take(await findVm(place, hosts), place);
  } catch (error) {
    output.say(
      `${name} runs, and the fleet does not manage it; ${falconCommand('vm add', name, '--from', directory)} tries again`,
    );
    throw error;
  }
}

async function warnIfNoSpare(
  name: string,
  chooseSpare: () => Promise<unknown>,
  output: Output,
): Promise<void> {
  try {
    await chooseSpare();
  } catch (error) {
    const { code, detail } = asFalconError(error);
    if (code === 'CHANGE_REFUSED')
      output.say(`warning: no other host could replace a replica of ${name}: ${detail}`);
  }
}

/** The VM keeps running. Errors: CHANGE_REFUSED, HOST_UNREACHABLE. */
export async function removeVm(fleet: OpenCluster, name: string): Promise<void> {
  const { hosts, vms } = await fleetStatus(fleet);
  const vm = vms.find((one) => one.name === name);
  const host = hosts.find((one) => one.name === vm?.members[0]?.host);
  const alone = vm?.members.length === 1 && host?.provider === 'kvm' ? sessionWith(host.reach) : null;
  // Its host must be notified that it starts the VM by itself again, so fail before anything has changed.
  await alone?.request('clusters', {}, boundsOf(fleet).adminSlowMs);
  await orderFleet(fleet, { type: 'remove-vm', vm: name });
  await alone?.request('permit', { cluster: vm!.cluster, always: true }, boundsOf(fleet).adminSlowMs);
}

/** Errors: those of the order. */
async function lookAfter(fleet: OpenCluster, vm: VmSpec, place: OpenCluster | null): Promise<void> {
  const only = vm.home === null || place === null ? null : place.config.nodes[0]!;
  const needed = only === null || (await letStart(only, vm.cluster, false));
  try {
    await orderFleet(fleet, { type: 'add-vm', vm });
  } catch (error) {
    // Whether it was carried out is not known otherwise: then the manager starts it.
    if (only !== null && !needed && asFalconError(error).code === 'CHANGE_REFUSED')
      await letStart(only, vm.cluster, true);
    throw error;
  }
}

interface FoundVm {
  readonly cluster: string;
  readonly demand: Demand;
  readonly members: readonly VmPlace[];
  readonly home: string | null;
}

type Choose = (demand: Demand, replicas: number, except?: readonly string[]) => Promise<readonly string[]>;

/** Makes and starts a VM where the fleet has room. Returns the exit code of startCluster. Errors: CHANGE_REFUSED if there is no room, those of createCluster and startCluster. */
async function makeVm(
  {
    name,
    hosts,
    choose,
  }: { readonly name: string; readonly hosts: readonly FleetHost[]; readonly choose: Choose },
  { directory, cluster, guest, size, cpu }: NewVm,
  output: Output,
): Promise<number> {
  const demand = { memoryMiB: size.memoryMiB, needs: needsOf(size, cluster.nodes, logSchema.parse({})) };
  const place = (except: readonly string[]): Promise<readonly string[]> =>
    choose(demand, cluster.nodes, except);
  const hostNamed = (one: string): CpuHost => cpuHostAt(hosts.find((known) => known.name === one)!.reach);
  const chosen = await placeByCpu(cpu, { place, hostNamed }, output);
  output.say(`${name} goes to ${chosen.join(', ')}`);
  const machines = chosen.map((one) => {
    const { reach, address } = hosts.find((known) => known.name === one)!;
    return `${reach}=${address}`;
  });
  await createCluster(directory, { ...cluster, machines }, guest, output);
  let code: number | null = null;
  try {
    return (code = await withLock(directory, { needs: 'any' }, () => startCluster(directory, {}, output)));
  } finally {
    if (code !== exitCodes.ok)
      output.say(
        `${name} is made in ${directory}, and does not serve yet (${falconCommand('status', directory)}). Then: ${falconCommand('up', directory)}, ${falconCommand('vm add', name, '--from', directory)}`,
      );
  }
}

async function simulate(name: string, memoryMiB: number, choose: Choose): Promise<FoundVm> {
  const members = (await choose({ memoryMiB }, 3)).map((host, i) => ({ node: `h${i + 1}`, host }));
  return { cluster: `${name}-00000000`, demand: { memoryMiB }, members, home: null };
}

async function findVm(place: OpenCluster, hosts: readonly FleetHost[]): Promise<FoundVm> {
  const { config } = place;
  const members = membersOf(config, hosts);
  return { cluster: config.cluster, demand: demandOf(config), members, home: await homeOf(place) };
}

/**
 * With one replica the VM is started by the manager alone from now on, so that it never runs twice. Only if another host can reach its disks; else its own host
 * starts it, as before.
 */
async function homeOf({ config, host }: OpenCluster): Promise<string | null> {
  const { nodes, vm } = config;
  const [only, ...others] = nodes;
  if (only === undefined || others.length > 0 || only.ssh === null) return null;
  // Whoever has the VM now: an old directory may name a host that it has left.
  const there = await host(only.name).config();
  const disks = vm.kind === 'qemu' ? vm.disks : [];
  const isShared = disks.every((_disk, i) => there.nodes[0]?.disks[i]?.startsWith(`${sharedStorage}/`));
  if (!isShared) return null;
  // After a crash of its host its log would have to come from other members.
  if (config.durability === 'memory')
    throw new FalconError('USAGE', 'a VM with one replica needs "durability": "disk" to be started again');
  await host(only.name).ask('status');
  return JSON.stringify(there);
}

/** Whether this machine starts the VM by itself after a boot. Returns whether the manager's permission was needed before. */
async function letStart({ ssh }: NodeConfig, cluster: string, always: boolean): Promise<boolean> {
  const said = await sessionWith(ssh ?? '').request('permit', { cluster, always }, bounds.adminSlowMs);
  return said.needed;
}

/** Disks that all nodes keep elsewhere take nothing of what the fleet counts. */
function demandOf({ vm, cluster, nodes, log }: ClusterConfig): Demand {
  if (vm.kind !== 'qemu') throw new FalconError('USAGE', `${cluster} has no VM`);
  const inDirectory = (_: unknown, index: number): boolean =>
    nodes.some(({ disks }) => disks[index]?.startsWith(`${hostedClusters}/`) ?? true);
  const diskMiB = vm.disks.filter(inDirectory).reduce((sum, { sizeMiB }) => sum + sizeMiB, 0);
  return { memoryMiB: vm.memoryMiB, needs: needsOf({ ...vm, diskMiB }, nodes.length, log) };
}

/** Errors: USAGE if a replica lives on a host that the fleet does not have. */
function membersOf({ nodes }: ClusterConfig, hosts: readonly FleetHost[]): VmPlace[] {
  return nodes.map(({ name: node, address }) => {
    const host = hosts.find((one) => one.address === address);
    if (host === undefined)
      throw new FalconError(
        'USAGE',
        `${node} is at ${address}, and no host of the fleet is there; falcon host add adds it, with --address if it has several`,
      );
    return { node, host: host.name };
  });
}
