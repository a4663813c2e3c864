/** The VM's desired power state, through whichever member is primary. */
import type { AdminInput } from '../../api/admin/admin-requests.js';
import type { ReplicaStatus, StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, type ErrorCode, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { waitUntil } from '../../lib/time.js';
import { answered, fetchAll, primaryOf } from '../replicas.js';

/** After these the request may be repeated, to the next primary if need be. */
export const transient: readonly ErrorCode[] = [
  'NOT_PRIMARY',
  'LEADERSHIP_LOST',
  'CHANGE_REFUSED',
  'DAEMON_UNREACHABLE',
  'DAEMON_TIMEOUT',
  'HOST_UNREACHABLE',
];

/** Whether the VM is meant to be off. Without a primary, any member may have the newest log. */
export function isPoweredOff(rows: readonly StatusRow[]): boolean {
  const primary = primaryOf(rows);
  const asked = primary === null ? answered(rows) : [primary];
  return asked.some(({ power }) => power.desired !== 'running');
}

/** Does nothing unless the VM is off. Does not wait for the boot. Errors: START_FAILED, INTERRUPTED, the daemon's refusal. */
export async function powerOn(place: OpenCluster, interrupt: Interrupt): Promise<void> {
  if (place.config.vm.kind !== 'qemu') return;
  const done = async (): Promise<boolean> => {
    interrupt.check();
    const rows = await fetchAll(place);
    if (!isPoweredOff(rows)) return true;
    const primary = primaryOf(rows);
    return primary !== null && (await request(place, primary, { desired: 'running' }));
  };
  if (!(await waitUntil(done, { timeoutMs: boundsOf(place).primaryWaitMs, everyMs: boundsOf(place).pollMs })))
    throw new FalconError('START_FAILED', 'the VM is stopped, and there is no primary to power it on');
}

/** Returns whether it is committed. */
export async function request(
  place: OpenCluster,
  { node }: ReplicaStatus,
  params: AdminInput<'power'>,
): Promise<boolean> {
  try {
    await place.host(node).ask('power', params, { timeoutMs: boundsOf(place).adminSlowMs });
    return true;
  } catch (error) {
    if (transient.includes(asFalconError(error).code)) return false;
    throw error;
  }
}
