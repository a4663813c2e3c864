/** Breaks the VM's lock on all hosts that can be reached. */
import { holderText, newHolder } from '../../hosts/lock-file.js';
import { openDespiteTypo } from '../../hosts/open-cluster.js';
import { sessionOf } from '../../hosts/sessions.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, formatError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import type { Output } from '../output.js';

/** Errors: STOP_FAILED if a host stays locked; the first of a host, if none has replied. */
export async function breakLock(directory: string, output: Output): Promise<void> {
  const place = openDespiteTypo(directory);
  const params = { cluster: place.config.cluster, by: newHolder('unlock') };
  const sessions = new Set(place.config.nodes.map((node) => sessionOf(place, node)));
  const outcomes = await Promise.allSettled(
    [...sessions].map((session) => session.request('break-lock', params, 3 * bounds.lockBreakMs)),
  );
  const errors = outcomes.flatMap((one) => (one.status === 'rejected' ? [asFalconError(one.reason)] : []));
  const failure =
    errors.length === outcomes.length ? errors[0] : errors.find(({ code }) => code === 'STOP_FAILED');
  for (const error of errors) if (error !== failure) output.say(`warning: ${formatError(error)}`);
  const holders = new Set(
    outcomes.flatMap((one) =>
      one.status === 'fulfilled' && one.value !== null ? [holderText(one.value.holder)] : [],
    ),
  );
  for (const holder of holders) output.out(`${holder} has lost the lock, and can take no further step`);
  if (failure !== undefined) throw failure;
  output.out(
    holders.size === 0
      ? 'the VM is not locked'
      : `it may be unfinished: see ${falconCommand('health', directory)}, and run it again`,
  );
}
