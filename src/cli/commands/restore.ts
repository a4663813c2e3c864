import { existsSync } from 'node:fs';

import { exitCodes, FalconError } from '../../lib/errors.js';
import { restoreVm, verifyArchive } from '../../operations/create/restore.js';
import type { Command } from '../command.js';
import {
  clusterOptions,
  clusterSpecOf,
  describeMachine,
  machineOptions,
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
    'start it beside its original.\n\n' +
    'FILE may be a repository on this machine: its newest point is restored, or the one that --at chooses.\n' +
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
      await verifyArchive(requireHere(directory), output, choiceOf(options, output));
      return exitCodes.ok;
    }
    const { qemu, accelerator, cpuModel } = describeMachine(options);
    const count = options.value('nodes');
    await restoreVm(
      directory,
      {
        file: requireHere(options.needed('FILE')),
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
function requireHere(file: string): string {
  const host = existsSync(file) ? undefined : /^([^/]+):\//.exec(file)?.[1];
  if (host === undefined) return file;
  throw new FalconError(
    'USAGE',
    `the repository is on ${host}: restore it there, or copy it to this machine`,
  );
}
