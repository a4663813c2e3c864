import { type ArchiveTarget, parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import { takeSnapshot } from '../../operations/archive/snapshot.js';
import { bootReverted, revertVm } from '../../operations/revert/revert.js';
import type { Command, Options } from '../command.js';
import { consentTo } from '../consent.js';
import { parseChoice } from '../repository-options.js';
import { cutAfterOf, cutOptions } from './down.js';

const repository = {
  type: 'string',
  value: 'TARGET',
  help: "a directory, or [USER@]HOST:/DIRECTORY [the VM's repositories]",
} as const;

export const snapshot: Command = {
  name: 'snapshot',
  summary: "save the VM's disks as a named point",
  about:
    'Adds a point with the disks, UEFI variables and TPM to a repository, while the VM serves and stays protected. It holds\n' +
    'no memory. The first point of a repository is full, and later ones hold what has changed.\n\n' +
    "It goes to the schedule's repository, or without a schedule to every server, and is kept until falcon points remove.\n" +
    'falcon revert and --at take its NAME, which no other point of the VM may have.',
  operand: 'NAME',
  options: { repository },
  async run(directory, options, output) {
    const params = { name: options.needed('NAME'), repository: repositoryOf(options) };
    await takeSnapshot(openCluster(directory), params, output);
    return exitCodes.ok;
  },
};

export const revert: Command = {
  name: 'revert',
  summary: 'return the VM to a snapshot or another point, and boot it',
  about:
    'POINT is a name, an age such as 2h, or a time. The command says what is lost, and asks. It checks the point and the\n' +
    "hosts' free space while the guest runs. Then it shuts the guest down, saves the present disks as a named point, writes\n" +
    'what differs, adds a point of the result, and boots the VM. The VM gets the set of disks that the point has. Its hosts,\n' +
    'other hardware, name and schedule stay.\n\n' +
    'If it fails or is killed, the VM boots with its old disks or the new ones. Run it again then.',
  operand: 'POINT',
  options: {
    repository,
    check: { type: 'boolean', help: 'verify the point, try all that the revert needs, and change nothing' },
    'no-undo': { type: 'boolean', help: 'do not save the present disks, so the revert cannot be undone' },
    ...cutOptions,
    yes: { type: 'boolean', help: 'do not ask' },
  },
  run(directory, options, output) {
    const confirm = consentTo('To revert it', 'nothing was reverted', options, output);
    return revertVm(
      directory,
      {
        point: parseChoice(options.needed('POINT'), 'POINT', output),
        repository: repositoryOf(options),
        check: options.flag('check'),
        noUndo: options.flag('no-undo'),
        cutAfterMs: cutAfterOf(options),
        confirm,
        boot: bootReverted,
      },
      output,
    );
  },
};

function repositoryOf(options: Options): ArchiveTarget | undefined {
  const given = options.value('repository');
  return given === null ? undefined : parseTarget(given);
}
