import { nodeNamed } from '../../api/cluster.js';
import type { ReplicaStatus } from '../../api/status.js';
import { openCluster, statusOf } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { fetchAll, primaryOf, refuseSilence } from '../../operations/replicas.js';
import type { Command } from '../command.js';

export const transferLeader: Command = {
  name: 'transfer-leader',
  summary: 'make another replica the primary',
  about:
    'Hands the service over to another replica without losing anything. A transfer that cannot finish within\n' +
    'an election timeout is abandoned, and the old primary goes on serving.',
  options: {
    to: {
      type: 'string',
      value: 'NODE',
      help: 'the replica that is to take over; without it the primary chooses',
    },
    from: {
      type: 'string',
      value: 'NODE',
      help: 'ask this replica alone, and do nothing if another one leads',
    },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    const to = options.value('to');
    if (to !== null) nodeNamed(place.config, to);
    const from = options.value('from');
    if (from !== null && (await statusOf(place, from)).role !== 'primary') {
      output.out(`${from} does not lead`);
      return exitCodes.ok;
    }
    const primary = from === null ? await findPrimary(place) : { node: from };
    if (primary === null) throw new FalconError('TRANSFER_REFUSED', 'there is no primary now');
    if (primary.node === to) {
      output.out(`${to} is the primary already`);
      return exitCodes.ok;
    }
    await place.host(primary.node).ask('transfer-leader', { to }, { timeoutMs: bounds.adminTransferMs });
    output.out(`${primary.node} has handed over${to === null ? '' : ` to ${to}`}`);
    return exitCodes.ok;
  },
};

async function findPrimary(place: OpenCluster): Promise<ReplicaStatus | null> {
  const rows = await fetchAll(place);
  refuseSilence(place, rows);
  return primaryOf(rows);
}
