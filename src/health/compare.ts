/** Compares members. Leadership moves only to one that is better off, since a fault that all share would follow it. */
import type { NodeId } from '../consensus/types.js';
import { impairmentOf, impairments, severityOf, unreadyTexts } from './faults.js';
import type { Fault, Faulty, UnreadyCode } from './faults.js';
import type { Cluster, Member } from './types.js';

/** It could take over at once. */
export function isEligible(member: Member): boolean {
  return member.inSync && impairmentOf(member) === impairments.none;
}

/** Its faults are those that it found after the primary's newest one. A member of an earlier release does not say, and is trusted. */
export function isRechecked({ recheckedFor }: Member, faultAt: number): boolean {
  return recheckedFor === null || recheckedFor === faultAt;
}

/** Nothing is lost with its guest. */
export function hasNoState({ phase }: Member): boolean {
  return phase === 'absent' || phase === 'booting' || phase === 'receiving';
}

export function leastImpaired<One extends Faulty>(members: readonly One[]): One[] {
  const least = Math.min(...members.map(impairmentOf));
  return members.filter((member) => impairmentOf(member) === least);
}

/** The best member to hand over to because of `cause`: it lacks that fault, and has no worse one that `own` lacks. */
export function successorFor(cause: Fault, own: Member, among: readonly Member[]): NodeId | null {
  const rulesOut = (fault: Fault): boolean =>
    fault === cause || (severityOf(fault) > severityOf(cause) && !own.faults.includes(fault));
  const worst = ({ faults }: Member): number => Math.max(-1, ...faults.map(severityOf));
  const [best] = among
    .filter((member) => isEligible(member) && !member.faults.some(rulesOut))
    .sort((a, b) => Number(a.resyncing) - Number(b.resyncing) || worst(a) - worst(b));
  return best?.node ?? null;
}

/** For each member, as in the effect `may-lead`. */
export function whoMayLead(cluster: Cluster, faultAt: number): Map<NodeId, boolean | null> {
  const { own, others, leads, vmHalted, bootsOn } = cluster;
  // A primary that has the VM's state gives it up only for evidence that is newer than its fault.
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

/** A primary with one of these hands over to a member without it. */
const handsBack: readonly Fault[] = ['HOST_DEGRADED', 'HOST_FAILING', 'GUEST_PANICKED', 'DISK_FAILED'];

/** Why a planned transfer must not go to this member; null: it may. */
export function objectionTo({ node, faults, owesResponse }: Member, own: Member): string | null {
  const unready = faults.find((fault): fault is Fault & UnreadyCode => fault in unreadyTexts);
  if (unready !== undefined) return `${unready}: replica ${node} is not ready: ${unreadyTexts[unready]}`;
  if (faults.includes('LAN_SILENT')) return "LAN_SILENT: the VM's network does not reach it";
  // An open request may be a client that rightly waits.
  const counted = owesResponse ? handsBack : [...handsBack, 'SERVICE_SUSPECTED'];
  if (!faults.some((fault) => counted.includes(fault) && !own.faults.includes(fault))) return null;
  return `replica ${node} has had a fault (falcon events), and would transfer leadership again; after the repair: falcon report --severity mended`;
}
