import { exitCodes } from '../../lib/errors.js';
import { restartCluster } from '../../operations/lifecycle/restart.js';
import type { Command } from '../command.js';

export const restart: Command = {
  name: 'restart',
  summary: 'restart the replicas one by one; the VM keeps running',
  about:
    'Each replica hands over if it is the primary, restarts, and completes its resync before the next one\n' +
    'stops. To upgrade, install the new package on all hosts and run this command. An incompatible release is\n' +
    'refused before anything stops.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'this replica alone' },
    outdated: { type: 'boolean', help: 'only replicas that do not run the installed Falcon and QEMU' },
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
