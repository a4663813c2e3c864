/** What adding members, removing them and recovering have in common. */
import type { AdminInput } from '../../api/admin/admin-requests.js';
import { type ClusterPlace, loadConfig, writeConfig } from '../../api/directory/cluster.js';
import { type Membership, withMembership } from '../../api/config/membership.js';
import { isRunning, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { waitUntil } from '../../lib/time.js';
import { healthLine, healthOf } from '../observe/health.js';
import type { Output } from '../output.js';
import { fetchElected, primaryOf, refuseSilence } from '../replicas.js';

const primariesMax = 3;

/** Errors: DAEMON_UNREACHABLE, CHANGE_REFUSED. */
export function currentPrimary(place: ClusterPlace, rows: readonly StatusRow[]): ReplicaStatus {
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary !== null) return primary;
  throw new FalconError(
    'CHANGE_REFUSED',
    'there is no primary; if a majority is lost for good, see falcon recover',
  );
}

/** Errors: DAEMON_UNREACHABLE, CHANGE_REFUSED. */
export function runningPrimary(place: ClusterPlace, rows: readonly StatusRow[]): ReplicaStatus {
  const primary = currentPrimary(place, rows);
  if (isRunning(verdictOf(primary))) return primary;
  throw new FalconError('CHANGE_REFUSED', 'the VM is not running, so a new member cannot be synced');
}

/** Asks the primary, and its successor if it is deposed meanwhile. Errors: CHANGE_REFUSED, those of the request. */
export async function changeMembers(
  place: OpenCluster,
  method: 'member-add' | 'member-remove',
  params: AdminInput<'member-add' | 'member-remove'>,
  output: Output,
): Promise<Membership> {
  for (let asked = 1; ; asked++) {
    const { node } = currentPrimary(place, await fetchElected(place));
    try {
      const timeoutMs = bounds.recordChangeMs + boundsOf(place).adminSlowMs;
      const request = place.host(node).ask(method, params, { timeoutMs });
      return await new Progress(output).during('waiting for a majority to commit the change', request);
    } catch (error) {
      const { code } = asFalconError(error);
      if ((code !== 'LEADERSHIP_LOST' && code !== 'NOT_PRIMARY') || asked === primariesMax) throw error;
      output.say(`${node} is no longer the primary; asking its successor`);
    }
  }
}

/** Replicas that run from this directory write it too, so an older membership never replaces a newer one. */
export function noteMembership(directory: string, membership: Membership): void {
  const before = loadConfig(directory);
  const config = withMembership(before, membership);
  if (config !== before) writeConfig(directory, config);
}

/** Waits for the members that have yet to store the change, since the verdict is lower until then. */
export async function sayProtection(place: OpenCluster, output: Output): Promise<void> {
  let rows: readonly StatusRow[] = [];
  const isSettled = async (): Promise<boolean> => {
    rows = await fetchElected(place);
    return primaryOf(rows)?.protection?.membershipChanging !== true;
  };
  await waitUntil(isSettled, { timeoutMs: bounds.recordChangeMs, everyMs: bounds.pollMs });
  output.out(healthLine(healthOf(place, rows)));
  const { length } = place.config.nodes;
  if (length % 2 === 0 && length > 2)
    output.say(`${length} members tolerate no more failures than ${length - 1}: add or remove one more`);
}
