/** What a member's guest is good for in a failover. Elections, boots, the guard and the verdict all go by this one ranking. */
import type { NodeId } from '../consensus/types.js';
import { faultsOf, impairmentOf, impairments } from '../health/faults.js';
import type { GuestReport } from '../wire/engine-mail.js';
import type { Op } from '../wire/viewstamp.js';
import type { SetMembership } from './in-sync.js';

export type Rank =
  /** In sync and running. */
  | 'eligible'
  /** In sync, but impaired (src/health/faults.ts). It takes over when no member is eligible; nothing is lost by that. */
  | 'last-resort'
  /** It is between states, and will soon have another rank without anybody's help. */
  | 'pending'
  /** It runs, and may lack what clients were told. It serves only on an operator's word. */
  | 'stale'
  /** It is proven to have no guest. */
  | 'none'
  /** It may have a guest, and there is no fresh evidence. */
  | 'unknown';

export interface MemberFacts {
  readonly node: NodeId;
  readonly witness: boolean;
  /** null: the member is silent. */
  readonly report: GuestReport | null;
  readonly set: SetMembership;
  /** The newest entry by which it may have got a guest that it has not disowned since (holders.ts); 0: none. */
  readonly mayHoldSince: Op;
  /** It has been silent for so long that a VM with disks boots without it. */
  readonly overdue: boolean;
  /** This primary cannot continue its log, so it cannot lead either. */
  readonly apart: boolean;
}

export interface RankedMember extends MemberFacts {
  readonly rank: Rank;
}

/** `endedOp`: the newest boot or halt in the log. */
export function failoverRank({ report, set, mayHoldSince, apart }: MemberFacts, endedOp: Op): Rank {
  const unproven = mayHoldSince > 0 ? 'unknown' : 'none';
  if (report === null || apart) return unproven;
  const { phase, conditions, bootOp, syncOp, asOf } = report;
  // A resync may wait for ever on a volume that hangs.
  if (phase === 'receiving' || phase === 'applying')
    return set === 'out' && impairmentOf(report) === impairments.blocked ? unproven : 'pending';
  if (phase === 'absent' || phase === 'quarantined' || Math.max(bootOp, syncOp) < endedOp) return unproven;
  if (phase === 'booting') return 'pending';
  // It needs no known set: as a primary its member reads the whole log, and drops the guest if that is stale.
  if (phase === 'adopted') return set === 'out' ? unproven : 'last-resort';
  if (set === 'in' && !conditions.includes('stale'))
    return impairmentOf({ faults: faultsOf(report) }) > impairments.none ? 'last-resort' : 'eligible';
  if (phase === 'halted') return 'pending';
  // A checkpoint may have reached it since it reported.
  return set !== 'out' && asOf < mayHoldSince ? 'unknown' : 'stale';
}

export function isInSync({ rank }: RankedMember): boolean {
  return rank === 'eligible' || rank === 'last-resort';
}
