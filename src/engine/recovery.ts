/**
 * Runs `falcon recover` on the surviving replica. That replica becomes the only member, and the VM continues
 * from whatever state it has.
 */
import { isQuorum } from '../consensus/quorum.js';
import type { ReplicaEngine } from './replica.js';

export type RecoveryStep = 'done' | 'pending' | { readonly refused: string };

/** Returns why the cluster cannot be recovered from this replica; null: it can be, or already has been. */
export function recoveryRefusal(engine: ReplicaEngine): string | null {
  if (isRecovered(engine)) return null;
  const { membership, vm, peers, primary } = engine;
  const { own } = vm.roster.survey();
  const voting = membership.seats.members.filter((node) => {
    const report =
      node === own.node ? own.report : vm.roster.isReachable(node) ? peers.reports.get(node) : null;
    return report?.recovering === false;
  });
  if (isQuorum(new Set(voting), membership.seats.members)) return 'a majority of the members is reachable';
  if (
    primary !== null &&
    primary !== own.node &&
    vm.roster.isReachable(primary) &&
    !engine.core.status.recovering
  )
    return `it still reaches its primary, replica ${primary}`;
  if (own.witness) return 'it is a witness, and has no replica of the VM';
  const note = vm.admin.status.diskNote;
  const incomplete = note?.content === 'partial' || (note?.content === 'empty' && note.servedView > 0);
  return incomplete ? 'its disks are not consistent' : null;
}

/** Performs the next step of the recovery. Call it again while it returns `pending`. */
export function advanceRecovery(engine: ReplicaEngine): RecoveryStep {
  const { vm, membership } = engine;
  if (membership.isStoring) return 'pending';
  const refusal = recoveryRefusal(engine);
  if (refusal !== null) return { refused: refusal };
  // The stored record of which member served last may name a view that this replica never joined. The replica
  // must serve in a later view.
  if (!isRecovered(engine)) membership.recover(vm.admin.status.diskNote?.servedView ?? 0);
  if (!isRecovered(engine) || vm.verdict() === null) return 'pending';
  const { type } = vm.roster.survey().succession;
  if (type === 'guest' || type === 'boot') return 'done';
  const refused = vm.admin.continueHere();
  return refused === null ? 'pending' : { refused };
}

export function isRecovered({ membership: { current }, core }: ReplicaEngine): boolean {
  return current.recoveries > 0 && current.members.length === 1 && !core.status.recovering;
}
