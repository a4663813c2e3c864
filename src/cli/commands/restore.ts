import { existsSync } from 'node:fs';

import { exitCodes, FalconError } from '../../lib/errors.js';
import { restoreVm, verifyBackup } from '../../operations/create/restore.js';
import type { Command } from '../command.js';
import { clusterOptions, clusterSpecOf, describeMachine, machineOptions } from '../new-cluster.js';
import { atOption, timeOf } from '../repository-options.js';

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
    'falcon restore FILE --check only verifies a backup.',
  operand: 'FILE',
  creates: true,
  options: {
    check: { type: 'boolean', help: 'verify the backup, and restore nothing' },
    ...atOption,
    ...clusterOptions,
    nodes: { type: 'string', choices: nodes.choices, help: `${nodes.help} ${saved}` },
    name: { type: 'string', value: name.value, help: `${name.help} ${saved}` },
    durability: { type: 'string', choices: durability.choices, help: `${durability.help} ${saved}` },
    ...machineOptions,
    backups: { type: 'string', choices: backups.choices, help: `${backups.help} ${saved}` },
  },
  async run(directory, options, output) {
    if (options.flag('check')) {
      if (options.value('FILE') !== null) throw new FalconError('USAGE', '--check takes FILE alone');
      await verifyBackup(requireHere(directory), output, timeOf(options));
      return exitCodes.ok;
    }
    const { qemu, accelerator, cpuModel } = describeMachine(options);
    const count = options.value('nodes');
    await restoreVm(
      directory,
      {
        file: requireHere(options.needed('FILE')),
        at: timeOf(options),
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
