import { resolve } from 'node:path';

import { exitCodes, FalconError } from '../../lib/errors.js';
import { parseAddress, parseCount } from '../../lib/typed-values.js';
import { protectDomain } from '../../operations/libvirt/protect.js';
import { unprotectVm } from '../../operations/libvirt/unprotect.js';
import type { Command, Options, OptionSpecs } from '../command.js';
import { askYesOrNo, consentTo, dropOption, lossConsentOf } from '../consent.js';
import { guestOptions } from '../guest-options.js';
import {
  clusterOptions,
  clusterSpecOf,
  machineOptions,
  noteAssumptions,
  storageOption,
} from '../new-cluster.js';
import { cutAfterOf, cutOptions } from './down.js';

const { host, witness, bridge, nodes, fabric, durability, lan } = clusterOptions;

const sharedOptions = {
  connect: { type: 'string', value: 'URI', fallback: 'qemu:///system', help: "this host's libvirt" },
  check: { type: 'boolean', help: 'only rehearse, and print the plan and each obstacle with its remedy' },
} as const satisfies OptionSpecs;

function pathOf(options: Options, name: string): string | null {
  const path = options.value(name);
  return path === null ? null : resolve(path);
}

export const protect: Command = {
  name: 'protect',
  summary: 'take a running libvirt domain into Falcon, without a reboot',
  about:
    "Run it as root on the domain's host, which must be one of the hosts. It copies the disks, migrates the guest with its\n" +
    'devices and connections, and ends when the VM is protected. After a failure the domain keeps running under libvirt.\n' +
    'If the command is killed, run it again.\n\n' +
    "Without --host it is a trial: all replicas run on this machine, and the guest stays on the domain's bridge.",
  operand: 'DOMAIN',
  placeless: true,
  options: {
    ...{ host, witness },
    bridge: { ...bridge, help: `${bridge.help} [the domain's]` },
    ...sharedOptions,
    reboot: {
      type: 'boolean',
      help: 'shut the domain down, and replace or drop the devices that Falcon lacks',
    },
    drop: dropOption,
    'unplug-usb': {
      type: 'boolean',
      help: "unplug the domain's idle USB redirections without asking",
    },
    address: {
      type: 'string',
      value: 'ADDRESS/BITS',
      help: "the guest's IPv4 address [found through libvirt, or by ARP on its tap]",
    },
    port: guestOptions.port,
    name: { type: 'string', value: 'NAME', help: "the VM's name in Falcon [the domain's]" },
    dir: { type: 'string', value: 'DIR', help: 'the cluster directory to make [./NAME]' },
    ...storageOption,
    backups: { ...machineOptions.backups, fallback: 'passive' },
    ...{ nodes, fabric, durability, lan, qemu: machineOptions.qemu, unchecked: machineOptions.unchecked },
  },
  run(_directory, options, output) {
    const address = options.value('address');
    const vm = {
      qemu: pathOf(options, 'qemu'),
      backups: options.value('backups'),
      port: parseCount(options.needed('port'), '--port'),
    };
    const ask = process.stdin.isTTY ? (question: string) => askYesOrNo(question, output) : null;
    const confirm = consentTo('To protect the VM without that', 'nothing was changed', options, output);
    noteAssumptions(options, output);
    return protectDomain(
      {
        ...{ domain: options.needed('DOMAIN'), uri: options.needed('connect') },
        ...{ check: options.flag('check'), reboot: options.flag('reboot') },
        ...{ name: options.value('name'), directory: pathOf(options, 'dir') },
        consent: lossConsentOf(options, (lines) => confirm({ lines, wanted: 'drop' })),
        cluster: clusterSpecOf(options, ''),
        address: address === null ? null : parseAddress(address),
        unplugUsb: options.flag('unplug-usb') ? 'given' : ask,
        vm,
      },
      output,
    );
  },
};

export const unprotect: Command = {
  name: 'unprotect',
  summary: 'hand a VM to libvirt on this host, and remove its cluster',
  about:
    'Run it as root on one of the hosts. A VM from falcon protect is migrated while it runs. With --reboot any VM is shut down,\n' +
    "and started as a domain. The domain gets this host's disk images. If the command is killed, run it again.",
  options: {
    ...sharedOptions,
    reboot: { type: 'boolean', help: 'shut the VM down, and start the domain' },
    ...cutOptions,
    images: {
      type: 'string',
      value: 'DIR',
      help: "where the images go, on the file system that they are on [the domain's old directory, or /var/lib/libvirt/images]",
    },
    bridge: {
      type: 'string',
      value: 'NAME',
      help: "the domain's bridge, as br0 or br0:20; a comma-separated list for several NICs [this host's]",
    },
    accept: {
      type: 'string',
      value: 'DIGEST',
      help: 'use the definition that an earlier run has printed for review',
    },
  },
  async run(directory, options, output) {
    const params = {
      ...{ uri: options.needed('connect'), check: options.flag('check'), reboot: options.flag('reboot') },
      ...{ images: pathOf(options, 'images'), bridges: options.value('bridge')?.split(',') ?? [] },
      accept: options.value('accept'),
      cutAfterMs: cutAfterOf(options),
    };
    if (params.cutAfterMs !== null && !params.reboot)
      throw new FalconError('USAGE', '--force and --timeout need --reboot');
    await unprotectVm(directory, params, output);
    return exitCodes.ok;
  },
};
