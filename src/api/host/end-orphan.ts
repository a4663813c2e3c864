/** Ends a guest that has no daemon. Commands, units and scriptlets have no other way to do that. */
import { decideDisruption, type EndReason } from '../../guest/disruptions.js';
import { FalconError } from '../../lib/errors.js';
import { endGuestProcesses, findQemu } from '../../lib/guest-processes.js';
import { type ClusterPlace, nodePaths } from '../directory/cluster.js';
import { endBeacons } from './beacon-process.js';
import { guestIdentity } from './guest-identity.js';
import { journalOfStopped } from './stopped-journal.js';

/** Also ends the replica's beacon, and an swtpm whose QEMU is gone. Errors: STOP_REFUSED, STOP_FAILED. */
export async function endOrphan(cluster: ClusterPlace, node: string, reason: EndReason): Promise<void> {
  await endOrphanedGuest(cluster, node, reason);
  await endBeacons(nodePaths(cluster.directory, node).directory);
}

/** As `endOrphan`, for a daemon that starts, which may have a beacon of its own. */
export async function endOrphanedGuest(
  cluster: ClusterPlace,
  node: string,
  reason: EndReason,
): Promise<void> {
  const guest = guestIdentity(cluster, node);
  const journal = journalOfStopped(cluster, node);
  if (findQemu(guest).length > 0 && !decideDisruption({ act: 'end-guest', reason, guest: null }, journal))
    throw new FalconError('STOP_REFUSED', `the guest of ${node} may be the newest state, and is kept`);
  await endGuestProcesses(guest, node);
}
