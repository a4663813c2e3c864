import { refuseElsewhere } from '../../api/claim.js';
import { nodeNamed } from '../../api/cluster.js';
import { findDaemon, stopCluster } from '../../api/lifecycle.js';
import { hasMachines } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../../lib/errors.js';
import { repositoryRoot } from '../../lib/root.js';
import { stopReplica } from '../../operations/leaving.js';
import { openWhereItIs } from '../../operations/moved.js';
import { shutDownGuest } from '../../operations/vm-power.js';
import type { Command, Options, Output } from '../command.js';

const timeoutMaxSeconds = 86_400;

export const down: Command = {
  name: 'down',
  summary: 'stop all replicas and leave nothing behind',
  about:
    'Presses the power button of the VM and waits for the guest to shut down. If it has to cut the power, it reports that.\n' +
    'Then it asks every daemon of the cluster to stop, kills what does not, and removes sockets, shared memory, taps and host\n' +
    'namespaces. Logs, votes and configuration stay. A cluster that is down already is no error.\n\n' +
    'With --node it stops one replica, and the others go on. Leadership and protection move to other members first.\n' +
    'If the VM cannot go on without this replica, it is not stopped.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'stop this replica alone' },
    timeout: {
      type: 'string',
      value: 'SECONDS',
      help: `cut the power if the guest has not shut down by then [${bounds.guestShutdownMs / 1000}]`,
    },
    force: { type: 'boolean', help: 'cut the power at once' },
  },
  async run(directory, options, output) {
    const graceMs = graceOf(options);
    const place = await openWhereItIs(directory, output);
    const only = options.value('node');
    if (only !== null) {
      await stopReplica(place, nodeNamed(place.config, only), output);
      return exitCodes.ok;
    }
    if (!hasMachines(place)) refuseElsewhere(place);
    await shutDownGuest(place, graceMs, output);
    if (hasMachines(place)) return stopMachines(place, output);
    const running = place.config.nodes.filter(({ name }) => findDaemon(place.directory, name) !== null);
    await stopCluster(repositoryRoot, place, output.say);
    output.out(
      running.length === 0 ? 'nothing was running' : `stopped ${running.map(({ name }) => name).join(', ')}`,
    );
    return exitCodes.ok;
  },
};

/** How long the guest may take to shut down, in ms. Errors: USAGE. */
function graceOf(options: Options): number {
  const timeout = options.value('timeout');
  const force = options.flag('force');
  if (options.value('node') !== null && (force || timeout !== null))
    throw new FalconError('USAGE', '--timeout and --force stop the whole VM: they do not go with --node');
  if (timeout === null) return force ? 0 : bounds.guestShutdownMs;
  if (force) throw new FalconError('USAGE', '--force does not wait: it does not go with --timeout');
  if (!/^\d+$/.test(timeout) || Number(timeout) > timeoutMaxSeconds)
    throw new FalconError('USAGE', `--timeout must be 0 to ${timeoutMaxSeconds} whole seconds`);
  return Number(timeout) * 1000;
}

/** Those that can be reached. Errors: the first of those that cannot, or that were not stopped. */
async function stopMachines({ config, host }: OpenCluster, output: Output): Promise<number> {
  const names = config.nodes.map(({ name }) => name);
  const outcomes = await Promise.allSettled(names.map((name) => host(name).stop()));
  const of = (wanted: boolean): string => names.filter((_name, i) => isValue(outcomes[i], wanted)).join(', ');
  if (of(true) !== '') output.out(`stopped ${of(true)}`);
  if (of(false) !== '') output.out(`not running: ${of(false)}`);
  const failed = outcomes.flatMap((outcome) =>
    outcome.status === 'rejected' ? [asFalconError(outcome.reason)] : [],
  );
  for (const other of failed.slice(1)) output.say(formatError(other));
  if (failed[0] !== undefined) throw failed[0];
  return exitCodes.ok;
}

function isValue(outcome: PromiseSettledResult<boolean> | undefined, wanted: boolean): boolean {
  return outcome?.status === 'fulfilled' && outcome.value === wanted;
}
