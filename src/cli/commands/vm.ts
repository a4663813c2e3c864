import { exitCodes } from '../../lib/errors.js';
import { parseCount, parseMemory } from '../../lib/typed-values.js';
import { addVm, removeVm, type VmSource } from '../../operations/fleet/fleet-vms.js';
import { fleetStatus } from '../../operations/fleet/fleet.js';
import type { Command, Options } from '../command.js';
import { vmTable } from '../fleet-printer.js';
import { fleetOption, openFleet } from '../fleet.js';
import { clusterSpecOf, describeMachine } from '../new-cluster.js';
import { describeDisks, describeGuest, init } from './init.js';

/** What a VM is made of; where its replicas go is the fleet's affair. */
const newVmOptions = Object.fromEntries(
  Object.entries(init.options)
    .filter(([name]) => !['hosts', 'vm', 'host', 'witness', 'name'].includes(name))
    .map(([name, spec]) => [name, { ...spec, help: spec.help.replace(/^with --host: /, '') }]),
);

export const vmAdd: Command = {
  name: 'vm add',
  summary: 'add a VM to the fleet, or create one in it',
  about:
    'With --new the fleet chooses healthy hosts with enough memory, and the VM is created and started there.\n' +
    'The other options are those of falcon init:\n' +
    '  falcon vm add web --new DIR --bridge br0 --address 192.168.1.50/24 --memory 2G --disk 20G\n\n' +
    'With --from the VM already runs on hosts of the fleet. From then on, a replica whose host is lost is\n' +
    'replaced on another host.\n\n' +
    'A VM with one replica and disks on shared storage (nodes[].disks) is restarted on another host when its\n' +
    'own is fenced. Only the manager starts such a VM.',
  operand: 'NAME',
  placeless: true,
  options: {
    ...fleetOption,
    new: { type: 'string', value: 'DIR', help: 'create a VM with the cluster directory DIR' },
    from: { type: 'string', value: 'DIR', help: 'the cluster directory of a VM that runs' },
    spread: {
      type: 'string',
      choices: ['rack', 'zone'],
      fallback: 'rack',
      help: 'place replicas in different racks or zones, where possible',
    },
    simulated: {
      type: 'string',
      value: 'SIZE',
      help: 'with simulated hosts: a simulated VM with this much memory',
    },
    ...newVmOptions,
  },
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const spread = options.value('spread') === 'zone' ? 'zone' : 'rack';
    return addVm(openFleet(options), { name, spread, source: sourceOf(options, name) }, output);
  },
};

/** Errors: USAGE. */
function sourceOf(options: Options, name: string): VmSource {
  const [simulated, directory] = [options.value('simulated'), options.value('new')];
  if (simulated !== null) return { kind: 'simulated', memoryMiB: parseMemory(simulated) };
  if (directory === null) return { kind: 'running', directory: options.needed('from') };
  const accelerator = options.value('accelerator') === 'tcg' ? 'tcg' : 'kvm';
  return {
    kind: 'new',
    directory,
    cluster: clusterSpecOf(options, name),
    guest: describeGuest(options, true),
    size: {
      memoryMiB: parseMemory(options.needed('memory')),
      cpus: parseCount(options.needed('cpus'), '--cpus'),
      diskMiB: describeDisks(options.value('disk')).reduce((sum, { sizeMiB }) => sum + sizeMiB, 0),
    },
    cpu: { ...describeMachine(options), accelerator },
  };
}

export const vmList: Command = {
  name: 'vm list',
  summary: "show the fleet's VMs, their hosts and their protection",
  about: 'Prints a line for each VM, with what it lacks for full protection.',
  placeless: true,
  options: { ...fleetOption, json: { type: 'boolean', help: 'print all details as JSON' } },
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
  summary: 'stop managing a VM',
  about: 'The VM keeps running.',
  operand: 'NAME',
  placeless: true,
  options: fleetOption,
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const fleet = openFleet(options);
    await removeVm(fleet, name);
    output.out(`${name} is no longer managed; it keeps running`);
    return exitCodes.ok;
  },
};
