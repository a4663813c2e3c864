/** A VM's protection verdict in the fleet's terms. */
import { hasRunningGuest, isRunning, memberIn, verdictOf } from '../api/admin/protection.js';
import type { ReplicaStatus } from '../api/admin/status.js';
import type { MemberState } from '../fleet/types.js';

/** A primary whose VM runs or is deliberately stopped. Any other may be about to be deposed. */
export function speaksForAll(status: ReplicaStatus): boolean {
  if (status.role !== 'primary') return false;
  const verdict = verdictOf(status);
  return isRunning(verdict) || verdict.outage === 'stopped';
}

/** `own`: the member's status, if it answered. `primary`: one that speaks for all, if there is one. */
export function stateOf(node: string, own: ReplicaStatus | null, primary: ReplicaStatus | null): MemberState {
  if (primary === null) return ownState(own);
  const verdict = verdictOf(primary);
  const { standing } = memberIn(verdict, node);
  if (standing === 'unreachable') return 'away';
  if (verdict.outage === 'stopped') return 'stopped';
  if (primary.node === node) return 'serves';
  const isSpare = standing === 'out-of-sync' && verdict.tolerated === verdict.designed;
  return standing === 'in-sync' || standing === 'witness' || isSpare ? 'whole' : 'filling';
}

function ownState(own: ReplicaStatus | null): MemberState {
  if (own === null) return 'away';
  if (own.power.desired === 'stopped') return 'stopped';
  return own.role === 'witness' || hasRunningGuest(own) ? 'whole' : 'filling';
}
