import { nodeNamed } from '../../api/directory/cluster.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const discard: Command = {
  name: 'discard',
  summary: 'discard a frozen guest and resync its replica',
  about:
    "The guest's memory is lost, so run `falcon dump` first if you need it. If the host has failed, repair or\n" +
    'replace it first.',
  options: { node: { type: 'string', value: 'NODE', help: 'the replica' } },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { name } = nodeNamed(cluster.config, options.needed('node'));
    await cluster.host(name).ask('discard');
    output.out(`${name} will be resynced`);
    return exitCodes.ok;
  },
};
