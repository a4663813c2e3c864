import { diskBuses } from '../../lib/disks.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { nicModels } from '../../lib/hardware.js';
import {
  parseAddress,
  parseCount,
  parseMac,
  parseMemory,
  parseNodePath,
  parseSize,
} from '../../lib/typed-values.js';
import type { Rehearsing } from '../../operations/check/verdict.js';
import { hotPlug } from '../../operations/hardware/hot-plug.js';
import { reshapeVm } from '../../operations/hardware/reshape.js';
import {
  addDisk,
  addNic,
  type Operator,
  removeNic,
  setResources,
  type ShapeEdit,
} from '../../operations/hardware/shape-edits.js';
import type { Command, Options } from '../command.js';
import { consentTo } from '../consent.js';

const atNextBoot =
  'The change takes effect when the VM boots next, for whatever reason. Until then falcon status shows it as pending, and\n' +
  'falcon set --cancel drops it.';

const rehearsal = {
  check: { type: 'boolean', help: 'only rehearse on the hosts' },
  unchecked: { type: 'boolean', help: 'only warn of what is inferred, such as a lack of memory' },
} as const;

function rehearsingOf(options: Options): Rehearsing {
  return { check: options.flag('check'), unchecked: options.flag('unchecked') };
}

function running(editOf: (options: Options) => ShapeEdit | null): Command['run'] {
  return async (directory, options, output) => {
    await reshapeVm(directory, editOf(options), output, rehearsingOf(options));
    return exitCodes.ok;
  };
}

const now = {
  type: 'boolean',
  help: 'hot-plug it: the guest pauses briefly, and protection lapses until the backups are resynced',
} as const;

const yes = { type: 'boolean', help: 'do not ask if no slot is left behind the others' } as const;

const behindOthers =
  'It comes behind the others, which keep their names in the guest; if no such slot is left, the command asks first.';

function adding(editOf: (options: Options, operator: Operator) => ShapeEdit): Command['run'] {
  return async (directory, options, output) => {
    const confirm: Operator['confirm'] = options.flag('check')
      ? ({ lines }) => lines.forEach((line) => output.say(line))
      : consentTo('To add it anyway', 'nothing was added', options, output);
    await (options.flag('now') ? hotPlug : reshapeVm)(
      directory,
      editOf(options, { say: output.say, confirm }),
      output,
      rehearsingOf(options),
    );
    return exitCodes.ok;
  };
}

export const set: Command = {
  name: 'set',
  summary: "change the VM's memory or vCPUs at its next boot",
  about: atNextBoot,
  options: {
    memory: { type: 'string', value: 'SIZE', help: "the VM's memory, like 4G" },
    cpus: { type: 'string', value: 'N', help: 'its vCPUs' },
    cancel: { type: 'boolean', help: 'drop all pending changes, also of disks and NICs' },
    ...rehearsal,
  },
  run: running((options) => {
    const [memory, cpus] = [options.value('memory'), options.value('cpus')];
    if (options.flag('cancel') !== (memory === null && cpus === null))
      throw new FalconError('USAGE', 'give --memory, --cpus or both, or --cancel alone');
    if (options.flag('cancel')) return null;
    return setResources({
      memoryMiB: memory === null ? null : parseMemory(memory),
      cpus: cpus === null ? null : parseCount(cpus, '--cpus'),
    });
  }),
};

export const diskAdd: Command = {
  name: 'disk add',
  summary: 'give the VM another, empty disk, now or at its next boot',
  about: `${behindOthers}\nThe guest sees the disk's name as its serial number. Without --now:\n${atNextBoot}`,
  options: {
    size: { type: 'string', value: 'SIZE', help: 'like 40G' },
    name: { type: 'string', value: 'NAME', help: 'of the disk [disk1, disk2 and so on]' },
    bus: { type: 'string', choices: diskBuses, help: "how it is attached [as the VM's last disk]" },
    path: {
      type: 'string',
      multiple: true,
      value: 'NODE=PATH',
      help: "a new file or an empty block device on that node's host [an image in the node's directory]",
    },
    now,
    yes,
    ...rehearsal,
  },
  run: adding((options, operator) =>
    addDisk(
      {
        sizeMiB: parseSize(options.needed('size'), '--size'),
        name: options.value('name'),
        bus: options.value('bus'),
        paths: new Map(options.all('path').map(parseNodePath)),
      },
      operator,
    ),
  ),
};

export const nicAdd: Command = {
  name: 'nic add',
  summary: 'give the VM another NIC, now or at its next boot',
  about: `${behindOthers}\nThe guest configures the NIC itself. Without --now:\n${atNextBoot}`,
  options: {
    bridge: {
      type: 'string',
      value: 'NAME',
      help: "the hosts' bridge to its network, as br0 or with a VLAN as br0:20",
    },
    tap: { type: 'string', value: 'NAME', help: 'its tap, on hosts whose taps you make yourself' },
    mac: { type: 'string', value: 'MAC', help: 'its MAC address [a random one]' },
    address: { type: 'string', value: 'ADDRESS/BITS', help: 'the address that the guest gives it' },
    model: { type: 'string', choices: nicModels, help: "the device [as the VM's last NIC]" },
    now,
    yes,
    ...rehearsal,
  },
  run: adding((options, operator) => {
    const [mac, address] = [options.value('mac'), options.value('address')];
    return addNic(
      {
        mac: mac === null ? null : parseMac(mac, '--mac'),
        model: options.value('model'),
        bridge: options.value('bridge'),
        tap: options.value('tap'),
        address: address === null ? null : parseAddress(address),
      },
      operator,
    );
  }),
};

export const nicRemove: Command = {
  name: 'nic remove',
  summary: 'take a NIC from the VM at its next boot',
  about: `No other device moves. The first NIC cannot be removed.\n${atNextBoot}`,
  options: { mac: { type: 'string', value: 'MAC', help: 'which one' }, ...rehearsal },
  run: running((options) => removeNic(parseMac(options.needed('mac'), '--mac'))),
};
