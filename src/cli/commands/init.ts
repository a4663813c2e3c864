import { resolve } from 'node:path';

import { newHardware } from '../../api/config/hardware-config.js';
import { exitCodes } from '../../lib/errors.js';
import { parseMemory, parseSize } from '../../lib/typed-values.js';
import { createCluster } from '../../operations/create/create.js';
import type { Command, Options } from '../command.js';
import {
  addressOf,
  clusterOptions,
  clusterSpecOf,
  describeMachine,
  machineOptions,
  noteAssumptions,
} from '../new-cluster.js';

export const init: Command = {
  name: 'init',
  summary: 'create a cluster for a new VM',
  about:
    'Makes DIR with a configuration (falcon.json, to be edited before the first start), a secret and a directory\n' +
    'per node. The hosts are network namespaces of this machine, or with --hosts local just processes.\n\n' +
    'With --host for each, replicas run on separate machines, which have Falcon installed and are reached by ssh. Each\n' +
    'gets its part at once:\n' +
    '  falcon init DIR --host root@h1 --host root@h2 --host root@h3 --bridge br0 --address 192.0.2.10/24',
  creates: true,
  options: {
    ...clusterOptions,
    hosts: {
      type: 'string',
      choices: ['namespaces', 'local'],
      fallback: 'namespaces',
      help: 'without --host: run each replica in a network namespace, or as a plain process',
    },
    vm: {
      type: 'string',
      choices: ['qemu', 'none'],
      help: 'what is replicated [qemu; none with --hosts local]',
    },
    kernel: { type: 'string', value: 'FILE', help: "the guest's kernel [that of Falcon's small guest]" },
    initrd: {
      type: 'string',
      value: 'FILE',
      help: "the guest's initrd [that of Falcon's small guest]",
    },
    append: { type: 'string', value: 'TEXT', help: "added to the guest kernel's command line" },
    address: {
      type: 'string',
      value: 'ADDRESS/BITS',
      help: "the VM's address [10.77.1.10/24; with --host there is none]",
    },
    memory: { type: 'string', value: 'SIZE', fallback: '256M', help: "the guest's memory" },
    disk: {
      type: 'string',
      value: 'SIZE',
      help: 'a disk for the VM, like 512M or 20G; several with commas between them',
    },
    cpus: { type: 'string', value: 'N', fallback: '1', help: 'the number of vCPUs' },
    ...machineOptions,
  },
  async run(directory, options, output) {
    const spec = clusterSpecOf(options);
    const vm = options.value('vm') ?? (spec.namespaces ? 'qemu' : 'none');
    noteAssumptions(options, output);
    await createCluster(directory, spec, vm === 'qemu' ? describeGuest(options) : null, output);
    return exitCodes.ok;
  },
};

/** The `vm` section of the configuration. Errors: USAGE. */
export function describeGuest(options: Options, onMachines?: boolean): object {
  const path = (name: string): string | null => {
    const value = options.value(name);
    return value === null ? null : resolve(value);
  };
  return {
    kind: 'qemu',
    name: 'redis',
    ...describeMachine(options),
    hardware: newHardware('kernel'),
    kernel: path('kernel'),
    initrd: path('initrd'),
    append: options.value('append') ?? '',
    ...addressOf(options, onMachines),
    memoryMiB: parseMemory(options.value('memory') ?? ''),
    cpus: Number(options.value('cpus')),
    disks: describeDisks(options.value('disk')),
  };
}

/** Errors: USAGE. */
export function describeDisks(sizes: string | null): { name: string; sizeMiB: number }[] {
  return (sizes?.split(',') ?? []).map((size, index) => ({
    name: `disk${index}`,
    sizeMiB: parseSize(size, '--disk'),
  }));
}
