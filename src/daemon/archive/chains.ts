/**
 * Ends the chains of incremental backups after damage of the disks. Neither the damage nor its repair is a write of the guest, so
 * no later increment would correct a point that has read it. Each point notes `diskDamageAt`, and builds only on one with the same.
 * While the members' disks differ, any of them may be the damaged one, so a chain also ends when another member is read.
 */
import type { ChangeOutcome } from '../../engine/members/shared-record.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import type { NodeId } from '../../consensus/types.js';
import { serversOf } from '../../engine/vm/roster.js';
import { afterComparison, type DiskDifferences, noDifferences } from '../../guest/disk-differences.js';
import { bounds } from '../../lib/bounds.js';
import { waitUntil } from '../../lib/time.js';
import { demandDone } from '../state/cluster-record.js';

/** On the primary. Errors: CHANGE_REFUSED, LEADERSHIP_LOST. */
export async function endArchiveChains(
  engine: ReplicaEngine,
  update: (known: DiskDifferences) => DiskDifferences = () => ({}),
): Promise<void> {
  const { record, admin } = engine.vm;
  if (admin.status.diskNote === null) return;
  const { view } = engine.core.status;
  const diskDamageAt = Math.max(Date.now(), (record.current.schedule?.diskDamageAt ?? 0) + 1);
  let outcome: ChangeOutcome = 'busy';
  const commit = async (): Promise<boolean> => {
    const known = record.current.schedule ?? { schedule: null, since: 0, count: 0, disksDiffer: false };
    outcome = await record.commit(
      { schedule: { ...known, view, count: known.count + 1, diskDamageAt, ...update(known) } },
      view,
    );
    return outcome !== 'busy';
  };
  await waitUntil(commit, { timeoutMs: bounds.recordChangeMs, everyMs: bounds.pollMs });
  // It is committed even if too few members have confirmed it in time.
  if (record.current.schedule?.diskDamageAt !== diskDamageAt) demandDone(outcome, 'CHANGE_REFUSED');
}

/** On the primary, after a check or a full resync of `target`. Errors: those of endArchiveChains. */
export function noteComparison(
  engine: ReplicaEngine,
  target: NodeId,
  result: 'equal' | 'different',
): Promise<void> {
  const survey = engine.vm.roster.survey();
  const comparison = { source: survey.own.node, target, equal: result === 'equal' };
  return endArchiveChains(engine, (known) => afterComparison(known, comparison, serversOf(survey)));
}

/** A check that began `at` has found the disks of all members equal. Errors: those of endArchiveChains. */
export async function noteDisksEqual(engine: ReplicaEngine, at?: number): Promise<void> {
  const { record, admin } = engine.vm;
  admin.disksFoundEqual(at);
  if (engine.role === 'primary' && record.current.schedule?.disksDiffer === true)
    await endArchiveChains(engine, () => noDifferences);
}
