/**
 * No member serves while a transfer's target stores its vote, so the primary waits only briefly for it, and
 * twice as long after each failure. One slow fsync must not fail an operator's command, so an abandoned
 * transfer is repeated.
 */
import type { NodeId } from '../../consensus/types.js';
import type { TransferOutcome } from '../../engine/members/handover.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';

export interface Timer {
  now(): number;
  sleep(ms: number): Promise<void>;
}

export async function transferWithRetries(
  engine: Pick<ReplicaEngine, 'plannedTransfer' | 'role'>,
  to: NodeId | null,
  timer: Timer,
): Promise<TransferOutcome> {
  const lastAt = timer.now() + bounds.handoverRetries * bounds.handoverRetryMs;
  const first = await engine.plannedTransfer(to);
  while (first.code === 'TRANSFER_ABANDONED' && timer.now() < lastAt) {
    await timer.sleep(bounds.handoverRetryMs);
    if (engine.role !== 'primary') break;
    const outcome = await engine.plannedTransfer(to);
    if (outcome.ok) return outcome;
  }
  return first;
}
