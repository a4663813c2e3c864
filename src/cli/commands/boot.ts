import { createInterface } from 'node:readline/promises';

import { exitCodes, FalconError } from '../../lib/errors.js';
import { forceBoot } from '../../operations/boot.js';
import type { Command, Output } from '../command.js';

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
      : (names: readonly string[]) => consent(names, output);
    await forceBoot(directory, { node: options.value('node'), from: options.value('from'), confirm }, output);
    return exitCodes.ok;
  },
};

/** Errors: USAGE without a terminal, INTERRUPTED if the answer is another. */
async function consent(names: readonly string[], output: Output): Promise<void> {
  if (!process.stdin.isTTY)
    throw new FalconError('USAGE', '--yes is missing, and there is no terminal to ask on');
  const wanted = names.join(' ');
  output.say(`To give it up, type ${wanted}:`);
  const lines = createInterface({ input: process.stdin });
  const closed = new Promise<string>((resolve) => lines.once('close', () => resolve('')));
  const answer = await Promise.race([lines.question(''), closed]);
  lines.close();
  if (answer.trim() !== wanted) throw new FalconError('INTERRUPTED', 'nothing was given up');
}
