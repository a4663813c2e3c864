import { exitCodes } from '../../lib/errors.js';
import { forceBoot } from '../../operations/lifecycle/boot.js';
import type { Command } from '../command.js';
import { consentTo } from '../consent.js';

export const boot: Command = {
  name: 'boot',
  summary: 'stop waiting for a lost member and continue without it; may lose data',
  about:
    'When no reachable replica is known to have the newest state, the VM waits for the members that may have\n' +
    'it. This command discards their state: what only they hold is lost, and they stop their guests when they\n' +
    'return. It first lists what may be lost, and asks.\n\n' +
    'If an out-of-sync guest is left, the VM resumes from it: the newest, or that of --from. Otherwise the VM\n' +
    'boots.',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: "discard only this member's state, and keep waiting for the others",
    },
    from: {
      type: 'string',
      value: 'NODE',
      help: "resume from this member's guest, or boot from its disks, even if outdated [the newest]",
    },
    yes: { type: 'boolean', help: 'do not ask' },
  },
  async run(directory, options, output) {
    const confirm = consentTo('To discard it', 'nothing was discarded', options, output);
    await forceBoot(directory, { node: options.value('node'), from: options.value('from'), confirm }, output);
    return exitCodes.ok;
  },
};
