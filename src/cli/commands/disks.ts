import { resolve } from 'node:path';

import { exitCodes, FalconError } from '../../lib/errors.js';
import { parseNodePath } from '../../lib/typed-values.js';
import { removeDiskAtBoot } from '../../operations/hardware/remove-disk.js';
import { type Destination, moveDisks } from '../../operations/lifecycle/move-disks.js';
import type { Command, Options } from '../command.js';

export const diskMove: Command = {
  name: 'disk move',
  summary: "move the VM's disks to other storage while it runs",
  about:
    'One host at a time: its replica restarts with empty disks in the new place, and is resynced from the primary.\n' +
    'With two servers the VM is unprotected meanwhile. The former images stay until you delete them.\n' +
    'Run the command again to continue an interrupted move.',
  options: {
    storage: { type: 'string', value: 'DIR', help: 'move all disks below this directory of each host' },
    'no-storage': { type: 'boolean', help: "move all disks into the node's directory" },
    node: { type: 'string', multiple: true, value: 'NAME', help: 'with either: only on this host [on all]' },
    path: {
      type: 'string',
      multiple: true,
      value: 'NODE=PATH',
      help: "move one disk to a new file or an empty block device on that node's host",
    },
    disk: { type: 'string', value: 'NAME', help: 'with --path: the disk, if there are several' },
    check: { type: 'boolean', help: 'only rehearse the move on every host' },
  },
  async run(directory, options, output) {
    await moveDisks(directory, { destination: destinationOf(options), check: options.flag('check') }, output);
    return exitCodes.ok;
  },
};

/** Errors: USAGE. */
function destinationOf(options: Options): Destination {
  const [storage, disk, nodes] = [options.value('storage'), options.value('disk'), options.all('node')];
  const paths = new Map(options.all('path').map(parseNodePath));
  if ([storage !== null, options.flag('no-storage'), paths.size > 0].filter(Boolean).length !== 1)
    throw new FalconError('USAGE', 'give one of --storage, --no-storage and --path');
  if (storage === '') throw new FalconError('USAGE', '--storage is empty');
  if (paths.size < options.all('path').length) throw new FalconError('USAGE', '--path names a node twice');
  if (paths.size > 0 ? nodes.length > 0 : disk !== null)
    throw new FalconError('USAGE', '--disk goes with --path, and --node with --storage or --no-storage');
  return paths.size > 0
    ? { disk, paths }
    : { storage: storage === null ? undefined : resolve(storage), nodes };
}

export const diskRemove: Command = {
  name: 'disk remove',
  summary: 'detach a disk from the VM at its next boot, and keep its data',
  about:
    "Remove it from the guest's fstab first: the change takes effect when the VM boots next, for whatever reason.\n" +
    'Until then falcon status shows it as pending, and falcon set --cancel drops it. The images stay on the hosts\n' +
    'until you delete them. Neither the first disk nor the boot disk can be removed.',
  options: { disk: { type: 'string', value: 'NAME', help: 'which one' } },
  async run(directory, options, output) {
    await removeDiskAtBoot(directory, options.needed('disk'), output);
    return exitCodes.ok;
  },
};
