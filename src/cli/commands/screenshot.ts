import { writeFileSync } from 'node:fs';

import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError, messageOf } from '../../lib/errors.js';
import { takeScreenshot } from '../../operations/observe/console.js';
import type { Command } from '../command.js';

export const screenshot: Command = {
  name: 'screenshot',
  summary: "save the VM's display as a PNG image",
  about: 'Writes FILE on this machine, wherever the VM runs.',
  operand: 'FILE',
  options: {
    node: {
      type: 'string',
      value: 'NODE',
      help: "this replica's guest, such as a frozen one [the primary's]",
    },
  },
  async run(directory, options, output) {
    const file = options.needed('FILE');
    const image = await takeScreenshot(openCluster(directory), options.value('node'));
    try {
      writeFileSync(file, image, { mode: 0o600, flag: 'wx' });
    } catch (error) {
      throw new FalconError('USAGE', messageOf(error), { cause: error });
    }
    output.out(file);
    return exitCodes.ok;
  },
};
