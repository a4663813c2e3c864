import { exitCodes } from '../../lib/errors.js';
import { reloadConfig } from '../../operations/reload.js';
import type { Command } from '../command.js';

export const reload: Command = {
  name: 'reload',
  summary: 'take over changes of falcon.json, on all hosts',
  about:
    'Compares DIR/falcon.json with what each replica runs with. What needs no restart counts at once. What a replica reads\n' +
    'when it starts is refused, or with --restart taken over by one after the other while the VM serves. Lease times and\n' +
    'durability change through the log, on all members together. What else all must have alike changes only while none of them runs. If\n' +
    'anything is refused, nothing is changed.',
  options: { restart: { type: 'boolean', help: 'start replicas anew where that is needed' } },
  async run(directory, options, output) {
    await reloadConfig(directory, { restart: options.flag('restart') }, output);
    return exitCodes.ok;
  },
};
