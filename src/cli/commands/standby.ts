import { parseTarget } from '../../api/archive/target.js';
import { openCluster } from '../../hosts/open-cluster.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import { serveStandbyMetrics, type StandbySample } from '../../metrics/standby.js';
import { followRepository, updateAndReport } from '../../operations/revert/standby.js';
import type { Command, Options, Output } from '../command.js';
import { consentTo } from '../consent.js';

export const standby: Command = {
  name: 'standby',
  summary: 'update a stopped cluster at a second site from a repository',
  about:
    'Makes the disks of all its hosts equal to the newest point, and transfers only what differs. DIR is a cluster from\n' +
    'falcon restore or, for a failback, the former site. The first time, --from names the repository; the command asks before\n' +
    'it overwrites disks that have been in use. From then on only falcon up --promote starts the VM.\n\n' +
    'With --follow it goes on updating after each new point, until the standby is promoted.',
  options: {
    from: { type: 'string', value: 'TARGET', help: 'the repository: a directory, or [USER@]HOST:/DIRECTORY' },
    yes: { type: 'boolean', help: 'with --from: do not ask' },
    follow: { type: 'boolean', help: 'keep updating' },
    metrics: { type: 'string', value: 'ADDRESS:PORT', help: 'with --follow: serve the lag to Prometheus' },
  },
  async run(directory, options, output) {
    const [from, endpoint] = [options.value('from'), endpointOf(options)];
    const confirm = consentTo('To overwrite them', 'nothing was overwritten', options, output);
    using interrupt = new Interrupt();
    if (from !== null)
      await updateAndReport(directory, { from: parseTarget(from), confirm }, interrupt, output);
    if (options.flag('follow')) await follow(directory, endpoint, interrupt, output);
    else if (from === null) await updateAndReport(directory, null, interrupt, output);
    return exitCodes.ok;
  },
};

type Endpoint = readonly [address: string, port: number];

/** Errors: USAGE. */
function endpointOf(options: Options): Endpoint | null {
  const text = options.value('metrics');
  if (text === null) return null;
  if (!options.flag('follow')) throw new FalconError('USAGE', '--metrics needs --follow');
  const [, address, port] = /^\[?([\w.:-]+?)\]?:(\d{1,5})$/.exec(text) ?? [];
  if (address === undefined || Number(port) < 1 || Number(port) > 65535)
    throw new FalconError('USAGE', `--metrics must be ADDRESS:PORT, not ${JSON.stringify(text)}`);
  return [address, Number(port)];
}

async function follow(
  directory: string,
  endpoint: Endpoint | null,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const { cluster, nodes } = openCluster(directory).config;
  const unknown = nodes.filter(({ vm }) => vm).map(({ name }) => ({ node: name, pointAt: null }));
  let sample: StandbySample = { cluster, hosts: unknown, isFailing: false };
  const server = endpoint && (await serveStandbyMetrics(...endpoint, () => sample));
  using _ = onExit(() => server?.close().closeAllConnections());
  await followRepository(
    directory,
    (status, isFailing) => (sample = { cluster, hosts: status?.hosts ?? unknown, isFailing }),
    interrupt,
    output,
  );
}
