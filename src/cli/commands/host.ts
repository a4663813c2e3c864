import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';

import type { Capacity, HostSpec } from '../../fleet/types.js';
import { cpuHostAt } from '../../hosts/cpu-host.js';
import { surveyHost } from '../../hosts/delivery.js';
import type { HostSurvey } from '../../hosts/host-requests.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { parseCount, parseMemory, parseSize } from '../../lib/typed-values.js';
import { bestOf } from '../../operations/create/cpu-choice.js';
import { reportUnfitVms } from '../../operations/fleet/fleet-cpus.js';
import { askManager, fleetStatus, orderFleet } from '../../operations/fleet/fleet.js';
import type { Command, Options, Output } from '../command.js';
import { hostTable } from '../fleet-printer.js';
import { fleetOption, openFleet } from '../fleet.js';

/** For the host's own system. */
const reservedMiB = 1024;
/** Passive backups, two thirds of the replicas, need almost no CPU. */
const vcpusPerCpu = 4;

export const hostAdd: Command = {
  name: 'host add',
  summary: 'add a host to the fleet',
  about:
    "The manager's hosts must reach it by ssh. With a BMC (--bmc) it can be reset and fenced when it fails.\n" +
    'Host HA is off until `falcon ha enable`.',
  operand: 'NAME',
  placeless: true,
  options: {
    ...fleetOption,
    ssh: { type: 'string', value: 'HOST', help: 'its ssh destination [root@NAME]' },
    address: {
      type: 'string',
      value: 'ADDRESS',
      help: 'its address on the replication network [the one that ssh reaches]',
    },
    memory: {
      type: 'string',
      value: 'SIZE',
      help: 'for guests [all but 1 GiB, and what /dev/shm has room for]',
    },
    vcpus: { type: 'string', value: 'N', help: `of all its guests together [${vcpusPerCpu} for each CPU]` },
    disk: {
      type: 'string',
      value: 'SIZE',
      help: 'for disk images and logs [what /var/lib/falcon has room for]',
    },
    zone: { type: 'string', value: 'NAME', fallback: 'default', help: 'its zone' },
    cluster: {
      type: 'string',
      value: 'NAME',
      fallback: 'default',
      help: 'its group of hosts, which probe each other',
    },
    rack: { type: 'string', value: 'NAME', help: 'its failure domain [the host alone]' },
    bmc: {
      type: 'string',
      value: 'URL',
      help: 'its BMC: ipmi://USER@ADDRESS or redfish://USER@ADDRESS',
    },
    'bmc-password-file': {
      type: 'string',
      value: 'FILE',
      help: 'its password: the first line of the file, - for standard input',
    },
    unchecked: { type: 'boolean', help: 'skip the check that the BMC responds' },
    simulated: { type: 'string', value: 'FILE', help: 'a simulated host, described by this file' },
  },
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const fleet = openFleet(options);
    const status = await fleetStatus(fleet);
    const { capacity, ...found } = await describeHost(name, options, output);
    const host = { ...found, ...(capacity && { capacity }), name, ...passwordOf(options) };
    const { zone, cluster, rack, bmc } = {
      ...{ zone: options.needed('zone'), cluster: options.needed('cluster') },
      ...{ rack: options.value('rack') ?? name, bmc: options.value('bmc') },
    };
    const spec = { ...host, zone, cluster, rack, power: bmc };
    // Better now than when it has to be switched off.
    if (bmc !== null && !options.flag('unchecked')) {
      const timeoutMs = bounds.powerTryMs + bounds.adminSlowMs;
      const says = (await askManager(fleet, 'fleet', { power: spec }, timeoutMs)) as string;
      output.say(`its BMC reports ${says}`);
    }
    if (host.provider === 'kvm') await reportUnfitVms(cpuHostAt(host.reach, name), status, output);
    await orderFleet(fleet, { type: 'add-host', host: spec });
    output.out(`${name} is part of the fleet`);
    return exitCodes.ok;
  },
};

async function describeHost(
  name: string,
  options: Options,
  output: Output,
): Promise<Pick<HostSpec, 'provider' | 'reach' | 'address' | 'memoryMiB' | 'capacity'>> {
  const memory = options.value('memory');
  const simulated = options.value('simulated');
  if (simulated !== null)
    return {
      ...{
        provider: 'simulator',
        reach: resolve(simulated),
        address: options.value('address') ?? '127.0.0.1',
      },
      memoryMiB: parseMemory(memory ?? '64G'),
      capacity: capacityOf(options, {}),
    };
  const reach = options.value('ssh') ?? `root@${name}`;
  const survey = await surveyHost(reach);
  const address = options.value('address') ?? survey.address;
  // Everybody finds himself there.
  if (address === null || address.startsWith('127.') || address.includes(':'))
    throw new FalconError('USAGE', `at which IPv4 address do other hosts find ${reach}? --address`);
  const noKvm = survey.kvm ? survey.kvmTrouble : 'it has no /dev/kvm';
  const best = noKvm === null ? await bestOf([cpuHostAt(reach, name)], null, output) : null;
  if (noKvm !== null) output.say(`${name} can run emulated VMs only: ${noKvm}`);
  if (best !== null) output.say(`${name} supports CPU models up to ${best}`);
  const free = Math.min(survey.memoryMiB - reservedMiB, survey.sharedMemoryMiB);
  return {
    provider: 'kvm',
    reach,
    address,
    memoryMiB: memory === null ? Math.max(1, free) : parseMemory(memory),
    capacity: capacityOf(options, survey),
  };
}

