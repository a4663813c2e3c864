/** Commands at a site that another has replaced. Its daemons isolate the VM in any case (src/daemon/archive/owner-watch.ts). */
import { askRepository } from '../../api/archive/ask-repository.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { tenureOf } from '../../guest/schedule.js';
import { successorOf } from '../../guest/tenure.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { waitUntil } from '../../lib/time.js';
import { failbackText, readStandby } from '../observe/standby.js';
import { storedOrder } from '../observe/stored-order.js';
import type { Output } from '../output.js';
import { fetchAll, primaryOf } from '../replicas.js';
import { transient } from './vm-power.js';

export interface Replacement {
  readonly successor: string;
  /** The repository that it has taken. */
  readonly target: string;
}

/** null: it has not been replaced, as far as its hosts know and its repository reports within seconds. */
export async function findReplacement(place: OpenCluster): Promise<Replacement | null> {
  const stored = await storedOrder(place);
  const tenure = tenureOf(stored?.order);
  if (stored === null || tenure === null) return null;
  const { target } = tenure;
  const how = { timeoutMs: bounds.replacedCheckMs, host: isHere(stored.node) ? null : stored.node.ssh };
  const found = await askRepository(target, {}, how).catch(() => null);
  const successor = successorOf(place.config.cluster, tenure, found);
  // A standby has a refusal of its own.
  return successor === null || (await readStandby(place)) !== null ? null : { successor, target };
}

export function replacedError({ directory }: OpenCluster, { successor, target }: Replacement): FalconError {
  return new FalconError(
    'TWIN_RUNNING',
    `${successor} has continued its repository; to ${failbackText(directory, target)}`,
  );
}

/** Before a command starts the VM, or changes its disks. Errors: TWIN_RUNNING. */
export async function refuseReplaced(place: OpenCluster): Promise<void> {
  const replacement = await findReplacement(place);
  if (replacement !== null) throw replacedError(place, replacement);
}

/** For `--allow-twin`: the cluster abandons its repository, and serves beside its successor. Errors: START_FAILED, INTERRUPTED. */
export async function leaveRepository(
  place: OpenCluster,
  { successor, target }: Replacement,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const { primaryWaitMs: timeoutMs, pollMs: everyMs, adminSlowMs } = boundsOf(place);
  const hasLeft = async (): Promise<boolean> => {
    interrupt.check();
    const primary = primaryOf(await fetchAll(place));
    if (primary === null) return false;
    try {
      const params = { schedule: null, allowTwin: true };
      await place.host(primary.node).ask('backup-schedule', params, { timeoutMs: adminSlowMs });
      return true;
    } catch (error) {
      if (transient.includes(asFalconError(error).code)) return false;
      throw error;
    }
  };
  if (!(await waitUntil(hasLeft, { timeoutMs, everyMs })))
    throw new FalconError('START_FAILED', 'there is no primary to end its schedule');
  output.say(`warning: ${successor} keeps ${target}, so this VM no longer has a schedule`);
}
