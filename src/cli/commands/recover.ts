import { recoverCluster } from '../../operations/members/recover.js';
import type { Command } from '../command.js';
import { consentTo } from '../consent.js';

export const recover: Command = {
  name: 'recover',
  summary: 'continue from one survivor when a majority is lost for good',
  about:
    'Makes the survivor the only member. The VM continues with its guest, or boots from its disks, and may lose\n' +
    'acknowledged writes. It says first what may be lost, and asks. The other members can never rejoin; make sure that\n' +
    'their hosts are off. An interrupted run can be run again.',
  options: {
    from: { type: 'string', value: 'NODE', help: 'the survivor' },
    yes: { type: 'boolean', help: 'do not ask' },
  },
  run(directory, options, output) {
    const from = options.needed('from');
    const confirm = consentTo('To continue', 'nothing was changed', options, output, output.out);
    return recoverCluster(directory, { from, confirm }, output);
  },
};
