import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { addMember } from '../../operations/members/member-add.js';
import type { Command } from '../command.js';

export const memberAdd: Command = {
  name: 'member add',
  summary: 'add a member while the VM runs',
  about:
    'The new member first follows the log without a vote. Once it has caught up it votes, and receives its initial sync.\n' +
    'Open connections are kept. An even number of members tolerates no more failures than one fewer, so add two.\n' +
    'An interrupted run can be run again with the same --node or --host.\n\n' +
    'HOST is optional, and means --host HOST:\n' +
    '  falcon member add DIR --witness root@h3',
  operand: 'HOST',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: "its name [the machine's, or the first free one of h1, h2, ...]",
    },
    host: {
      type: 'string',
      value: 'HOST[=ADDRESS]',
      help: 'its ssh destination, if the replicas run on separate machines',
    },
    witness: { type: 'boolean', help: 'it votes and stores the log, and runs no guest' },
    check: { type: 'boolean', help: 'only rehearse on its host, and over its paths to the members' },
    unchecked: { type: 'boolean', help: 'only warn of firewall policies and a lack of memory' },
  },
  async run(directory, options, output) {
    if (options.value('HOST') !== null && options.value('host') !== null)
      throw new FalconError('USAGE', 'name one host, with or without --host');
    const params = {
      node: options.value('node'),
      host: options.value('host') ?? options.value('HOST'),
      witness: options.flag('witness'),
      check: options.flag('check'),
      unchecked: options.flag('unchecked'),
    };
    using interrupt = new Interrupt();
    return await addMember(directory, params, interrupt, output);
  },
};
