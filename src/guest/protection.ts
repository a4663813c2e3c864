/**
 * Computes the protection verdict (verdict.ts). The VM tolerates n failures if, after any n hosts have died,
 * a majority can still vote and one in-sync guest is left. So n is the smaller of the spare votes and the
 * spare in-sync guests. Members that have a fault do not count.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { GuestCondition, MemberFault } from '../wire/engine-mail.js';
import type { RankedMember } from './rank.js';
import { unreadyTexts } from '../health/faults.js';
import type { MemberStanding, MemberVerdict, Verdict } from './verdict.js';

export interface ProtectionFacts {
  readonly self: NodeId;
  readonly members: readonly RankedMember[];
  /** Backups that acknowledge this view's log. */
  readonly following: readonly NodeId[];
  /**
   * The targets of running resyncs. A `staged` target has a consistent guest at every moment: the old state
   * or the new one.
   */
  readonly targets: ReadonlyMap<NodeId, 'staged' | 'in-place'>;
  /** Returns why a member's CPU cannot run the primary's guest, or null if it can. */
  readonly cpuMismatch?: (node: NodeId) => string | null;
  /** Whether a member's machine differs from the primary's (machine.ts). */
  readonly machineDiffers?: (node: NodeId) => boolean;
  /** Members that do not count because of dead links to or from other members (peer-links.ts). */
  readonly cut?: readonly NodeId[];
  /** Voters that could not commit a new view promptly (vote-lag.ts). */
  readonly lags?: ReadonlyMap<NodeId, Milliseconds>;
  /** The primary is cut off from the VM's LAN. */
  readonly disconnected?: boolean;
  /** The oldest held output has waited for too long, for whatever reason. */
  readonly outputBlocked?: boolean;
  /** An in-sync set that is proposed, and may be committed at any moment; null: there is none. */
  readonly proposed: readonly NodeId[] | null;
  /** Why the primary's guest does not serve, apart from `whenUnprotected`. */
  readonly outage: Verdict<NodeId>['outage'];
  readonly whenUnprotected: 'serve' | 'hold';
}

const logFaults: readonly MemberFault[] = ['LOG_VOLUME_FAILED', 'LOG_VOLUME_FULL'];
const faults: readonly GuestCondition[] = ['unresponsive', 'disk-stalled', 'resume-failed'];

export function majorityOf(members: number): number {
  return Math.floor(members / 2) + 1;
}

export function protection(facts: ProtectionFacts): Verdict<NodeId> {
  const { self, proposed } = facts;
  const majority = majorityOf(facts.members.length);
  const all = facts.members.map((member) => ({
    node: member.node,
    ...judge(member, facts),
    votes: canVote(member) && follows(member.node, facts) && facts.lags?.has(member.node) !== true,
  }));
  const backups = all.filter(({ node, standing }) => node !== self && standing === 'in-sync').length;
  const spareVotes = all.filter(({ votes }) => votes).length - majority;
  const unready = all.filter(({ reason, standing }) => reason !== undefined && standing !== 'incompatible');
  const readyVotes = spareVotes - unready.filter(({ votes }) => votes).length;
  const spareGuests = backups - unready.filter(({ node }) => node === self).length;
  const held =
    facts.whenUnprotected === 'hold' &&
    !facts.members.some((one) => one.node !== self && holdsState(one, facts));
  const outage = facts.outage ?? (held ? 'held' : whyUnreachable(facts));
  const promised = Math.min(readyVotes, spareGuests, proposed === null ? Infinity : proposed.length - 1);
  const tolerated = outage === null ? Math.max(0, promised) : 0;
  const hosts = facts.members.filter(({ witness }) => !witness).length;
  const designed = Math.min(all.length - majority, Math.max(0, hosts - 1));
  assert(tolerated <= designed, 'a VM tolerates no more failures than its members allow');
  const members = all.map((member, at) => ({
    ...member,
    neededFor: neededFor(member, all, spareVotes, holdsState(facts.members[at]!, facts)),
  }));
  return { serving: outage === null, tolerated, designed, outage, members };
}

/**
 * Returns why no client gets a response although the guest runs and its output is enabled; null: clients do.
 */
function whyUnreachable({ disconnected, outputBlocked }: ProtectionFacts): Verdict<NodeId>['outage'] {
  if (disconnected === true) return 'disconnected';
  return outputBlocked === true ? 'blocked' : null;
}

