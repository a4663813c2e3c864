import { exitCodes, FalconError } from '../../lib/errors.js';
import { imageFormats } from '../../lib/file-kinds.js';
import { importProxmox } from '../../operations/create/import-proxmox.js';
import { importVm } from '../../operations/create/import.js';
import type { Review } from '../../operations/create/review.js';
import type { Command, Options, Output } from '../command.js';
import { askToType, dropOption, lossConsentOf } from '../consent.js';
import { choiceOf, guestOptions, vmChoicesOf } from '../guest-options.js';
import {
  clusterOptions,
  clusterSpecOf,
  machineOptions,
  noteAssumptions,
  storageOption,
} from '../new-cluster.js';

export const importImage: Command = {
  name: 'import',
  summary: 'make a cluster for an existing VM, from disk images, an OVA, libvirt or Proxmox VE',
  about:
    'Makes DIR for an installed system. Each IMAGE (qcow2, vmdk, vdi, vhd, vhdx, raw) becomes a disk, and the VM boots from\n' +
    'the first. An IMAGE may be compressed or in an archive. An OVA, an OVF or a libvirt domain also gives the hardware,\n' +
    'in place of the defaults below; options override it.\n\n' +
    'Shut the old VM down first. The images are checked and stay unchanged. Every difference from the old VM is listed.\n' +
    'A loss, such as that of a disk or a firewall, needs --drop or an answer on a terminal.',
  operand: 'IMAGE',
  repeatsOperand: true,
  creates: true,
  options: {
    libvirt: { type: 'string', value: 'FILE', help: 'a domain as virsh dumpxml writes it, instead of IMAGE' },
    proxmox: {
      type: 'string',
      value: 'VMID|FILE',
      help: 'a VM of Proxmox VE on this host, or its configuration, instead of IMAGE',
    },
    showcmd: {
      type: 'string',
      value: 'FILE',
      help: 'with --proxmox FILE: the output of qm showcmd, so that nothing has to be assumed',
    },
    check: {
      type: 'boolean',
      help: 'only rehearse on the hosts, and print the plan and each loss that needs consent',
    },
    drop: dropOption,
    'disk-file': {
      type: 'string',
      multiple: true,
      value: 'TARGET=FILE',
      help: 'with --libvirt or --proxmox: read the disk TARGET (vda, tpm; scsi0, efidisk0) from FILE',
    },
    format: { type: 'string', choices: imageFormats, help: 'the format of every IMAGE [by its content]' },
    ...clusterOptions,
    ...storageOption,
    ...guestOptions,
    ...machineOptions,
  },
  async run(directory, options, output) {
    const params = {
      ...vmChoicesOf(options),
      images: options.all('IMAGE'),
      libvirt: options.value('libvirt'),
      format: choiceOf(options, 'format', imageFormats),
      diskFiles: new Map(options.all('disk-file').map(parseDiskFile)),
      cluster: clusterSpecOf(options),
      review: reviewOf(options, output),
    };
    noteAssumptions(options, output);
    const proxmox = options.value('proxmox');
    const showcmd = options.value('showcmd');
    if (proxmox === null && showcmd !== null) throw new FalconError('USAGE', '--showcmd needs --proxmox');
    await (proxmox === null
      ? importVm(directory, params, output)
      : importProxmox(directory, { vm: proxmox, showcmd }, params, output));
    return exitCodes.ok;
  },
};

function reviewOf(options: Options, output: Output): Review {
  const question = {
    purpose: 'To import the VM without that',
    wanted: 'drop',
    declined: 'nothing was imported',
  };
  // The command does not start over after the answer: it holds no lock, and may have unpacked for a long time.
  const consent = lossConsentOf(options, (lines) => {
    for (const line of lines) output.say(line);
    return askToType(question, output);
  });
  return { check: options.flag('check'), consent };
}

function parseDiskFile(text: string): [target: string, file: string] {
  const [, target, file] = /^(\w+)=(.+)$/s.exec(text) ?? [];
  if (target !== undefined && file !== undefined) return [target, file];
  throw new FalconError('USAGE', `--disk-file must be like vda=disk.qcow2, not ${JSON.stringify(text)}`);
}
