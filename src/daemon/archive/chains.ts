/**
 * Ends the chains of incremental backups after damage of the disks. Neither the damage nor its repair is a write of the guest, so
 * no later increment would correct a point that has read it. Each point notes `diskDamageAt`, and builds only on one with the same.
 * While the members' disks differ, any of them may be the damaged one, so a chain also ends when another member is read.
 */
import type { ChangeOutcome } from '../../engine/members/shared-record.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { bounds } from '../../lib/bounds.js';
import { waitUntil } from '../../lib/time.js';
import { demandDone } from '../state/cluster-record.js';

/** On the primary. Errors: CHANGE_REFUSED, LEADERSHIP_LOST. */
export async function endArchiveChains(
  engine: ReplicaEngine,
  found: { readonly disksDiffer?: boolean } = {},
): Promise<void> {
  const { record, admin } = engine.vm;
  if (admin.status.diskNote === null) return;
  const { view } = engine.core.status;
  const diskDamageAt = Math.max(Date.now(), (record.current.schedule?.diskDamageAt ?? 0) + 1);
  let outcome: ChangeOutcome = 'busy';
  const commit = async (): Promise<boolean> => {
    const { schedule = null, since = 0, count = 0, disksDiffer = false } = record.current.schedule ?? {};
    outcome = await record.commit(
      { schedule: { view, count: count + 1, schedule, since, diskDamageAt, disksDiffer, ...found } },
      view,
    );
    return outcome !== 'busy';
  };
  await waitUntil(commit, { timeoutMs: bounds.recordChangeMs, everyMs: bounds.pollMs });
  // Members before protocol 12 never confirm it, and learn it after their upgrade.
  if (record.current.schedule?.diskDamageAt !== diskDamageAt) demandDone(outcome, 'CHANGE_REFUSED');
}

/** A check has found the disks of all members equal. Errors: those of endArchiveChains. */
export async function noteDisksEqual(engine: ReplicaEngine): Promise<void> {
  const { record, admin } = engine.vm;
  admin.disksFoundEqual();
  if (engine.role === 'primary' && record.current.schedule?.disksDiffer === true)
    await endArchiveChains(engine, { disksDiffer: false });
}
