import { exitCodes, FalconError } from '../../lib/errors.js';
import { parseSize } from '../../lib/typed-values.js';
import { cloudInitOf } from '../../operations/create/cloud-init.js';
import { type CreateParams, createVm } from '../../operations/create/create-vm.js';
import type { Command, Options, OptionSpecs } from '../command.js';
import { guestOptions, vmChoicesOf } from '../guest-options.js';
import {
  addressOf,
  clusterOptions,
  clusterSpecOf,
  machineOptions,
  nameServersOf,
  noteAssumptions,
  storageOption,
} from '../new-cluster.js';

const cloudInitOptions = {
  'ssh-key': {
    type: 'string',
    multiple: true,
    value: 'FILE',
    help: "a public key, or a file of them, for the image's default user",
  },
  'user-data': { type: 'string', value: 'FILE', help: "cloud-init's user data: #cloud-config or a script" },
  hostname: { type: 'string', value: 'NAME', help: "the guest's host name [the name of DIR]" },
  gateway: { type: 'string', value: 'ADDRESS', help: "the guest's default gateway" },
  dns: {
    type: 'string',
    multiple: true,
    value: 'ADDRESS',
    help: 'its name servers, with commas between them',
  },
  dhcp: { type: 'boolean', help: 'the guest uses DHCP; reserve --address for it on the server' },
} as const satisfies OptionSpecs;

export const create: Command = {
  name: 'create',
  summary: 'make a cluster for a new VM, from a cloud image or an ISO image',
  about:
    'Makes DIR for a new VM. IMAGE is a cloud image, which cloud-init sets up at its first boot:\n' +
    '  falcon create DIR debian-13-genericcloud-amd64.qcow2 --ssh-key ~/.ssh/id_ed25519.pub --disk 20G\n\n' +
    'With --iso the VM has an empty disk and boots an installer:\n' +
    '  falcon create DIR --iso debian-13-amd64-netinst.iso --disk 20G',
  operand: 'IMAGE',
  creates: true,
  options: {
    iso: { type: 'string', value: 'FILE', help: 'an installer, instead of IMAGE' },
    disk: {
      type: 'string',
      value: 'SIZE',
      help: "the system disk, like 20G; further empty disks with commas [the image's size]",
    },
    check: { type: 'boolean', help: 'only rehearse on the hosts, and print the plan' },
    ...cloudInitOptions,
    ...clusterOptions,
    ...storageOption,
    ...guestOptions,
    ...machineOptions,
  },
  async run(directory, options, output) {
    const params = {
      ...vmChoicesOf(options),
      source: sourceOf(directory, options),
      diskSizesMiB: (options.value('disk')?.split(',') ?? []).map((size) => parseSize(size, '--disk')),
      cluster: clusterSpecOf(options),
      check: options.flag('check'),
    };
    noteAssumptions(options, output);
    await createVm(directory, params, output);
    return exitCodes.ok;
  },
};

function sourceOf(directory: string, options: Options): CreateParams['source'] {
  const [image, iso] = [options.value('IMAGE'), options.value('iso')];
  if (image !== null && iso === null) {
    const cloudInit = cloudInitOf({
      directory,
      hostname: options.value('hostname'),
      sshKeys: options.all('ssh-key'),
      userData: options.value('user-data'),
      address: addressOf(options),
      dhcp: options.flag('dhcp'),
      gateway: options.value('gateway'),
      dns: nameServersOf(options),
    });
    return { kind: 'image', path: image, cloudInit };
  }
  if (image !== null || iso === null)
    throw new FalconError('USAGE', 'either IMAGE or --iso FILE is needed (falcon create --help)');
  const given = Object.keys(cloudInitOptions).find(
    (name) => options.flag(name) || options.value(name) !== null || options.all(name).length > 0,
  );
  if (given !== undefined)
    throw new FalconError('USAGE', `--${given} is for a cloud image; with --iso the installer asks for it`);
  return { kind: 'iso', path: iso };
}
