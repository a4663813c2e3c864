import { resolve } from 'node:path';
import type { Writable } from 'node:stream';

import { FalconError } from '../../lib/errors.js';
import { backUp } from '../../operations/backup/backup.js';
import type { Command, Options } from '../command.js';

export const backup: Command = {
  name: 'backup',
  summary: "write crash-consistent images of the VM's disks while it runs",
  about:
    'Writes the disks to FILE, and FILE.1 and so on for further ones, as they were at one instant. The images contain all that\n' +
    'the guest had flushed before the command began. They have mode 0600, and get their names only when complete.\n' +
    "FILE.manifest.json describes the VM and has the checksums; the VM's kernel, UEFI variables and CD-ROM images go\n" +
    'beside it. falcon restore needs all of these files.\n\n' +
    'It reads a backup replica that protection does not need, or else the primary, and writes the files on that host,\n' +
    'or with --download on this machine.\n' +
    "What the guest overwrites meanwhile is kept in that replica's directory. One backup of a VM runs at a time.",
  options: {
    to: { type: 'string', value: 'FILE', help: 'the image; it must not exist' },
    download: { type: 'boolean', help: 'FILE is on this machine: fetch the backup over ssh' },
    node: { type: 'string', value: 'NODE', help: 'whose disks [a spare backup, else the primary]' },
    format: { type: 'string', choices: ['qcow2', 'raw'], fallback: 'qcow2', help: 'of the images' },
    'no-sync': {
      type: 'boolean',
      help: "read the replica's disks as they are: they may lack acknowledged writes",
    },
    stream: { type: 'boolean', help: "write to standard output; --download runs this on the replica's host" },
  },
  async run(directory, options, output) {
    const params = {
      to: options.flag('stream') ? standardOutput(options) : resolve(options.needed('to')),
      download: options.flag('download'),
      node: options.value('node'),
      format: options.value('format') === 'raw' ? 'raw' : 'qcow2',
      sync: !options.flag('no-sync'),
    } as const;
    return backUp(directory, params, output);
  },
};

/** Errors: USAGE. */
function standardOutput(options: Options): Writable {
  if (process.stdout.isTTY || options.value('to') !== null || options.value('node') === null)
    throw new FalconError('USAGE', '--stream needs --node and a pipe, and does not go with --to');
  // A reader that leaves must not end this process before the snapshot is removed.
  return process.stdout.removeAllListeners('error').on('error', () => undefined);
}
