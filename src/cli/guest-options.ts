/** The options that `import` and `create` share. */
import { readinesses } from '../api/config/vm-config.js';
import { diskBuses } from '../lib/disks.js';
import { FalconError } from '../lib/errors.js';
import { chipsets, nicModels } from '../lib/hardware.js';
import { parseCount, parseMac, parseMemory } from '../lib/typed-values.js';
import type { VmChoices } from '../operations/create/import.js';
import type { Options, OptionSpecs } from './command.js';
import { addressOf, describeMachine } from './new-cluster.js';

const firmwares = ['bios', 'uefi'] as const;

export const guestOptions = {
  memory: { type: 'string', value: 'SIZE', help: "the VM's memory, like 512M or 1.5G [1G]" },
  cpus: { type: 'string', value: 'N', help: 'its vCPUs [1]' },
  firmware: { type: 'string', choices: firmwares, help: 'its firmware [bios; uefi if the image needs it]' },
  machine: { type: 'string', choices: chipsets, help: 'its chipset [i440fx]' },
  'secure-boot': { type: 'boolean', help: "Secure Boot with Microsoft's keys; implies uefi and q35" },
  tpm: { type: 'boolean', help: 'a TPM 2.0' },
  'disk-bus': { type: 'string', choices: diskBuses, help: 'the bus of all its disks [virtio-blk]' },
  'nic-model': { type: 'string', choices: nicModels, help: 'the model of all its NICs [virtio-net]' },
  address: {
    type: 'string',
    value: 'ADDRESS/BITS',
    help: 'its IPv4 address, with a prefix or a netmask [10.77.1.10/24; required with --host]',
  },
  mac: { type: 'string', value: 'MAC', help: 'the MAC address of its first NIC [a generated one]' },
  port: { type: 'string', value: 'PORT', fallback: '22', help: 'the TCP port of its service' },
  ready: {
    type: 'string',
    choices: readinesses,
    fallback: 'started',
    help: "what up waits for: when it writes 'ready' to its port falcon.ready, when its guest agent answers, when PORT answers, or at once",
  },
} as const satisfies OptionSpecs;

/** Errors: USAGE, CONFIG_INVALID. */
export function vmChoicesOf(options: Options): VmChoices {
  const parsed = <T>(name: string, parse: (text: string, option: string) => T): T | null => {
    const text = options.value(name);
    return text === null ? null : parse(text, `--${name}`);
  };
  const vm = {
    ready: options.value('ready'),
    ...describeMachine(options),
    ...addressOf(options),
    port: parsed('port', parseCount),
  };
  const secureBoot = options.flag('secure-boot');
  if (secureBoot && (options.value('firmware') === 'bios' || options.value('machine') === 'i440fx'))
    throw new FalconError('USAGE', '--secure-boot needs --firmware uefi and --machine q35');
  return {
    secureBoot,
    tpm: options.flag('tpm'),
    memoryMiB: parsed('memory', parseMemory),
    cpus: parsed('cpus', parseCount),
    mac: parsed('mac', parseMac),
    firmware: secureBoot ? 'uefi' : choiceOf(options, 'firmware', firmwares),
    machine: secureBoot ? 'q35' : choiceOf(options, 'machine', chipsets),
    diskBus: choiceOf(options, 'disk-bus', diskBuses),
    nicModel: choiceOf(options, 'nic-model', nicModels),
    vm,
  };
}

/** The value of an option with `choices`, with its type. */
export function choiceOf<T extends string>(options: Options, name: string, choices: readonly T[]): T | null {
  return choices.find((choice) => choice === options.value(name)) ?? null;
}
