import { sharedStorage } from '../../adapters/alive.js';
import type { ClusterConfig, NodeConfig } from '../../api/config.js';
import type { FleetHost, FleetVm } from '../../api/fleet.js';
import type { VmPlace, VmSpec } from '../../fleet/types.js';
import { cpuHostAt } from '../../hosts/cpu-host.js';
import type { CpuHost } from '../../hosts/cpu-host.js';
import { openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { SshSession } from '../../hosts/ssh.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { placeByCpu } from '../../operations/fleet-cpus.js';
import { askManager, fleetStatus, orderFleet } from '../../operations/fleet.js';
import type { Command, Options, Output } from '../command.js';
import { vmTable } from '../fleet-printer.js';
import { fleetOption, openFleet } from '../fleet.js';
import { describeMachine } from '../new-cluster.js';
import { parseMemory } from '../size.js';
import { init } from './init.js';
import { up } from './up.js';

/** What a VM is made of; where its replicas go is the fleet's affair. */
const newVmOptions = Object.fromEntries(
  Object.entries(init.options).filter(([name]) => !['hosts', 'vm', 'host', 'name'].includes(name)),
);

export const vmAdd: Command = {
  name: 'vm add',
  summary: 'let the fleet look after a VM, or make one',
  about:
    'With --new the fleet chooses hosts that are well and have room, and the VM is made and started there; all other options are those of falcon init:\n' +
    '  falcon vm add web --new DIR --bridge br0 --address 192.168.1.50/24 --memory 2G --disk 20G\n\n' +
    'With --from the VM runs already, on hosts of the fleet. From then on a replica whose host is lost gets a successor on another host by itself.\n\n' +
    'A VM with one replica, whose disks are on storage that the hosts share (nodes[].disks), is started on another host when its own is fenced. From\n' +
    'then on no host starts it by itself.',
  operand: 'NAME',
  placeless: true,
  options: {
    ...fleetOption,
    new: { type: 'string', value: 'DIR', help: 'make a VM; its cluster directory will be DIR' },
    from: { type: 'string', value: 'DIR', help: 'the cluster directory of a VM that runs' },
    spread: {
      type: 'string',
      choices: ['rack', 'zone'],
      fallback: 'rack',
      help: 'replicas are in different ones, if there are',
    },
    simulated: {
      type: 'string',
      value: 'SIZE',
      help: 'with simulated hosts: a VM with so much memory, and no more than that',
    },
    ...newVmOptions,
  },
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const fleet = openFleet(options);
    const { hosts, vms } = await fleetStatus(fleet);
    const refuse = (known: FleetVm | undefined): void => {
      if (known !== undefined) throw new FalconError('CHANGE_REFUSED', `there is a VM ${known.name} already`);
    };
    refuse(vms.find((vm) => vm.name === name));
    const spread = options.value('spread') === 'zone' ? 'zone' : 'rack';
    const choose: Choose = async (memoryMiB, replicas, except = []) => {
      // Of a host that was added a moment ago nobody knows yet whether it is well.
      const isAsked = async (): Promise<boolean> =>
        (await fleetStatus(fleet)).hosts.every(({ healthy }) => healthy !== null);
      await waitUntil(isAsked, { timeoutMs: bounds.adminTransferMs, everyMs: bounds.pollMs });
      return (await askManager(fleet, 'fleet', {
        place: { memoryMiB, spread, replicas, except },
      })) as readonly string[];
    };
    const take = async (found: FoundVm, place: OpenCluster | null): Promise<number> => {
      refuse(vms.find((vm) => vm.cluster === found.cluster));
      await lookAfter(fleet, { name, spread, ...found }, place);
      output.out(`the fleet looks after ${name}, on ${found.members.map(({ host }) => host).join(', ')}`);
      return exitCodes.ok;
    };
    const [simulated, directory] = [options.value('simulated'), options.value('new')];
    if (simulated !== null) return take(await simulate(name, simulated, choose), null);
    if (directory === null) {
      const place = openCluster(options.needed('from'));
      return take(await findVm(place, hosts), place);
    }
    const code = await makeVm({ name, hosts, choose }, options, output);
    if (code !== exitCodes.ok) return code;
    const place = openCluster(directory);
    try {
      return await take(await findVm(place, hosts), place);
    } catch (error) {
      output.say(
        `${name} runs, and the fleet does not look after it; falcon vm add ${name} --from ${directory} tries again`,
      );
      throw error;
    }
  },
};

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
  readonly memoryMiB: number;
  readonly members: readonly VmPlace[];
  readonly home: string | null;
}

