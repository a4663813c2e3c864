import { nodeNamed } from '../../api/directory/cluster.js';
import type { SyncRecord } from '../../api/admin/status.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes } from '../../lib/errors.js';
import { awaitMember } from '../../operations/observe/member-wait.js';
import { askPrimary } from '../../operations/replicas.js';
import type { Command } from '../command.js';
import { syncLine } from '../status-printer.js';

export const sync: Command = {
  name: 'sync',
  summary: 'resync a backup from the primary',
  about:
    'Copies the memory pages that differ, then the state of devices and connections. The VM keeps running,\n' +
    'except for a short pause at the end. Replicas without a guest are synced automatically.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'the replica' },
    whole: {
      type: 'boolean',
      help: 'compare all memory and disks, not only what has changed, and overwrite what differs',
    },
    json: { type: 'boolean', help: 'print the statistics as JSON' },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    const node = options.needed('node');
    nodeNamed(place.config, node);
    const params = { node, whole: options.flag('whole') };
    const ask = (primary: string): Promise<SyncRecord> => {
      const request = place.host(primary).ask('sync', params, { timeoutMs: bounds.adminDisksMs });
      return awaitMember(place, { primary, node, step: `resyncing ${node}` }, output, request);
    };
    const { primary, result: record } = await askPrimary(place, node, 'SYNC_REFUSED', ask, output.say);
    output.out(options.flag('json') ? JSON.stringify(record) : syncLine(primary, record));
    return exitCodes.ok;
  },
};
