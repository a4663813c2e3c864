import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes } from '../../lib/errors.js';
import { restartVm } from '../../operations/lifecycle/restart-vm.js';
import type { Command } from '../command.js';
import { parseTimeout } from './down.js';

export const reboot: Command = {
  name: 'reboot',
  summary: 'shut the guest down and boot it again',
  about:
    'Presses the power button of the VM, waits for the guest to shut down, and boots it. It returns when the boot has\n' +
    'begun. A guest that does not shut down keeps running; falcon reset forces it.',
  options: {
    timeout: {
      type: 'string',
      value: 'SECONDS',
      fallback: String(bounds.guestShutdownMs / 1000),
      help: 'fail if the guest has not shut down by then',
    },
  },
  async run(directory, options, output) {
    const timeoutMs = parseTimeout(options.needed('timeout'));
    await restartVm(openCluster(directory), { how: 'reboot', timeoutMs }, output);
    output.out('the VM is booting');
    return exitCodes.ok;
  },
};

export const reset: Command = {
  name: 'reset',
  summary: 'reset the VM at once, like its reset button',
  about:
    'The guest does not shut down, and loses what it has not flushed to its disks. Returns when the boot has begun.',
  options: {},
  async run(directory, _options, output) {
    await restartVm(openCluster(directory), { how: 'reset', timeoutMs: bounds.guestShutdownMs }, output);
    output.out('the VM is booting');
    return exitCodes.ok;
  },
};
