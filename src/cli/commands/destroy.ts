import { exitCodes } from '../../lib/errors.js';
import { destroyVm } from '../../operations/lifecycle/destroy.js';
import type { Command } from '../command.js';
import { consentTo } from '../consent.js';

export const destroy: Command = {
  name: 'destroy',
  summary: 'stop a VM and remove it from all its hosts',
  about:
    "Shows what it removes, and asks for the cluster's name. Then it stops the VM, and removes its disk images, logs and\n" +
    'configuration from every host, and DIR last. Files and devices that nodes[].disks names stay, and so do your other\n' +
    'files in DIR. If it is interrupted, run it again.',
  options: {
    without: { type: 'string', multiple: true, value: 'NODE', help: 'skip a host that is lost for good' },
    yes: { type: 'boolean', help: 'do not ask' },
  },
  async run(directory, options, output) {
    const confirm = consentTo('To destroy it', 'nothing was removed', options, output);
    await destroyVm(directory, { without: options.all('without'), confirm }, output);
    return exitCodes.ok;
  },
};
