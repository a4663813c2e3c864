import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { ejectMedium, insertMedium } from '../../operations/hardware/cdrom.js';
import { bootRescue, cancelRescue } from '../../operations/lifecycle/rescue.js';
import type { Command } from '../command.js';
import { parseTimeout } from './down.js';

const drive = { type: 'string', value: 'NAME', help: 'the drive, if there are several' } as const;

export const cdromInsert: Command = {
  name: 'cdrom insert',
  summary: 'insert an ISO image while the VM runs',
  about:
    'Copies the image to all hosts, and replaces the one in the drive. The VM stays protected. Run it again to copy\n' +
    'the image to a host that was unreachable.',
  options: { iso: { type: 'string', value: 'FILE', help: 'the image' }, drive },
  async run(directory, options, output) {
    const params = { iso: options.needed('iso'), drive: options.value('drive') };
    const result = await insertMedium(directory, params, output);
    output.out(`${result.drive} has the image`);
    for (const node of result.absent)
      output.out(`${node} is unreachable; run this command again when it returns, so that it gets the image`);
    return exitCodes.ok;
  },
};

export const cdromEject: Command = {
  name: 'cdrom eject',
  summary: 'eject the ISO image while the VM runs',
  about:
    'It is ejected even if the guest has it mounted. The hosts delete their copies, and later backups omit it.',
  options: { drive },
  async run(directory, options, output) {
    const result = await ejectMedium(directory, { drive: options.value('drive') }, output);
    output.out(`${result.drive} is empty`);
    for (const node of result.absent) output.out(`${node} is unreachable, and follows when it returns`);
    return exitCodes.ok;
  },
};

export const rescue: Command = {
  name: 'rescue',
  summary: 'boot the VM once from an ISO image',
  about:
    'Copies the image to all hosts, shuts the guest down, and boots the image from an extra drive. The VM needs no\n' +
    'drive of its own, and stays protected. The boot after that is from its disks again.',
  options: {
    iso: { type: 'string', value: 'FILE', help: 'a bootable image' },
    force: { type: 'boolean', help: 'reset the VM instead of shutting the guest down' },
    timeout: {
      type: 'string',
      value: 'SECONDS',
      fallback: String(bounds.guestShutdownMs / 1000),
      help: 'fail if the guest has not shut down by then',
    },
    cancel: { type: 'boolean', help: 'drop the image that an interrupted run has left for the next boot' },
  },
  async run(directory, options, output) {
    const iso = options.value('iso');
    if (options.flag('cancel') !== (iso === null)) throw new FalconError('USAGE', 'give --iso or --cancel');
    if (iso === null) await cancelRescue(directory, output);
    else {
      const timeoutMs = parseTimeout(options.needed('timeout'));
      await bootRescue(
        directory,
        { iso, how: options.flag('force') ? 'reset' : 'reboot', timeoutMs },
        output,
      );
    }
    output.out(
      iso === null ? 'the next boot is from the disks' : 'the VM is booting the image; see falcon console',
    );
    return exitCodes.ok;
  },
};
