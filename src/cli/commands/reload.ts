import { exitCodes } from '../../lib/errors.js';
import { reloadConfig } from '../../operations/lifecycle/reload.js';
import type { Command } from '../command.js';

export const reload: Command = {
  name: 'reload',
  summary: 'apply falcon.json and the secret to all hosts',
  about:
    "Compares DIR/falcon.json with each replica's running configuration. Changes that need no restart apply\n" +
    'at once. Those that need one are refused, or with --restart applied by a rolling restart. Lease times\n' +
    'and durability change through the log, on all members together. Other cluster-wide settings change only\n' +
    'while all replicas are stopped. Each host rehearses the change first. If any is refused, nothing is changed.\n\n' +
    "A member's address and port, and DIR/secret, change with --restart while the VM serves. Run the command\n" +
    'again if it was interrupted.',
  options: {
    restart: { type: 'boolean', help: 'restart replicas where a change needs it' },
    check: { type: 'boolean', help: 'only rehearse the change on all hosts' },
    'new-secret': { type: 'boolean', help: 'replace DIR/secret with a random one first' },
  },
  async run(directory, options, output) {
    await reloadConfig(
      directory,
      {
        restart: options.flag('restart'),
        newSecret: options.flag('new-secret'),
        check: options.flag('check'),
      },
      output,
    );
    return exitCodes.ok;
  },
};
