import { exitCodes } from '../../lib/errors.js';
import { restartCluster } from '../../operations/restart.js';
import type { Command } from '../command.js';

export const restart: Command = {
  name: 'restart',
  summary: 'start replicas anew, one after the other, while the VM serves',
  about:
    'Each hands over if it leads, ends, starts, and is a full copy again before the next one ends. So a cluster is upgraded:\n' +
    'install the new package on all hosts, then restart. What could not go on with the others is refused before anything ends.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'this replica alone' },
    outdated: { type: 'boolean', help: 'only those that run another version than their host has installed' },
  },
  async run(directory, options, output) {
    await restartCluster(
      directory,
      { node: options.value('node'), outdated: options.flag('outdated') },
      output,
    );
    return exitCodes.ok;
  },
};
