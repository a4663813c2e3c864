/** Classifies a backup by whether it is reasonable to hold output until it has a checkpoint. */
import type { NodeId } from '../consensus/types.js';
import type { Availability } from './plan.js';
import type { PeerFacts, TransferReason } from './types.js';

interface SessionFacts {
  readonly resyncs: readonly Readonly<{
    peer: NodeId;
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
  const isLong = (own?.full === true && facts.hasDisks) || own?.reason === 'fill';
  if (isLong && own.phase !== 'confirming') return 'resyncing';
  return backup.reserved || backup.hasFault === true || facts.verifying ? 'reserved' : 'available';
}
