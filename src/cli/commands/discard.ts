import { nodeNamed } from '../../api/directory/cluster.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import { discardGuest } from '../../operations/lifecycle/discard.js';
import type { Command } from '../command.js';

export const discard: Command = {
  name: 'discard',
  summary: 'discard a frozen guest and resync its replica',
  about:
    "The guest's memory is lost, so run `falcon dump` first if you need it. If the host has failed, repair or\n" +
    'replace it first.\n\n' +
    'With --force it also ends a paused guest that cannot be adopted or resumed. If that was the last one,\n' +
    'the VM boots from its disks, and all connections are lost.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the replica' },
    force: { type: 'boolean', help: 'also discard a paused guest' },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { name } = nodeNamed(cluster.config, options.needed('node'));
    await discardGuest(cluster, name, options.flag('force'), output);
    return exitCodes.ok;
  },
};
