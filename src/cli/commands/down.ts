import { bounds } from '../../lib/bounds.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import type { CutAfterMs } from '../../operations/lifecycle/shutdown.js';
import { stopReplicas } from '../../operations/lifecycle/stop.js';
import type { Command, Options } from '../command.js';

const timeoutMaxSeconds = 86_400;

export const cutOptions = {
  timeout: {
    type: 'string',
    value: 'SECONDS',
    help: 'cut the power if the guest has not shut down by then [never]',
  },
  force: { type: 'boolean', help: 'cut the power at once' },
} as const;

export const down: Command = {
  name: 'down',
  summary: 'shut the VM down and stop all replicas',
  about:
    `Presses the power button of the VM and waits for the guest to shut down. If it has not after ${bounds.guestShutdownMs / 1000} s, or if there is\n` +
    'no primary to press the button, the command fails and leaves the guest as it is. Only --force and --timeout cut the power.\n\n' +
    'Then it asks every daemon of the cluster to stop, kills what does not, and removes sockets, shared memory, taps and host\n' +
    'namespaces. Logs, votes and configuration are kept. Stopping a stopped cluster is not an error.\n\n' +
    'With --node it stops one replica, and the others keep running. Leadership and protection move to other members first.\n' +
    'If the VM cannot run without this replica, it is not stopped.',
  options: {
    node: { type: 'string', value: 'NODE', help: 'stop this replica alone' },
    ...cutOptions,
  },
  async run(directory, options, output) {
    await stopReplicas(directory, { node: options.value('node'), cutAfterMs: cutAfterOf(options) }, output);
    return exitCodes.ok;
  },
};

/** Errors: USAGE. */
export function cutAfterOf(options: Options): CutAfterMs {
  const timeout = options.value('timeout');
  const force = options.flag('force');
  if (options.value('node') !== null && (force || timeout !== null))
    throw new FalconError(
      'USAGE',
      '--timeout and --force stop the whole VM: they cannot be used with --node',
    );
  if (timeout === null) return force ? 0 : null;
  if (force) throw new FalconError('USAGE', '--force does not wait: it does not go with --timeout');
  return parseTimeout(timeout);
}

/** The value of --timeout, in ms. Errors: USAGE. */
export function parseTimeout(timeout: string): number {
  if (!/^\d+$/.test(timeout) || Number(timeout) > timeoutMaxSeconds)
    throw new FalconError('USAGE', `--timeout must be 0 to ${timeoutMaxSeconds} whole seconds`);
  return Number(timeout) * 1000;
}
