import { recoverCluster } from '../../operations/members/recover.js';
import type { Command } from '../command.js';
import { askToType } from '../consent.js';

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
    const confirm = (): Promise<void> =>
      options.flag('yes')
        ? Promise.resolve()
        : askToType({ purpose: 'To continue', wanted: from, declined: 'nothing was changed' }, output);
    return recoverCluster(directory, { from, confirm }, output);
  },
};
