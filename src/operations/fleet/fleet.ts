/** Requests to the manager of a fleet. */
import { randomUUID } from 'node:crypto';

import type { AdminInput, AdminMethod, AdminResult } from '../../api/admin/admin-requests.js';
import type { FleetStatus } from '../../api/admin/fleet.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { Order } from '../../fleet/types.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { fetchAll, primaryOf, refuseSilence } from '../replicas.js';

/** Asks whoever manages the fleet now. Errors: NOT_PRIMARY if nobody does for a while, DAEMON_UNREACHABLE, and what it answers. */
export async function askManager<Method extends AdminMethod>(
  fleet: OpenCluster,
  method: Method,
  params?: AdminInput<Method>,
  timeoutMs: number = boundsOf(fleet).adminSlowMs,
): Promise<AdminResult<Method>> {
  const until = monotonicMs() + boundsOf(fleet).adminTransferMs;
  for (;;) {
    const rows = await fetchAll(fleet);
    refuseSilence(fleet, rows);
    const primary = primaryOf(rows);
    try {
      if (primary === null) throw new FalconError('NOT_PRIMARY', 'the fleet has no active manager');
      return await fleet.host(primary.node).ask(method, params, { timeoutMs });
    } catch (error) {
      const { code } = asFalconError(error);
      const passes = ['NOT_PRIMARY', 'LEADERSHIP_LOST', 'DAEMON_TIMEOUT', 'DAEMON_UNREACHABLE'].includes(
        code,
      );
      if (!passes || monotonicMs() >= until) throw error;
    }
    await sleep(boundsOf(fleet).pollMs);
  }
}

/** Carried out once, however often it has to be sent. Errors: CHANGE_REFUSED with the reason. */
export async function orderFleet(fleet: OpenCluster, order: Order): Promise<void> {
  await askManager(fleet, 'fleet-order', { id: randomUUID(), order });
}

export async function fleetStatus(fleet: OpenCluster): Promise<FleetStatus> {
  return (await askManager(fleet, 'fleet')) as FleetStatus;
}
