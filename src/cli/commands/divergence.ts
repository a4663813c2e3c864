import { nodeNamed } from '../../api/directory/cluster.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { asFalconError, exitCodes, FalconError } from '../../lib/errors.js';
import type { Command } from '../command.js';
import { type DivergenceRow, divergenceText } from '../divergence-printer.js';

export const divergence: Command = {
  name: 'divergence',
  summary: "show where the guests' outputs differed",
  about:
    'Shows the results of output checks by port and by replica, and the first and last places where a\n' +
    "backup's output differed from the primary's, with the bytes around the first difference. Checks run only\n" +
    'with output.release immediate; in the other modes a difference causes a checkpoint and is not listed.',
  options: {
    json: { type: 'boolean', help: 'print an array with one object per replica' },
    node: { type: 'string', value: 'NODE', help: 'ask this replica only' },
  },
  async run(directory, options, output) {
    const cluster = openCluster(directory);
    const { config } = cluster;
    const only = options.value('node');
    const names = only === null ? config.nodes.map(({ name }) => name) : [nodeNamed(config, only).name];
    const rows = await Promise.all(
      names.map(async (node): Promise<DivergenceRow> => {
        try {
          return await cluster.host(node).ask('divergence');
        } catch (error) {
          const { code, message } = asFalconError(error);
          return { node, error: { code, message } };
        }
      }),
    );
    if (rows.every((row) => 'error' in row))
      throw new FalconError('DAEMON_UNREACHABLE', `no replica of ${config.cluster} answers`);
    if (options.flag('json')) output.out(JSON.stringify(rows));
    else for (const line of divergenceText(rows)) output.out(line);
    return exitCodes.ok;
  },
};