/** undefined: neither the host nor the options give both figures. Errors: USAGE. */
function capacityOf(
  options: Options,
  found: Partial<Pick<HostSurvey, 'cpus' | 'diskMiB'>>,
): Capacity | undefined {
  const [count, size] = [options.value('vcpus'), options.value('disk')];
  const vcpus = count === null ? found.cpus && vcpusPerCpu * found.cpus : parseCount(count, '--vcpus');
  const diskMiB = size === null ? found.diskMiB : parseSize(size, '--disk');
  if (vcpus !== undefined && diskMiB !== undefined) return { cpus: found.cpus ?? vcpus, vcpus, diskMiB };
  if (count === null && size === null) return undefined;
  throw new FalconError('USAGE', 'this host reports neither figure, so it needs both --vcpus and --disk');
}

function passwordOf(options: Options): { password: string | null } {
  const path = options.value('bmc-password-file');
  if (path === null) return { password: null };
  try {
    const [password = ''] = readFileSync(path === '-' ? 0 : path, 'utf8').split(/\r?\n/);
    return { password };
  } catch (error) {
    throw new FalconError('USAGE', messageOf(error), { cause: error });
  }
}

export const hostList: Command = {
  name: 'host list',
  summary: "show each host's state, its cause and the next step",
  about:
    "The states have CloudStack's names. Disabled: host HA is off for the host. Ineligible: it cannot be\n" +
    'reset or fenced. Available: it is healthy. Suspect, Checking: it does not respond, and its neighbours\n' +
    'probe it. Degraded: it does not respond, but is active. Recovering, Recovered: it is reset. Fencing,\n' +
    'Fenced: it is powered off.',
  placeless: true,
  options: { ...fleetOption, json: { type: 'boolean', help: 'print all details as JSON' } },
  async run(_directory, options, output) {
    const { hosts } = await fleetStatus(openFleet(options));
    if (options.flag('json')) output.out(JSON.stringify(hosts));
    else if (hosts.length === 0) output.out('no hosts; falcon host add adds one');
    else for (const line of hostTable(hosts)) output.out(line);
    return exitCodes.ok;
  },
};

export const hostRemove: Command = {
  name: 'host remove',
  summary: 'remove a host from the fleet',
  about: 'It must have no replicas (`falcon host maintain`). Nothing is changed on the host itself.',
  operand: 'NAME',
  placeless: true,
  options: fleetOption,
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    await orderFleet(openFleet(options), { type: 'remove-host', host: name });
    output.out(`${name} is no longer in the fleet`);
    return exitCodes.ok;
  },
};

export const hostMaintain: Command = {
  name: 'host maintain',
  summary: 'move all replicas off a host for maintenance',
  about:
    'Moves each replica to another host, one at a time for each VM, while the VMs keep running. Until --over,\n' +
    'the host gets no replicas and is neither reset nor fenced.',
  operand: 'NAME',
  placeless: true,
  options: {
    ...fleetOption,
    over: { type: 'boolean', help: 'end the maintenance' },
    'no-wait': { type: 'boolean', help: 'do not wait until it is empty' },
  },
  async run(_directory, options, output) {
    const name = options.needed('NAME');
    const fleet = openFleet(options);
    const on = !options.flag('over');
    await orderFleet(fleet, { type: 'maintain', host: name, on });
    if (!on) {
      output.out(`${name} can be used again`);
      return exitCodes.ok;
    }
    if (options.flag('no-wait')) return exitCodes.ok;
    let said = '';
    const isEmpty = async (): Promise<boolean> => {
      const { hosts, vms } = await fleetStatus(fleet);
      const left = hosts.find((host) => host.name === name)?.vms ?? [];
      const reasons = vms.filter((vm) => left.includes(vm.name)).flatMap(({ lacks }) => lacks ?? []);
      const text = [`${name} still has ${left.join(', ')}`, ...reasons].join('; ');
      if (left.length > 0 && text !== said) output.say(text);
      said = text;
      return left.length === 0;
    };
    if (!(await waitUntil(isEmpty, { timeoutMs: bounds.memberMoveMs, everyMs: bounds.progressMs })))
      throw new FalconError(
        'CHANGE_ABANDONED',
        `${said}; the evacuation continues, and falcon host list shows when the host is empty`,
      );
    const { hosts } = await fleetStatus(fleet);
    const own = fleet.config.nodes.find(
      ({ address }) => address === hosts.find((host) => host.name === name)?.address,
    );
    output.out(
      `${name} has no replicas: it can be worked on${own === undefined ? '' : `; ${own.name} of the manager runs there, and the others keep running without it`}`,
    );
    return exitCodes.ok;
  },
};
