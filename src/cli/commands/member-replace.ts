import { exitCodes } from '../../lib/errors.js';
import { replaceMember } from '../../operations/members/replace.js';
import type { Command } from '../command.js';

export const memberReplace: Command = {
  name: 'member replace',
  summary: 'replace a member whose host or disk is lost, or move one',
  about:
    'The member keeps its name and its vote. The new host starts empty: it fetches the log from the primary\n' +
    'before it votes, and then gets an initial sync. The old host can never rejoin. Start the new one with\n' +
    '--start, or later with `falcon up DIR --node NODE`.\n\n' +
    'With --stop it moves a running replica. The old one is stopped once the new host has passed the rehearsal,\n' +
    'and is restarted if the replacement fails. An interrupted replacement can be run again.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the member' },
    host: {
      type: 'string',
      value: 'HOST[=ADDRESS]',
      help: 'the new host as an ssh destination [the same host]',
    },
    stop: { type: 'boolean', help: 'stop the member first, if it is running' },
    start: { type: 'boolean', help: 'start it there at once, as falcon up --node does' },
    address: { type: 'string', value: 'ADDRESS', help: "the new host's address [unchanged]" },
    check: { type: 'boolean', help: 'only rehearse on the new host, and over its paths to the members' },
    unchecked: {
      type: 'boolean',
      help: 'only warn of firewall policies, a lack of memory and missing programs',
    },
  },
  async run(directory, options, output) {
    const params = {
      node: options.needed('node'),
      host: options.value('host'),
      address: options.value('address'),
      stop: options.flag('stop'),
      start: options.flag('start'),
      check: options.flag('check'),
      unchecked: options.flag('unchecked'),
    };
    await replaceMember(directory, params, output);
    return exitCodes.ok;
  },
};
