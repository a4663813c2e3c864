/**
 * Compares the members' health. Leadership moves only to a healthier member, because moving it does not help
 * against a fault that all members share.
 */
import type { NodeId } from '../consensus/types.js';
import {
  type Fault,
  type Faulty,
  impairmentOf,
  impairments,
  severityOf,
  type UnreadyCode,
  unreadyTexts,
} from './faults.js';
import type { Cluster, Member } from './types.js';

/** Whether the member is eligible for an immediate failover. */
export function isEligible(member: Member): boolean {
  return member.inSync && impairmentOf(member) === impairments.none;
}

/**
 * Whether the member has repeated its health probes since the primary found its own newest fault, at
 * `faultAt`. One that has sent no report is trusted.
 */
export function isRechecked({ recheckedFor }: Member, faultAt: number): boolean {
  return recheckedFor === null || recheckedFor === faultAt;
}

/** Whether the member's guest can be discarded without any loss of state. */
export function hasNoState({ phase }: Member): boolean {
  return phase === 'absent' || phase === 'booting' || phase === 'receiving';
}

export function leastImpaired<One extends Faulty>(members: readonly One[]): One[] {
  const least = Math.min(...members.map(impairmentOf));
  return members.filter((member) => impairmentOf(member) === least);
}

/**
 * Returns the best member to hand over to because of the fault `cause`. That member is eligible, does not
 * have `cause`, and has no more severe fault unless `own` has it too.
 */
export function successorFor(cause: Fault, own: Member, among: readonly Member[]): NodeId | null {
  const rulesOut = (fault: Fault): boolean =>
    fault === cause || (severityOf(fault) > severityOf(cause) && !own.faults.includes(fault));
  const worst = ({ faults }: Member): number => Math.max(-1, ...faults.map(severityOf));
  const [best] = among
    .filter((member) => isEligible(member) && !member.departing && !member.faults.some(rulesOut))
    .sort((a, b) => Number(a.resyncing) - Number(b.resyncing) || worst(a) - worst(b));
  return best?.node ?? null;
}

/**
 * Decides for each member whether it may be the primary. null: not now, but its log must not be restarted,
 * because that would stop its guest.
 */
export function whoMayLead(cluster: Cluster, faultAt: number): Map<NodeId, boolean | null> {
  const { own, others, leads, vmHalted, bootsOn } = cluster;
  // An impaired primary that is in sync yields only to members that have repeated their probes since it found
  // its fault. Older reports may hide the same fault.
  const needsEvidence = leads && own.inSync && impairmentOf(own) > impairments.none;
  const unproven = others.filter((member) => needsEvidence && !isRechecked(member, faultAt));
  const best = leastImpaired(
    [own, ...others].filter((member) => member.inSync && !unproven.includes(member)),
  );
  const stays = vmHalted || best.includes(own);
  const next = leads && !stays ? (best[0]?.node ?? bootsOn) : null;
  const hasChoice = others.some((member) => isEligible(member) && !member.resyncing);
  const mayLead = (member: Member): boolean | null => {
    const { node, phase, resyncing, mayHaveGuest } = member;
    if (resyncing && hasChoice) return null;
    if (!stays && member.inSync && unproven.includes(member)) return null;
    if (node === next || isEligible(member)) return true;
    if (!mayHaveGuest || bootsOn !== null) return false;
    return phase === null || ['running', 'applying', 'adopted'].includes(phase) ? null : false;
  };
  return new Map([[own.node, stays], ...others.map((member) => [member.node, mayLead(member)] as const)]);
}

/**
 * A primary with one of these faults hands over to a member without it, so a transfer to a member that has
 * one would be undone.
 */
const handsBack: readonly Fault[] = ['HOST_DEGRADED', 'HOST_FAILING', 'GUEST_PANICKED', 'DISK_FAILED'];

/** Returns why a planned leadership transfer must not go to this member, or null if it may. */
export function objectionTo({ node, faults, owesResponse }: Member, own: Member): string | null {
  const unready = faults.find((fault): fault is Fault & UnreadyCode => fault in unreadyTexts);
  if (unready !== undefined) return `${unready}: replica ${node} is not ready: ${unreadyTexts[unready]}`;
  if (faults.includes('LAN_SILENT')) return "LAN_SILENT: the VM's network does not reach it";
  // While a request is unanswered, `SERVICE_SUSPECTED` does not count: it may be a blocking request that
  // rightly has no response yet.
  const counted = owesResponse ? handsBack : [...handsBack, 'SERVICE_SUSPECTED'];
  if (!faults.some((fault) => counted.includes(fault) && !own.faults.includes(fault))) return null;
  return `replica ${node} has had a fault (falcon events), and would transfer leadership again; after the repair: falcon report --severity mended`;
}
