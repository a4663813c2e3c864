/** The options of the commands that make a cluster, and what they mean to the operations. */
import { resolve } from 'node:path';

import { clusterSizes, fabrics } from '../api/config/config.js';
import { accelerators, checkCpuModel } from '../api/config/vm-config.js';
import { isPassthrough } from '../lib/cpu-models.js';
import { FalconError } from '../lib/errors.js';
import { backupSettings } from '../lib/release-mode.js';
import { lacksPrefix, parseAddress } from '../lib/typed-values.js';
import type { ClusterSpec } from '../operations/create/create.js';
import type { Output } from '../operations/output.js';
import type { Options, OptionSpecs } from './command.js';

export const clusterOptions = {
  nodes: { type: 'string', choices: clusterSizes.map(String), fallback: '3', help: 'the number of replicas' },
  name: {
    type: 'string',
    value: 'NAME',
    fallback: 'falcon',
    help: "the first part of the cluster's name",
  },
  host: {
    type: 'string',
    multiple: true,
    value: 'HOST[=ADDRESS]',
    help: "a replica's host as an ssh destination (root@h1), once for each; ADDRESS is on the replication network",
  },
  witness: {
    type: 'string',
    multiple: true,
    value: 'HOST[=ADDRESS]',
    help: 'with --host: a further host that votes, but runs no guest',
  },
  bridge: {
    type: 'string',
    value: 'NAME',
    help: "with --host: the hosts' bridge to the VM's network, as br0 or with a VLAN as br0:20; a comma-separated list for several NICs",
  },
  fabric: {
    type: 'string',
    choices: fabrics,
    help: 'the transport between replicas [shm; with --host tcp]',
  },
  durability: {
    type: 'string',
    choices: ['disk', 'memory'],
    fallback: 'disk',
    help: 'where a majority must hold input before it is committed',
  },
  lan: {
    type: 'string',
    choices: ['flood', 'learn'],
    help: "whether every replica's tap sees the frames for the VM [flood; with --host learn]",
  },
  release: {
    type: 'string',
    value: 'MODE',
    help: 'when output is released: immediate, compared or synchronised [compared; without a VM, immediate]',
  },
} as const satisfies OptionSpecs;

export const storageOption = {
  storage: {
    type: 'string',
    value: 'DIR',
    help: "keep the disks below this directory, which every host must have [with the replica's log]",
  },
} as const satisfies OptionSpecs;

export const machineOptions = {
  accelerator: {
    type: 'string',
    choices: ['auto', ...accelerators],
    fallback: 'auto',
    help: 'auto: KVM if it works on the hosts, else emulation',
  },
  'cpu-model': {
    type: 'string',
    value: 'MODEL',
    help: 'a QEMU CPU model with optional features, like Haswell-v4,+md-clear [the best that all hosts support]',
  },
  backups: {
    type: 'string',
    choices: backupSettings,
    fallback: 'auto',
    help: 'whether backups execute the input or receive checkpoints; auto tries both, and stays active unless that holds output a quarter longer. With --witness the default is passive',
  },
  qemu: { type: 'string', value: 'FILE', help: "the patched QEMU [Falcon's own]" },
  unchecked: {
    type: 'boolean',
    help: 'skip the checks for a duplicate IP address and for isolated bridges, and only warn of incompatible CPUs, firewall policies and a lack of memory or space',
  },
} as const satisfies OptionSpecs;

/** The VM that `machineOptions` describe. Errors: USAGE, CONFIG_INVALID. */
export function describeMachine(options: Options): {
  readonly qemu: string | null;
  readonly accelerator: string;
  readonly cpuModel: string | null;
  readonly panicDevice: true;
  readonly offloads: true;
  readonly backups: string | null;
} {
  const qemu = options.value('qemu');
  const cpuModel = options.value('cpu-model');
  if (cpuModel !== null && isPassthrough(checkCpuModel(cpuModel, '--cpu-model')))
    throw new FalconError(
      'USAGE',
      `--cpu-model ${cpuModel} differs between hosts: name a model, or omit the option`,
    );
  return {
    qemu: qemu === null ? null : resolve(qemu),
    accelerator: options.value('accelerator') === 'kvm' ? 'kvm' : 'tcg',
    cpuModel,
    panicDevice: true,
    offloads: true,
    backups: backupsOf(options),
  };
}

/** Beside a witness `auto` could never try active backups, and passive ones keep clients' input from the witness. */
export function defaultBackups(hasWitness: boolean, release: string | null): 'passive' | 'auto' {
  return hasWitness && release !== 'immediate' ? 'passive' : machineOptions.backups.fallback;
}

function backupsOf(options: Options): string | null {
  if (options.isTyped('backups')) return options.value('backups');
  return defaultBackups(options.all('witness').length > 0, options.value('release'));
}

/** Of the VM. On a network that others use only its owner knows one that is free. Errors: USAGE. */
export function addressOf(
  options: Options,
  onMachines = options.all('host').length > 0,
): { readonly address: string; readonly prefix: number } {
  if (options.value('address') === null && onMachines)
    throw new FalconError('USAGE', "--address ADDRESS/BITS is missing: the VM's own, on the hosts' network");
  return parseAddress(options.value('address') ?? '10.77.1.10/24');
}

/** Warns of options that will not do what they seem to. */
export function noteAssumptions(options: Options, { say }: Output): void {
  const hosts = options.all('host').length + options.all('witness').length;
  if (hosts > 0 && options.isTyped('nodes') && Number(options.value('nodes')) !== hosts)
    say(`warning: --nodes is ignored: each --host and --witness is one node, which makes ${hosts}`);
  if (lacksPrefix(options.value('address') ?? '')) say('--address has no prefix or netmask: assuming /24');
}

export function clusterSpecOf(options: Options, name = options.needed('name')): ClusterSpec {
  const storage = options.value('storage');
  return {
    storage: storage === null ? undefined : resolve(storage),
    name,
    isNameTyped: options.isTyped('name'),
    machines: options.all('host'),
    witnesses: options.all('witness'),
    bridges: options.value('bridge')?.split(',') ?? [],
    nodes: Number(options.value('nodes')),
    namespaces: options.value('hosts') !== 'local',
    fabric: options.value('fabric'),
    durability: options.value('durability'),
    lan: options.value('lan'),
    release: options.value('release'),
    autoAccelerator: options.value('accelerator') === 'auto',
    unchecked: options.flag('unchecked'),
  };
}

export function nameServersOf(options: Options): string[] {
  return options.all('dns').flatMap((list) => list.trim().split(/[,\s]+/));
}
