import { exitCodes } from '../../lib/errors.js';
import { removeMember } from '../../operations/members/member-remove.js';
import type { Command } from '../command.js';

export const memberRemove: Command = {
  name: 'member remove',
  summary: 'remove a member while the VM runs',
  about:
    'A primary transfers leadership first. The removal is refused if the remaining members would have no majority, or too few\n' +
    'backups in sync. The member is then stopped and never admitted again; its data is renamed, not deleted.\n' +
    'An interrupted run can be run again.',
  options: { node: { type: 'string', value: 'NODE', help: 'the member; its host may be lost' } },
  async run(directory, options, output) {
    await removeMember(directory, options.needed('node'), output);
    return exitCodes.ok;
  },
};
