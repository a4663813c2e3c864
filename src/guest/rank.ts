/**
 * Ranks a member's guest by its eligibility for failover. Elections, boots, health monitoring and the
 * protection verdict all use this one ranking.
 */
import type { NodeId } from '../consensus/types.js';
import { faultsOf, impairmentOf, impairments } from '../health/faults.js';
import type { GuestCondition, GuestReport } from '../wire/engine-mail.js';
import type { Op } from '../wire/viewstamp.js';
import { hasMember, type SetMembership } from './in-sync.js';

export type Rank =
  /** The guest is in sync and running. */
  | 'eligible'
  /**
   * The guest is in sync, but the member is impaired (src/health/faults.ts). It serves only if no member is
   * eligible. No state is lost by that.
   */
  | 'last-resort'
  /** The guest is in transition, for example booting or being resynced, and will soon have another rank. */
  | 'pending'
  /** The guest runs, but may lack state that clients have seen. It serves only if an operator chooses it. */
  | 'stale'
  /** The member is proven to have no guest. */
  | 'none'
  /** The member may have a guest, and there is no recent evidence either way. */
  | 'unknown';

export interface MemberFacts {
  readonly node: NodeId;
  readonly witness: boolean;
  /** The member's latest report; null: it is unreachable. */
  readonly report: GuestReport | null;
  readonly set: SetMembership;
  /**
   * The op of the newest entry that may have given the member a guest, unless it has reported since that it
   * has none (holders.ts); 0: it has no guest.
   */
  readonly mayHoldSince: Op;
  /** The member has been unreachable for so long that other in-sync disks may boot in place of its own. */
  readonly overdue: boolean;
  /**
   * The member has been unreachable, and its host has shown no guest (shown-guests.ts), for so long that a VM
   * with disks may boot without that guest.
   */
  readonly guestOverdue: boolean;
  /** This primary cannot bring the member's log up to date, so the member cannot become primary either. */
  readonly apart: boolean;
}

export interface RankedMember extends MemberFacts {
  readonly rank: Rank;
}

/** `endedOp`: the op of the newest boot or halt in the log. */
export function failoverRank({ report, set, mayHoldSince, apart }: MemberFacts, endedOp: Op): Rank {
  const unproven = mayHoldSince > 0 ? 'unknown' : 'none';
  if (report === null || apart) return unproven;
  const { phase, conditions, bootOp, syncOp, asOf } = report;
  // A resync onto a hung volume may never finish, so a blocked member outside the in-sync set is not
  // `pending`.
  if (phase === 'receiving' || phase === 'applying')
    return set === 'out' && impairmentOf(report) === impairments.blocked ? unproven : 'pending';
  if (phase === 'absent' || phase === 'quarantined' || Math.max(bootOp, syncOp) < endedOp) return unproven;
  if (phase === 'booting') return 'pending';
  // A guest adopted from the previous daemon qualifies even while the in-sync set is unknown: if its member
  // becomes primary, it reads the entire log, and drops the guest if it is stale.
  if (phase === 'adopted') return set === 'out' ? unproven : 'last-resort';
  if (set === 'in' && !conditions.includes('stale'))
    return impairmentOf({ faults: faultsOf(report) }) > impairments.none ? 'last-resort' : 'eligible';
  if (phase === 'halted') return 'pending';
  // If the report predates the log entry of the member's last resync, its guest may no longer be stale.
  return set !== 'out' && asOf < mayHoldSince ? 'unknown' : 'stale';
}

export function isInSync({ rank }: RankedMember): boolean {
  return rank === 'eligible' || rank === 'last-resort';
}

const notServing: readonly GuestCondition[] = ['passive', 'stale', 'failing-over'];

/**
 * Whether the primary's guest runs as the VM, judged by the primary's own report. The in-sync set that is
 * known locally may be out of date, because its entries queue behind the input for a hung guest.
 */
export function runsAsVm(
  node: NodeId,
  { phase, conditions, inSync }: Pick<GuestReport, 'phase' | 'conditions' | 'inSync'>,
): boolean {
  const isInSet = inSync === 0 || hasMember(Math.max(inSync, 0), node);
  return phase === 'running' && isInSet && !conditions.some((one) => notServing.includes(one));
}
