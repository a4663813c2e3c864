import { nodeNamed } from '../../api/cluster.js';
import { verdictOf } from '../../api/protection.js';
import { isHere } from '../../hosts/local-host.js';
import { openCluster, statusOf } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { Command } from '../command.js';

export const serves: Command = {
  name: 'serves',
  summary: 'whether clients hear the VM from one replica, for scripts',
  about:
    'Prints one word: `serves`; `waits` for a replica that could take over, or is becoming one that can; `frozen` for one that has\n' +
    'given up. A primary prints `stopped` while the VM is powered off, and `held` while output.whenUnprotected holds its output.\n' +
    'Asks that replica alone.',
  options: { node: { type: 'string', value: 'NODE', help: 'the replica [that of this host]' } },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const name = options.value('node') ?? cluster.config.nodes.find((node) => isHere(node))?.name;
    if (name === undefined) throw new FalconError('HOST_WRONG', 'no replica of this cluster lives here');
    const status = await statusOf(cluster, nodeNamed(cluster.config, name).name);
    const { serving, outage } = verdictOf(status);
    if (serving) output.out('serves');
    else if (outage === 'stopped' || outage === 'held') output.out(outage);
    else output.out(status.guest.state === 'frozen' ? 'frozen' : 'waits');
    return exitCodes.ok;
  },
};
