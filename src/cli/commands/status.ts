import type { ClusterPlace } from '../../api/lifecycle.js';
import type { StatusRow } from '../../api/status.js';
import { openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { findAll, sayMoved } from '../../operations/moved.js';
import { answered, fetchAll, refuseSilence } from '../../operations/replicas.js';
import type { Command, Options, Output } from '../command.js';
import { statusTable } from '../status-printer.js';

export const status: Command = {
  name: 'status',
  summary: 'show what every replica is doing',
  about:
    'Shows for each replica its role, view, log, lag, lease, gate and guest. A replica that does not answer\n' +
    'has an error code in place of its role, and the reason if its log tells why it ended; if none answers, the\n' +
    'exit code is 4.',
  options: {
    json: { type: 'boolean', help: 'print an array with one object per replica' },
    watch: { type: 'boolean', help: 'go on, once a second, until ctrl-C' },
  },
  async run(directory, options, output) {
    const place = openCluster(directory);
    if (options.flag('watch')) return watch(place, options, output);
    const looked = await findAll(place);
    const { place: now, rows } = looked;
    sayMoved(looked, output);
    // The table of a cluster that is down would say nothing but one error, several times.
    if (options.flag('json') || answered(rows).length > 0) print(now, rows, options, output);
    refuseSilence(now, rows);
    return exitCodes.ok;
  },
};

async function watch(place: OpenCluster, options: Options, output: Output): Promise<number> {
  const interrupt = new Interrupt();
  const clear = process.stdout.isTTY ? '\x1b[H\x1b[J' : '';
  while (interrupt.signal === null) {
    const rows = await fetchAll(place);
    if (!options.flag('json')) output.out(`${clear}${new Date().toISOString()}`);
    print(place, rows, options, output);
    await interrupt.pause(bounds.statusWatchMs);
  }
  interrupt.dispose();
  return exitCodes.ok;
}

function print({ config }: ClusterPlace, rows: readonly StatusRow[], options: Options, output: Output): void {
  if (options.flag('json')) output.out(JSON.stringify(rows));
  else for (const line of statusTable(config, rows)) output.out(line);
}
