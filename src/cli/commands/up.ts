import { FalconError } from '../../lib/errors.js';
import { sleep } from '../../lib/time.js';
import { startCluster } from '../../operations/lifecycle/start.js';
import { promote } from '../../operations/revert/promote.js';
import type { Command } from '../command.js';

export const up: Command = {
  name: 'up',
  summary: 'start all replicas and power the VM on',
  about:
    'Starts the daemons and waits until the VM serves. A stopped VM is powered on, even if its replicas are\n' +
    'running. If replicas on this machine fail to start, all that were started are stopped again. On separate\n' +
    'hosts it starts those that are not running, enables them at boot, and stops none.\n\n' +
    'With --node it starts one replica of a running cluster and waits until its resync is complete. That\n' +
    'leaves a stopped VM off.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'start this replica alone' },
    foreground: { type: 'boolean', help: 'stay in the foreground, and stop the cluster on ctrl-C' },
    'no-wait': { type: 'boolean', help: 'do not wait until the cluster serves' },
    'allow-twin': { type: 'boolean', help: 'start a restored VM although its original runs, or the reverse' },
    promote: {
      type: 'boolean',
      help: 'start a standby at its newest point, with the repository and its schedule',
    },
  },
  async run(directory, options, output) {
    const [node, allowTwin] = [options.value('node'), options.flag('allow-twin')];
    if (options.flag('promote') && node !== null)
      throw new FalconError('USAGE', '--promote starts the whole VM: it cannot be used with --node');
    const waitMs = options.flag('promote') ? await promote(directory, allowTwin, output) : 0;
    if (waitMs > 0) {
      output.say(
        `waiting ${Math.ceil(waitMs / 1000)} s, in which a first site that still runs stops serving`,
      );
      await sleep(waitMs);
    }
    return startCluster(
      directory,
      {
        node,
        foreground: options.flag('foreground'),
        noWait: options.flag('no-wait'),
        allowTwin,
      },
      output,
    );
  },
};
