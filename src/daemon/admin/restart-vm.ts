/** The admin request behind `falcon reboot` and `falcon reset`. */
import type { AdminParams, AdminResult } from '../../api/admin/admin-requests.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { FalconError } from '../../lib/errors.js';

/** Errors: NOT_PRIMARY, GUEST_WRONG_STATE. */
export function restartVm(
  engine: ReplicaEngine,
  params: AdminParams<'restart-vm'>,
  now: number,
): AdminResult<'restart-vm'> {
  if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  const { vm } = engine;
  const { bootOp } = vm.guest.history;
  if (params.bootOp === undefined) {
    if (!vm.hasConsole || vm.admin.status.desired !== 'running')
      throw new FalconError('GUEST_WRONG_STATE', 'the VM is not running; see falcon status');
    return { bootOp };
  }
  if (params.bootOp === bootOp) vm.admin.restart({ how: params.how, bootOp, until: now + params.forMs });
  return { bootOp };
}
