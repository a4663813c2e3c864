/** The result of the `audit` request, and of QEMU's `falcon-audit`. */
import * as z from 'zod';

export const auditResultSchema = z.object({
  /** Checkpoints that are still to be audited. */
  remaining: z.int(),
  audited: z.int(),
  /** How often a vCPU that a checkpoint would skip was compared. */
  resting: z.int(),
  /** Pages and vCPU states. */
  differences: z.int(),
  /** The names of the first few, without their contents. */
  examples: z.array(z.string()),
});

export type AuditResult = z.infer<typeof auditResultSchema>;
