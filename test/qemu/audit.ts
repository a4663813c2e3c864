// QEMU's audit of checkpoints.
import type { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { type AuditResult, auditResultSchema } from '../../src/api/admin/audit.js';

/** More than any test takes. */
const ALL_CHECKPOINTS = 1_000_000;

export async function startAudit(qmp: QmpClient, checkpoints: number = ALL_CHECKPOINTS): Promise<void> {
  await qmp.execute('falcon-audit', { checkpoints });
}

export async function auditResult(qmp: QmpClient): Promise<AuditResult> {
  return auditResultSchema.parse(await qmp.execute('falcon-audit'));
}
