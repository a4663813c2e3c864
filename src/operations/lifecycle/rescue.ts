/** Booting the VM once from a rescue image, in a drive that exists only for that boot. */
import type { AdminInput } from '../../api/admin/admin-requests.js';
import type { StatusRow } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { readIso, withImageOnHosts } from '../hardware/medium-files.js';
import { findParticipants, untilApplied } from '../hardware/running-machine.js';
import { openWhereItIs } from '../moved.js';
import type { Output } from '../output.js';
import { fetchAll, primaryOf } from '../replicas.js';
import { type RestartOrder, restartVm } from './restart-vm.js';
import { isPoweredOff, powerOn } from './vm-power.js';

export interface RescueParams extends RestartOrder {
  readonly iso: string;
}

/**
 * Resolves when that boot has begun. If the guest does not shut down, no later boot uses the image.
 * Errors: IMAGE_UNUSABLE, CHANGE_REFUSED, CHANGE_INCOMPLETE, MEDIA_INVALID, those of restartVm and powerOn.
 */
export async function bootRescue(directory: string, params: RescueParams, output: Output): Promise<void> {
  const cluster = await openWhereItIs(directory, output);
  const iso = await readIso(cluster.config, params.iso, 'boot', output);
  const { primary, present, absent } = await findParticipants(cluster);
  const medium = { image: iso.image, label: iso.label };
  await withImageOnHosts(
    cluster,
    { iso, nodes: present },
    () => order(cluster, primary.node, medium),
    output,
  );
  for (const node of absent) output.out(`${node} is unreachable, and will not protect that boot`);
  try {
    await boot(cluster, params, output);
  } catch (error) {
    await cancelOn(cluster).catch(() =>
      output.say('the next boot may still use the image: falcon rescue --cancel'),
    );
    throw error;
  }
  const isPending = (rows: readonly StatusRow[]): string[] => {
    const now = primaryOf(rows);
    return now?.machine === undefined || now.machine.rescue?.state === 'pending' ? ['the primary'] : [];
  };
  const rows = await untilApplied(cluster, 'the rescue image', isPending, output);
  if (primaryOf(rows)?.machine?.rescue?.image !== iso.image)
    throw new FalconError('GUEST_WRONG_STATE', 'the VM has booted from its disks again; see falcon events');
}

/** Errors: CHANGE_REFUSED, DAEMON_UNREACHABLE, LEADERSHIP_LOST. */
export async function cancelRescue(directory: string, output: Output): Promise<void> {
  await cancelOn(await openWhereItIs(directory, output));
}

async function cancelOn(cluster: OpenCluster): Promise<void> {
  const { primary } = await findParticipants(cluster);
  await order(cluster, primary.node, null);
}

function order(
  cluster: OpenCluster,
  node: string,
  medium: AdminInput<'change-medium'>['medium'],
): Promise<unknown> {
  const timeoutMs = boundsOf(cluster).adminSyncMs;
  return cluster.host(node).ask('change-medium', { drive: null, medium }, { timeoutMs });
}

async function boot(cluster: OpenCluster, restart: RestartOrder, output: Output): Promise<void> {
  const rows = await fetchAll(cluster);
  // A VM that was booting anyway has taken the image already.
  if (primaryOf(rows)?.machine?.rescue?.state === 'booted') return;
  if (!isPoweredOff(rows)) return restartVm(cluster, restart, output);
  using interrupt = new Interrupt();
  await powerOn(cluster, interrupt);
}
