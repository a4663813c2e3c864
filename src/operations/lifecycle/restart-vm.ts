/** Rebooting and resetting the VM, through whichever member is primary. */
import type { AdminInput } from '../../api/admin/admin-requests.js';
import { verdictOf } from '../../api/admin/protection.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { Output } from '../output.js';
import { fetchAll, fetchElected, primaryOf, refuseSilence } from '../replicas.js';
import { request, transient } from './vm-power.js';

type RestartParams = AdminInput<'restart-vm'>;

export interface RestartOrder {
  readonly how: RestartParams['how'];
  readonly timeoutMs: number;
}

/**
 * Resolves when the next boot has begun. A reboot never cuts the power.
 * Errors: USAGE, DAEMON_UNREACHABLE, GUEST_WRONG_STATE, REBOOT_TIMEOUT.
 */
export async function restartVm(place: OpenCluster, order: RestartOrder, output: Output): Promise<void> {
  const { how, timeoutMs } = order;
  const bootOp = await currentBoot(place, how);
  const end = monotonicMs() + timeoutMs;
  const progress = new Progress(output);
  for (let now = monotonicMs(); now < end; now = monotonicMs()) {
    if (await hasRestarted(place, { how, bootOp, forMs: Math.ceil(end - now) })) return;
    progress.report(`waiting for the VM to ${how}, at most ${Math.ceil((end - now) / 1000)} s`);
    await sleep(boundsOf(place).pollMs);
  }
  const advice =
    how === 'reboot'
      ? 'falcon reset forces it; if the guest powers off later, falcon up starts it'
      : 'see falcon status';
  throw new FalconError('REBOOT_TIMEOUT', `after ${timeoutMs / 1000} s; ${advice}`);
}

async function currentBoot(place: OpenCluster, how: RestartOrder['how']): Promise<number> {
  if (place.config.vm.kind !== 'qemu') throw new FalconError('USAGE', 'this cluster has no VM');
  const rows = await fetchElected(place);
  refuseSilence(place, rows);
  const primary = primaryOf(rows);
  if (primary === null) throw new FalconError('GUEST_WRONG_STATE', 'there is no primary; see falcon status');
  return ask(place, primary.node, { how, forMs: 0 });
}

async function hasRestarted(
  place: OpenCluster,
  params: RestartParams & { bootOp: number },
): Promise<boolean> {
  const primary = primaryOf(await fetchAll(place));
  if (primary === null) return false;
  try {
    // After a failover the guest may have powered off before the new primary had the order.
    if (verdictOf(primary).outage === 'stopped' && primary.power.desired === 'stopped')
      await request(place, primary, { desired: 'running' });
    return (await ask(place, primary.node, params)) > params.bootOp;
  } catch (error) {
    if (transient.includes(asFalconError(error).code)) return false;
    throw error;
  }
}

async function ask(place: OpenCluster, node: string, params: RestartParams): Promise<number> {
  const { bootOp } = await place.host(node).ask('restart-vm', params);
  return bootOp;
}
