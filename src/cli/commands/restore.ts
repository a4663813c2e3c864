import { exitCodes, FalconError } from '../../lib/errors.js';
import { lacksPrefix } from '../../lib/typed-values.js';
import type { CloneParams } from '../../operations/create/clone.js';
import { restoreVm, verifyArchive } from '../../operations/create/restore.js';
import type { Command, Options, Output } from '../command.js';
import {
  addressOf,
  clusterOptions,
  clusterSpecOf,
  describeMachine,
  machineOptions,
  nameServersOf,
  storageOption,
} from '../new-cluster.js';
import { atOption, choiceOf } from '../repository-options.js';

const { nodes, name, durability } = clusterOptions;
const { backups } = machineOptions;
const saved = '[as in the backup]';

export const restore: Command = {
  name: 'restore',
  summary: 'make a cluster directory from a backup',
  about:
    'Verifies the backup that falcon backup wrote to FILE, and makes the same VM in DIR: its disks, virtual hardware and\n' +
    'addresses. The options choose its hosts, as those of falcon init do. The VM is not started, and falcon up refuses to\n' +
    'start it beside its original, unless it is a clone.\n\n' +
    "FILE may be a repository, also as [USER@]HOST:/DIRECTORY, or a VM's directory: its newest point is restored, or the\n" +
    'one that --at chooses.\n' +
    'falcon restore FILE --check only verifies a backup. With DIR it also rehearses on the hosts.',
  operand: 'FILE',
  creates: true,
  options: {
    check: {
      type: 'boolean',
      help: 'verify the backup, with DIR also rehearse on the hosts, and restore nothing',
    },
    salvage: {
      type: 'boolean',
      help: 'restore what can be read of a damaged backup, and list what is doubtful',
    },
    clone: {
      type: 'boolean',
      help: 'give the VM new MAC addresses, a new UUID and the name of DIR, and rewrite its cloud-init seed',
    },
    address: {
      type: 'string',
      value: 'ADDRESS/BITS',
      help: `with --clone: the only IPv4 address that it may use ${saved}`,
    },
    gateway: {
      type: 'string',
      value: 'ADDRESS',
      help: `with --clone, for cloud-init: its default gateway ${saved}`,
    },
    dns: {
      type: 'string',
      multiple: true,
      value: 'ADDRESS',
      help: `with --clone, for cloud-init: its name servers, with commas between them ${saved}`,
    },
    ...atOption,
    ...clusterOptions,
    ...storageOption,
    nodes: { type: 'string', choices: nodes.choices, help: `${nodes.help} ${saved}` },
    name: { type: 'string', value: name.value, help: `${name.help} ${saved}` },
    durability: { type: 'string', choices: durability.choices, help: `${durability.help} ${saved}` },
    release: { ...clusterOptions.release, help: clusterOptions.release.help.replace(/\[.*/, saved) },
    ...machineOptions,
    backups: { type: 'string', choices: backups.choices, help: `${backups.help} ${saved}` },
  },
  async run(directory, options, output) {
    if (options.flag('check') && options.value('FILE') === null) {
      if (options.flag('salvage')) throw new FalconError('USAGE', '--salvage does not go with --check');
      await verifyArchive(directory, output, choiceOf(options, output));
      return exitCodes.ok;
    }
    const { qemu, accelerator, cpuModel } = describeMachine(options);
    const count = options.value('nodes');
    await restoreVm(
      directory,
      {
        file: options.needed('FILE'),
        clone: cloneParamsOf(options, output),
        at: choiceOf(options, output),
        salvage: options.flag('salvage'),
        check: options.flag('check'),
        cluster: {
          ...clusterSpecOf(options, ''),
          name: options.value('name'),
          nodes: count === null ? null : Number(count),
        },
        machine: { qemu, accelerator, cpuModel, backups: options.value('backups') },
      },
      output,
    );
    return exitCodes.ok;
  },
};

/** Errors: USAGE. */
function cloneParamsOf(options: Options, output: Output): CloneParams | undefined {
  const hasAddress = options.value('address') !== null;
  const [gateway, dns] = [options.value('gateway'), nameServersOf(options)];
  const given = hasAddress ? 'address' : gateway !== null ? 'gateway' : dns.length > 0 ? 'dns' : null;
  if (given !== null && !options.flag('clone')) throw new FalconError('USAGE', `--${given} needs --clone`);
  if (lacksPrefix(options.value('address') ?? ''))
    output.say('--address has no prefix or netmask: assuming /24');
  return options.flag('clone')
    ? { address: hasAddress ? addressOf(options) : null, gateway, dns }
    : undefined;
}
