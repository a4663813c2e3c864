/**
 * Converts a snapshot of all members' state and the detectors' findings into the input of the health core.
 */
import type { NodeId } from '../../consensus/types.js';
import { isInSync, type RankedMember, runsAsVm } from '../../guest/rank.js';
import { faultsOf } from '../../health/faults.js';
import type { Cluster, Member } from '../../health/types.js';
import { noGuest } from '../../wire/engine-mail.js';
import { isHere, type Survey } from './roster.js';

export interface Findings {
  readonly primary: NodeId | null;
  /** This member is the primary, and has read its log up to its view. */
  readonly leads: boolean;
  readonly gateOpen: boolean;
  readonly inputFillsLog: boolean;
  /** The targets of the resyncs that this member is sending. */
  readonly targets: readonly NodeId[];
  /** The members that do not count because of dead links to or from other members. */
  readonly cut: readonly NodeId[];
  /** Returns the members that receive clients' frames while `node` does not. */
  readonly receivingInstead: (node: NodeId) => readonly NodeId[];
}

export function clusterOf(survey: Survey, findings: Findings): Cluster {
  const { succession, origin } = survey;
  const own = memberOf(survey.own, findings);
  return {
    own: { ...own, serves: findings.gateOpen && own.phase === 'running' },
    others: survey.others.map((member) => memberOf(member, findings)),
    leads: findings.leads,
    inputFillsLog: findings.inputFillsLog,
    vmHalted: own.phase === 'halted' && isHere(survey),
    bootsOn: succession.type === 'boot' ? succession.node : null,
    disksElsewhere: (origin?.member ?? own.node) !== own.node,
    receivingInstead: own.faults.includes('LAN_SILENT') ? findings.receivingInstead(own.node) : [],
  };
}

function memberOf(member: RankedMember, { primary, targets, cut, receivingInstead }: Findings): Member {
  const { node, witness, rank } = member;
  const report = member.report ?? noGuest;
  const { conditions } = report;
  const faults = faultsOf(report);
  if (cut.includes(node)) faults.push('PEER_LINK_DOWN');
  if (!witness && receivingInstead(node).length > 0) faults.push('LAN_SILENT');
  return {
    node,
    faults,
    phase: member.report?.phase ?? null,
    inSync: isInSync(member),
    mayHaveGuest: rank !== 'none',
    passive: conditions.includes('passive'),
    departing: report.departing,
    serves: node === primary && runsAsVm(node, report),
    owesResponse: conditions.includes('owes-response') || conditions.includes('lagging'),
    resyncing: targets.includes(node),
    fsyncMs: report.fsyncMs,
    recheckedFor: report.recheckedFor,
  };
}
