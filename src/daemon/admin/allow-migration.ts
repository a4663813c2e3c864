/** The `allow-migration` request. */
import type { QemuGuest } from '../../adapters/qemu/qemu.js';
import type { AdminParams } from '../../api/admin/admin-requests.js';
import type { ClusterConfig } from '../../api/config/config.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { FalconError } from '../../lib/errors.js';

/** Errors: CHANGE_REFUSED, GUEST_WRONG_STATE, QMP_FAILED. */
export async function allowMigration(
  { nodes }: ClusterConfig,
  { vm: { queue, admin } }: ReplicaEngine,
  qemu: Pick<QemuGuest, 'allowMigration'> | null,
  { allow }: AdminParams<'allow-migration'>,
): Promise<object> {
  if (qemu === null) throw new FalconError('GUEST_WRONG_STATE', 'this replica runs no guest');
  if (allow && nodes.length > 1)
    throw new FalconError('CHANGE_REFUSED', 'another member could run a second instance of the VM');
  if (allow && admin.machine.state.rescue !== null)
    throw new FalconError(
      'CHANGE_REFUSED',
      'the VM runs from a rescue image, whose drive libvirt would lack',
    );
  if (allow)
    await new Promise<void>((resolve, reject) =>
      queue.enqueue((guest) => queue.untrack(guest).then(resolve, reject)),
    );
  await qemu.allowMigration(allow);
  return {};
}
