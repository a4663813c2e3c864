/** What adding members, removing them and recovering have in common. */
import { existsSync } from 'node:fs';

import type { AdminInput } from '../../api/admin/admin-requests.js';
import { loadConfig, nodePaths, writeConfig } from '../../api/directory/cluster.js';
import type { ClusterPlace } from '../../api/directory/cluster.js';
import type { NodeConfig } from '../../api/config/config.js';
import { runHostScript, stopDaemons } from '../../api/host/lifecycle.js';
import { withMembership } from '../../api/config/membership.js';
import type { Membership } from '../../api/config/membership.js';
import { isRunning, verdictOf } from '../../api/admin/protection.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { SshSession } from '../../hosts/ssh.js';
import { Progress } from '../../import/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { renameAside } from '../../lib/rename-aside.js';
import { repositoryRoot } from '../../lib/root.js';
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
      if (code === 'METHOD_UNKNOWN')
        throw new FalconError('CHANGE_REFUSED', `${node} runs an older release; upgrade all members first`);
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

/** Renames the directory of a former member, if there is one. Its disks may be the only other copy. Returns the new path. */
export function putAside(directory: string, node: string): string | null {
  const path = nodePaths(directory, node).directory;
  return existsSync(path) ? renameAside(path, `${path}.removed`) : null;
}

/** Stops a former member, and keeps its data out of the way. A failure is only reported. */
export async function retireHost(place: ClusterPlace, node: NodeConfig, output: Output): Promise<void> {
  const { directory, config } = place;
  const andStorage = node.storage === undefined || !node.vm ? '' : ` and ${node.storage}`;
  try {
    if (node.ssh !== null) {
      const params = { cluster: config.cluster, config };
      const aside = await new SshSession(node.ssh).request('leave', params, boundsOf(place).hostStopMs);
      if (aside !== null)
        output.out(`${node.name} is stopped; its data is kept in ${aside}${andStorage} on ${node.ssh}`);
      return;
    }
    await stopDaemons(
      { directory, config: { ...config, nodes: [...config.nodes, node] } },
      [node],
      output.say,
    );
    if (node.netns !== null) await runHostScript(repositoryRoot, 'remove', directory, node.name);
    const aside = putAside(directory, node.name);
    if (aside !== null) output.out(`${node.name} is stopped; its data is kept in ${aside}${andStorage}`);
  } catch (error) {
    output.say(`${node.name} is excluded, but could not be stopped: ${messageOf(error)}`);
  }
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