function canVote({ report }: RankedMember): boolean {
  return report?.recovering === false && !report.faults.some((fault) => logFaults.includes(fault));
}

function follows(node: NodeId, { self, following }: ProtectionFacts): boolean {
  return node === self || following.includes(node);
}

function judge(member: RankedMember, facts: ProtectionFacts): Pick<Member, 'standing' | 'reason' | 'lagMs'> {
  const standing = standingOf(member, facts);
  if (standing === 'unreachable') return { standing };
  const code =
    causeOf(member.report?.faults ?? []) ??
    (facts.cut?.includes(member.node) === true ? 'PEER_LINK_DOWN' : null);
  if (code !== null) return { standing: 'faulty', reason: { code, detail: unreadyTexts[code] } };
  const reason = whyIncompatible(member, facts);
  if (reason !== null) return { standing: 'incompatible', reason };
  const lagMs = facts.lags?.get(member.node) ?? 0;
  return lagMs === 0 ? { standing } : lagging(standing, lagMs);
}

function whyIncompatible(
  { node, witness }: RankedMember,
  facts: ProtectionFacts,
): NonNullable<Member['reason']> | null {
  const detail = facts.cpuMismatch?.(node) ?? null;
  if (detail !== null) return { code: 'CPU_MISMATCH', detail };
  const differs = !witness && node !== facts.self && facts.machineDiffers?.(node) === true;
  const code = 'MACHINE_DIFFERS';
  return differs ? { code, detail: unreadyTexts[code] } : null;
}

function lagging(standing: MemberStanding, lagMs: Milliseconds): ReturnType<typeof judge> {
  const code = 'LOG_LAGGING';
  return {
    standing: standing === 'in-sync' || standing === 'witness' ? 'faulty' : standing,
    reason: { code, detail: `${unreadyTexts[code]} by ${(lagMs / 1000).toFixed(1)} s` },
    lagMs: Math.round(lagMs),
  };
}

/** Returns the fault to report: the first one, unless it is a consequence of another. */
function causeOf(all: readonly MemberFault[]): MemberFault | undefined {
  return all[0] === 'LOG_VOLUME_FAILED' && all.includes('LOG_VOLUME_FULL') ? 'LOG_VOLUME_FULL' : all[0];
}

/** Whether the member is in sync and can run the guest, even if its host has a fault. */
function holdsState(member: RankedMember, facts: ProtectionFacts): boolean {
  return standingOf(member, facts) === 'in-sync' && whyIncompatible(member, facts) === null;
}

function standingOf(
  { node, witness, report, rank, set }: RankedMember,
  facts: ProtectionFacts,
): MemberStanding {
  if (report === null || !follows(node, facts)) return 'unreachable';
  if (witness) return 'witness';
  const { phase, conditions } = report;
  const target = facts.targets.get(node);
  if (phase === 'quarantined' || conditions.some((one) => faults.includes(one))) return 'faulty';
  // A member that had no guest before has yet to prove that it can load a checkpoint.
  if (phase === 'applying' && set === 'in') return report.bootOp === 0 ? 'syncing' : 'in-sync';
  if (phase === 'applying') return 'out-of-sync';
  if (phase === 'booting' || phase === 'receiving') return 'syncing';
  if (phase !== 'running' || rank === 'none') return 'no-guest';
  const inSet = rank === 'eligible' || rank === 'last-resort';
  const inSync = inSet && target !== 'in-place' && !conditions.includes('diverged');
  return inSync ? 'in-sync' : 'out-of-sync';
}

type Member = Omit<MemberVerdict<NodeId>, 'neededFor'>;

function neededFor(
  member: Member,
  all: readonly Member[],
  spareVotes: number,
  hasState: boolean,
): MemberVerdict<NodeId>['neededFor'] {
  if (member.votes && spareVotes <= 0) return 'quorum';
  if (!hasState) return null;
  const others = all.filter((other) => other !== member).map(({ standing }) => standing);
  const inSync = others.filter((standing) => standing === 'in-sync').length;
  if (inSync === 0) return 'state';
  if (member.standing !== 'in-sync') return null;
  return inSync === 1 && (others.includes('out-of-sync') || others.includes('syncing')) ? 'protection' : null;
}