type Choose = (memoryMiB: number, replicas: number, except?: readonly string[]) => Promise<readonly string[]>;

/** Makes and starts a VM where the fleet has room. Returns the exit code of `falcon up`. Errors: CHANGE_REFUSED if there is no room, those of init and up. */
async function makeVm(
  {
    name,
    hosts,
    choose,
  }: { readonly name: string; readonly hosts: readonly FleetHost[]; readonly choose: Choose },
  options: Options,
  output: Output,
): Promise<number> {
  const directory = options.needed('new');
  const place = (except: readonly string[]): Promise<readonly string[]> =>
    choose(parseMemory(options.needed('memory')), Number(options.value('nodes')), except);
  const hostNamed = (one: string): CpuHost => cpuHostAt(hosts.find((known) => known.name === one)!.reach);
  const accelerator = options.value('accelerator') === 'tcg' ? 'tcg' : 'kvm';
  const chosen = await placeByCpu({ ...describeMachine(options), accelerator }, { place, hostNamed }, output);
  output.say(`${name} goes to ${chosen.join(', ')}`);
  const host = chosen.map((one) => {
    const { reach, address } = hosts.find((known) => known.name === one)!;
    return `${reach}=${address}`;
  });
  await init.run(directory, options.for(init, { host, name }), output);
  let code: number | null = null;
  try {
    return (code = await up.run(directory, options.for(up), output));
  } finally {
    if (code !== exitCodes.ok)
      output.say(
        `${name} is made in ${directory}, and does not serve yet (falcon status ${directory}). Then: falcon up ${directory}, falcon vm add ${name} --from ${directory}`,
      );
  }
}

async function simulate(name: string, memory: string, choose: Choose): Promise<FoundVm> {
  const memoryMiB = parseMemory(memory);
  const members = (await choose(memoryMiB, 3)).map((host, i) => ({ node: `h${i + 1}`, host }));
  return { cluster: `${name}-00000000`, memoryMiB, members, home: null };
}

async function findVm(place: OpenCluster, hosts: readonly FleetHost[]): Promise<FoundVm> {
  const { config } = place;
  const members = membersOf(config, hosts);
  return { cluster: config.cluster, memoryMiB: memoryOf(config), members, home: await homeOf(place) };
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
  const said = await new SshSession(ssh ?? '').request('permit', { cluster, always }, bounds.adminSlowMs);
  return (said as { readonly needed: boolean }).needed;
}

function memoryOf({ vm, cluster }: ClusterConfig): number {
  if (vm.kind !== 'qemu') throw new FalconError('USAGE', `${cluster} has no VM`);
  return vm.memoryMiB;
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

export const vmList: Command = {
  name: 'vm list',
  summary: 'show where the VMs of the fleet are, and whether they are fully protected',
  about: 'A line for each VM, and what is missing, if anything is.',
  placeless: true,
  options: { ...fleetOption, json: { type: 'boolean', help: 'as JSON, with all that is known' } },
  async run(_directory, options, output) {
    const { vms } = await fleetStatus(openFleet(options));
    if (options.flag('json')) output.out(JSON.stringify(vms));
    else if (vms.length === 0) output.out('no VMs; falcon vm add adds one');
    else for (const line of vmTable(vms)) output.out(line);
    return exitCodes.ok;
  },
};

export const vmRemove: Command = {
  name: 'vm remove',
  summary: 'let the fleet look after a VM no more',
  about: 'The VM runs on as it is.',
  operand: 'NAME',
  placeless: true,
  options: fleetOption,
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const fleet = openFleet(options);
    const { hosts, vms } = await fleetStatus(fleet);
    const vm = vms.find((one) => one.name === name);
    const host = hosts.find((one) => one.name === vm?.members[0]?.host);
    const alone = vm?.members.length === 1 && host?.provider === 'kvm' ? new SshSession(host.reach) : null;
    // Its host has to hear that it starts the VM by itself again: better to fail before anything has changed.
    await alone?.request('clusters', {}, bounds.adminSlowMs);
    await orderFleet(fleet, { type: 'remove-vm', vm: name });
    await alone?.request('permit', { cluster: vm?.cluster, always: true }, bounds.adminSlowMs);
    output.out(`${name} is looked after no more; it runs on`);
    return exitCodes.ok;
  },
};
