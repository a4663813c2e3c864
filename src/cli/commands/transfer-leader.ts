import { nodeNamed } from '../../api/directory/cluster.js';
import { openCluster, statusOf } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import { transferLeadership } from '../../operations/lifecycle/transfer-leader.js';
import type { Command } from '../command.js';

export const transferLeader: Command = {
  name: 'transfer-leader',
  summary: 'make another replica the primary',
  about:
    'Hands leadership to another replica without losing data or connections. A transfer that cannot finish\n' +
    'within an election timeout is aborted, and the old primary keeps serving.',
  options: {
    to: {
      type: 'string',
      value: 'NODE',
      help: 'the new primary [chosen by the current one]',
    },
    from: {
      type: 'string',
      value: 'NODE',
      help: 'do nothing unless this replica is the primary',
    },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    const to = options.value('to');
    if (to !== null) nodeNamed(place.config, to);
    const from = options.value('from');
    if (from !== null && (await statusOf(place, from)).role !== 'primary') {
      output.out(`${from} does not lead`);
      return exitCodes.ok;
    }
    const done = await transferLeadership(place, to, from, output);
    if (!done.transferred) output.out(`${to} is the primary already`);
    else output.out(`${done.from} has transferred leadership${to === null ? '' : ` to ${to}`}`);
    return exitCodes.ok;
  },
};
