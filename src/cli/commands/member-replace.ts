import { exitCodes } from '../../lib/errors.js';
import { replaceMember } from '../../operations/replace.js';
import type { Command } from '../command.js';

export const memberReplace: Command = {
  name: 'member replace',
  summary: 'put an empty host in the place of a member whose host or disk is lost',
  about:
    'The member keeps its name and its vote; what it had promised and stored is gone, so the new one fetches the log from\n' +
    'the primary before it votes, and is then made a copy. The old host is not let in again. Start the new one with --start,\n' +
    'or later with `falcon up DIR --node NODE`.\n\n' +
    'With --stop it moves a replica that runs to another host: the old one is ended when the new host is known to take\n' +
    'it, and is started again if that fails. An interrupted replacement can be run again.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the member' },
    host: {
      type: 'string',
      value: 'HOST[=ADDRESS]',
      help: 'the new machine, as ssh takes it, for replicas on machines of their own [the one that it was on]',
    },
    stop: { type: 'boolean', help: 'end the member first, if it runs' },
    start: { type: 'boolean', help: 'start it there at once, as falcon up --node does' },
    address: { type: 'string', value: 'ADDRESS', help: "the new host's address; without it the old one's" },
  },
  async run(directory, options, output) {
    const params = {
      node: options.needed('node'),
      host: options.value('host'),
      address: options.value('address'),
      stop: options.flag('stop'),
      start: options.flag('start'),
    };
    await replaceMember(directory, params, output);
    return exitCodes.ok;
  },
};
