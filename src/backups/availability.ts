/** Whether output can wait for a checkpoint of a backup. */
import type { NodeId } from '../consensus/types.js';
import type { Availability } from './plan.js';
import type { PeerFacts, TransferReason } from './types.js';

interface SessionFacts {
  readonly resyncs: readonly Readonly<{
    peer: NodeId;
    lane: number;
    reason: TransferReason;
    full: boolean;
    phase: string;
  }>[];
  /** Its sessions keep failing. */
  readonly failing: boolean;
  readonly verifying: boolean;
  readonly hasDisks: boolean;
}

export function availabilityOf(backup: PeerFacts, facts: SessionFacts): Availability {
  const own = facts.resyncs.find(({ peer }) => peer === backup.node);
  if (!backup.reachable || (!backup.ready && own === undefined) || facts.failing) return 'failed';
  // A member of protocol 10 also waits for whoever has the first lane.
  const ahead = own ?? facts.resyncs.find(({ lane }) => !backup.anyLane && lane === 0);
  const long = (ahead?.full === true && facts.hasDisks) || ahead?.reason === 'fill';
  if (long && ahead.phase !== 'confirming') return 'resyncing';
  const examined = own?.reason === 'checked' || facts.verifying;
  return backup.reserved || backup.unready === true || examined ? 'reserved' : 'available';
}
