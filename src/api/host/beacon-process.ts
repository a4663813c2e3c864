/** How the beacon of a replica (src/daemon/beacon) is recognised on its host, and ended. */
import { bounds } from '../../lib/bounds.js';
import { findOwn, hasEnded, signalProcess } from '../../lib/process-identity.js';
import { waitUntil } from '../../lib/time.js';

/**
 * Ends the beacons of the replica in `directory`, other than this process. A beacon outlives an upgrade, so the
 * last two words of its command line must not change between releases.
 */
export async function endBeacons(directory: string): Promise<void> {
  const matches = (args: readonly string[], pid: number): boolean =>
    pid !== process.pid && args.at(-1) === directory && args.at(-2)?.endsWith('/beacon/main.js') === true;
  const found = findOwn({ owner: 'operator', matches });
  for (const one of found) signalProcess(one, 'SIGKILL');
  await waitUntil(() => found.every(hasEnded), {
    timeoutMs: bounds.guestKillMs,
    everyMs: bounds.guestEndLookMs,
  });
}
