import { readinesses } from '../../api/vm-config.js';
import { exitCodes } from '../../lib/errors.js';
import { importVm } from '../../operations/import.js';
import type { Command } from '../command.js';
import { addressOf, clusterOptions, clusterSpecOf, describeMachine, machineOptions } from '../new-cluster.js';
import { parseMemory } from '../size.js';

export const importImage: Command = {
  name: 'import',
  summary: 'make a cluster directory for a VM that exists, from the image of its disk',
  about:
    'Makes DIR for an installed system: IMAGE (qcow2, vmdk, vdi, raw) becomes the disk of the first node, and the VM boots\n' +
    'from that. The other nodes get their copies while it serves. IMAGE stays what it is: end the VM that uses it first.\n' +
    'With --libvirt the disks, memory, vCPUs, CPU model and network cards are those of the domain.\n' +
    'The VM has virtio disks and network cards; its system needs drivers for both, as all Linux systems have.',
  operand: 'IMAGE',
  options: {
    libvirt: { type: 'string', value: 'FILE', help: 'a domain as virsh dumpxml writes it, instead of IMAGE' },
    ...clusterOptions,
    memory: { type: 'string', value: 'SIZE', help: "the VM's memory [1G, or the domain's]" },
    cpus: { type: 'string', value: 'N', help: "the VM's processors [1, or the domain's]" },
    firmware: {
      type: 'string',
      choices: ['bios', 'uefi'],
      help: "what starts its boot loader [bios, or the domain's]",
    },
    address: {
      type: 'string',
      value: 'ADDRESS/BITS',
      help: 'the address that the VM gives itself [10.77.1.10/24; with --host there is none]',
    },
    mac: { type: 'string', value: 'MAC', help: "of its network card [one of Falcon's, or the domain's]" },
    port: {
      type: 'string',
      value: 'PORT',
      fallback: '22',
      help: 'the TCP port of what it serves, for status',
    },
    ready: {
      type: 'string',
      choices: readinesses,
      fallback: 'started',
      help: "when it counts as started: when it says 'ready' at its port falcon.ready, when its guest agent answers, when PORT answers, or at once",
    },
    ...machineOptions,
  },
  async run(directory, options, output) {
    const [image, libvirt] = [options.value('IMAGE'), options.value('libvirt')];
    const [memory, cpus] = [options.value('memory'), options.value('cpus')];
    await importVm(
      directory,
      {
        image,
        libvirt,
        cluster: clusterSpecOf(options),
        memoryMiB: memory === null ? null : parseMemory(memory),
        cpus: cpus === null ? null : Number(cpus),
        firmware: options.value('firmware'),
        mac: options.value('mac'),
        vm: {
          ready: options.value('ready'),
          ...describeMachine(options),
          ...addressOf(options),
          port: Number(options.value('port')),
        },
      },
      output,
    );
    return exitCodes.ok;
  },
};
