/** Classifies a backup by whether it is reasonable to hold output until it has a checkpoint. */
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
  /** The backup's resyncs keep failing. */
  readonly failing: boolean;
  readonly verifying: boolean;
  readonly hasDisks: boolean;
}

export function availabilityOf(backup: PeerFacts, facts: SessionFacts): Availability {
  const own = facts.resyncs.find(({ peer }) => peer === backup.node);
  if (!backup.reachable || (!backup.running && own === undefined) || facts.failing) return 'failed';
  // A member of protocol 10 can use only session slot (lane) 0, so it also waits for any other resync there.
  const ahead = own ?? facts.resyncs.find(({ lane }) => !backup.anyLane && lane === 0);
  const isLong = (ahead?.full === true && facts.hasDisks) || ahead?.reason === 'fill';
  if (isLong && ahead.phase !== 'confirming') return 'resyncing';
  return backup.reserved || backup.hasFault === true || facts.verifying ? 'reserved' : 'available';
}
