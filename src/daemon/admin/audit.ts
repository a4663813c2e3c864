/** The `audit` request. */
import type { QemuGuest } from '../../adapters/qemu/qemu.js';
import type { AdminParams } from '../../api/admin/admin-requests.js';
import { type AuditResult, auditResultSchema } from '../../api/admin/audit.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { FalconError } from '../../lib/errors.js';

/** Errors: NOT_PRIMARY, GUEST_WRONG_STATE, QMP_FAILED. */
export async function audit(
  { role }: Pick<ReplicaEngine, 'role'>,
  qemu: Pick<QemuGuest, 'execute'> | null,
  { checkpoints }: AdminParams<'audit'>,
): Promise<AuditResult> {
  if (role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
  if (qemu === null) throw new FalconError('GUEST_WRONG_STATE', 'this replica runs no QEMU');
  const { data } = auditResultSchema.safeParse(await qemu.execute('falcon-audit', { checkpoints }));
  if (data === undefined) throw new FalconError('QMP_FAILED', 'falcon-audit: its answer is malformed');
  return data;
}
