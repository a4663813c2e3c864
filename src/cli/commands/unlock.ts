import { exitCodes } from '../../lib/errors.js';
import { breakLock } from '../../operations/lifecycle/unlock.js';
import type { Command } from '../command.js';

export const unlock: Command = {
  name: 'unlock',
  summary: "take the VM's lock away from a command that hangs",
  about:
    'One command at a time changes a VM, and holds its lock meanwhile. This ends that lock on all hosts that can be reached.\n' +
    'They refuse all further steps of the command, which is then as if it had been killed. The guest is not affected.',
  options: {},
  async run(directory, _options, output) {
    await breakLock(directory, output);
    return exitCodes.ok;
  },
};
