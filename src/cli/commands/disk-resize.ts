import { exitCodes } from '../../lib/errors.js';
import { parseSize } from '../../lib/typed-values.js';
import { resizeDisk } from '../../operations/hardware/resize.js';
import type { Command } from '../command.js';

export const diskResize: Command = {
  name: 'disk resize',
  summary: 'grow a disk while the VM runs',
  about:
    'Checks that every host has room, then grows the disk and notifies the guest. Grow partitions and file\n' +
    'systems inside the guest yourself (growpart, resize2fs). An unreachable host follows when it returns.\n' +
    'Grow block devices on each host first.',
  options: {
    disk: { type: 'string', value: 'NAME', help: 'the disk, if there are several' },
    size: { type: 'string', value: 'SIZE', help: 'its new size, like 40G' },
  },
  async run(directory, options, output) {
    const size = options.needed('size');
    const params = { disk: options.value('disk'), sizeMiB: parseSize(size, '--size') };
    const { disk, grown, absent } = await resizeDisk(directory, params, output);
    output.out(`${disk} has ${size} on ${grown.join(', ')}`);
    for (const node of absent) output.out(`${node} is unreachable, and grows its disk when it returns`);
    return exitCodes.ok;
  },
};
