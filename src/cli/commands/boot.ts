import { exitCodes } from '../../lib/errors.js';
import { forceBoot } from '../../operations/boot.js';
import type { Command } from '../command.js';
import { askToType } from '../consent.js';

export const boot: Command = {
  name: 'boot',
  summary: 'boot the VM anew, and give up a copy that cannot be reached',
  about:
    'When no replica that can be reached has a guest, the VM waits for those that may have the last whole copy of it.\n' +
    'This gives their copies up: the VM boots anew, with an empty memory, and what only they know is lost. They end their\n' +
    'guests when they come back. It says first what may be lost, and asks.\n' +
    'When a guest is left that lacks what clients know, the VM goes on with that one: the newest, or the one of --from.',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: "give up this member's copy alone, and wait for the others",
    },
    from: {
      type: 'string',
      value: 'NODE',
      help: "go on with this member's guest, or boot from its disks, whatever they lack [the newest that is left]",
    },
    yes: { type: 'boolean', help: 'do not ask' },
  },
  async run(directory, options, output) {
    const confirm = options.flag('yes')
      ? () => Promise.resolve()
      : (names: readonly string[]) =>
          askToType(
            { purpose: 'To give it up', wanted: names.join(' '), declined: 'nothing was given up' },
            output,
          );
    await forceBoot(directory, { node: options.value('node'), from: options.value('from'), confirm }, output);
    return exitCodes.ok;
  },
};
