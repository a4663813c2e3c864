import { resolve } from 'node:path';

import { backUp } from '../../operations/backup.js';
import type { Command } from '../command.js';

export const backup: Command = {
  name: 'backup',
  summary: "write crash-consistent images of the VM's disks while it runs",
  about:
    'Writes the disks to FILE, and FILE.1 and so on for further ones, as they were at one instant. The images contain all that\n' +
    'the guest had flushed before the command began. They have mode 0600, and get their names only when complete.\n\n' +
    'It reads a backup replica that protection does not need, or else the primary, and writes the images on that host.\n' +
    "What the guest overwrites meanwhile is kept in that replica's directory. One backup of a VM runs at a time.",
  options: {
    to: { type: 'string', value: 'FILE', help: 'the image; it must not exist' },
    node: { type: 'string', value: 'NODE', help: 'whose disks [a spare backup, else the primary]' },
    format: { type: 'string', choices: ['qcow2', 'raw'], fallback: 'qcow2', help: 'of the images' },
    'no-sync': {
      type: 'boolean',
      help: "read the replica's disks as they are: they may lack acknowledged writes",
    },
  },
  async run(directory, options, output) {
    const params = {
      to: resolve(options.needed('to')),
      node: options.value('node'),
      format: options.value('format') === 'raw' ? 'raw' : 'qcow2',
      sync: !options.flag('no-sync'),
    } as const;
    return backUp(directory, params, output);
  },
};
