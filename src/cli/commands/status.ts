import type { StatusRow } from '../../api/admin/status.js';
import { type OpenCluster, openDespiteTypo } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { exitCodes } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { checkHealth, healthLine, healthOf } from '../../operations/observe/health.js';
import { readStandby, type StandbyStatus } from '../../operations/observe/standby.js';
import { findAll, sayMoved } from '../../operations/moved.js';
import { answered, fetchAll, refuseSilence, verdictBearer } from '../../operations/replicas.js';
import type { Command, Options, Output } from '../command.js';
import { statusTable } from '../status-printer.js';
import { folded, statusSummary } from '../status-summary.js';

export const status: Command = {
  name: 'status',
  summary: 'show the health of the VM and the state of every replica',
  about:
    'Prints the line of falcon health, then for each replica its role, whether it is in sync and ready, and what is wrong.\n' +
    'A replica that does not respond has an error code in place of its role, and the reason if its log has one.\n' +
    'A standby has its lag instead. The exit code is 4 if no replica responds, and otherwise 0. For monitoring, use falcon health.',
  options: {
    json: { type: 'boolean', help: 'print an array with one object per replica' },
    verbose: {
      type: 'boolean',
      help: 'show views, log positions, leases, links, resyncs and output checks instead',
    },
    watch: { type: 'boolean', help: 'refresh once a second until ctrl-C' },
  },
  async run(directory, options, output) {
    const place = openDespiteTypo(directory);
    if (options.flag('watch')) return watch(place, options, output);
    const looked = await findAll(place);
    const { place: now, rows } = looked;
    if (now.configError !== undefined && answered(rows).length === 0) throw now.configError;
    sayMoved(looked, output);
    await print(now, rows, options, output);
    if ((await standbyOf(now, rows)) === null) refuseSilence(now, rows);
    return exitCodes.ok;
  },
};

async function watch(place: OpenCluster, options: Options, output: Output): Promise<number> {
  sayMoved({ place, rows: [], moved: [] }, output);
  using interrupt = new Interrupt();
  const clear = process.stdout.isTTY ? '\x1b[H\x1b[J' : '';
  while (interrupt.signal === null) {
    const rows = await fetchAll(place);
    if (!options.flag('json')) {
      process.stdout.write(clear);
      output.out(new Date().toISOString());
    }
    await print(place, rows, options, output);
    await interrupt.pause(bounds.statusWatchMs);
  }
  return exitCodes.ok;
}

async function standbyOf(place: OpenCluster, rows: readonly StatusRow[]): Promise<StandbyStatus | null> {
  return answered(rows).length > 0 ? null : await readStandby(place, rows);
}

async function print(
  place: OpenCluster,
  rows: readonly StatusRow[],
  options: Options,
  output: Output,
): Promise<void> {
  if (options.flag('json')) {
    const standby = await standbyOf(place, rows);
    return output.out(JSON.stringify(standby === null ? rows : rows.map((row) => ({ ...row, standby }))));
  }
  const bearer = await verdictBearer(place, rows);
  const health = answered(rows).length > 0 ? healthOf(place, rows, bearer) : await checkHealth(place, rows);
  for (const line of folded(healthLine(health))) output.out(line);
  // The table of a cluster that is down would only repeat one error.
  if (answered(rows).length === 0 && !options.flag('watch')) return;
  const lines = options.flag('verbose') ? statusTable(place, rows) : statusSummary(place, rows, bearer);
  for (const line of lines) output.out(line);
}
