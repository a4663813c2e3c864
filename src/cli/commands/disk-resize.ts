import { exitCodes } from '../../lib/errors.js';
import { parseSize } from '../../lib/typed-values.js';
import { resizeDisk } from '../../operations/resize.js';
import type { Command } from '../command.js';

export const diskResize: Command = {
  name: 'disk resize',
  summary: 'make a disk of the VM larger while it runs',
  about:
    'Every host makes room first, then each guest hears of the new size; what it makes of it is its own affair (growpart,\n' +
    'resize2fs). A host that is away follows when it returns. Block devices are made larger on each host before.',
  options: {
    disk: { type: 'string', value: 'NAME', help: 'which one, if there are several' },
    size: { type: 'string', value: 'SIZE', help: 'its new size, like 40G' },
  },
  async run(directory, options, output) {
    const size = options.needed('size');
    const { disk, grown, absent } = await resizeDisk(directory, {
      disk: options.value('disk'),
      sizeMiB: parseSize(size, '--size'),
    });
    output.out(`${disk} has ${size} on ${grown.join(', ')}`);
    for (const node of absent) output.out(`${node} is unreachable, and grows its disk when it returns`);
    return exitCodes.ok;
  },
};
