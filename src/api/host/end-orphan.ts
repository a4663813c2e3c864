/** Ends a guest that has no daemon. Commands, units and scriptlets have no other way to do that. */
import { appendFileSync } from 'node:fs';

import { decideDisruption } from '../../guest/disruptions.js';
import type { DisruptionRecord, EndReason } from '../../guest/disruptions.js';
import { errnoOf, FalconError } from '../../lib/errors.js';
import { endGuestProcesses, findQemu } from '../../lib/guest-processes.js';
import { disruptionEvent } from '../admin/events.js';
import { nodePaths } from '../directory/cluster.js';
import type { ClusterPlace } from '../directory/cluster.js';
import { guestIdentity } from './guest-identity.js';

/** Also ends an swtpm whose QEMU is gone. Errors: STOP_REFUSED, STOP_FAILED. */
export async function endOrphan(cluster: ClusterPlace, node: string, reason: EndReason): Promise<void> {
  const { events } = nodePaths(cluster.directory, node);
  const guest = guestIdentity(cluster, node);
  const journal = (record: DisruptionRecord): void => {
    const place = { at: new Date().toISOString(), node, view: 0, scope: 'service', afterMs: 0 };
    try {
      appendFileSync(events, `${JSON.stringify({ ...place, ...disruptionEvent(record, node) })}\n`, {
        mode: 0o600,
      });
    } catch (error) {
      // A full or missing volume must not keep an operator from stopping the guest.
      if (errnoOf(error) === null) throw error;
    }
  };
  if (findQemu(guest).length > 0 && !decideDisruption({ act: 'end-guest', reason, guest: null }, journal))
    throw new FalconError('STOP_REFUSED', `the guest of ${node} may be the newest state, and is kept`);
  await endGuestProcesses(guest, node);
}
