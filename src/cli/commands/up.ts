import { startCluster } from '../../operations/start.js';
import type { Command } from '../command.js';

export const up: Command = {
  name: 'up',
  summary: 'start all replicas',
  about:
    'Starts the daemons through cluster/launch and waits until the cluster serves: there is a primary, its gate is\n' +
    'open, and enough guests are ready. If that fails, everything that was started is stopped again.\n' +
    'On hosts of their own it starts those that do not run, also after each boot of the host, and stops none.\n' +
    'A stopped VM is powered on, also if its replicas run already.\n\n' +
    'With --node it brings one replica back into a cluster that runs, and waits until it is a full copy again.\n' +
    'That leaves a stopped VM off.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'start this replica alone' },
    foreground: { type: 'boolean', help: 'stay, and stop the cluster on ctrl-C' },
    'no-wait': { type: 'boolean', help: 'do not wait until the cluster serves' },
    'allow-twin': { type: 'boolean', help: 'start a restored VM although its original runs, or the reverse' },
  },
  async run(directory, options, output) {
    return startCluster(
      directory,
      {
        node: options.value('node'),
        foreground: options.flag('foreground'),
        noWait: options.flag('no-wait'),
        allowTwin: options.flag('allow-twin'),
      },
      output,
    );
  },
};
