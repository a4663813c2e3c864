/**
 * Decides when a replica that systemd wants to stop may exit, and what it does until then.
 *
 * A guest outlives its daemon, so a restart of the daemon waits for nothing. A shutdown of the host ends the
 * guest. The primary therefore hands over first, and waits as long as a resync that would allow a handover
 * makes progress. If handovers fail and another member is in sync, it exits, and the VM fails over as after a
 * crash. Only if no other member has the guest's state does it shut the guest down. The other members stay
 * until the primary has done one of these, because all need a majority.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { majorityOf } from './protection.js';
import type { MemberVerdict, Verdict } from './verdict.js';

export const departureReasons = ['restart', 'stop', 'shutdown'] as const;
export type DepartureReason = (typeof departureReasons)[number];

export interface DepartureFacts {
  readonly self: NodeId;
  /**
   * The primary, and its report of the members' health and the VM's protection; null: no primary responds.
   */
  readonly led: { readonly primary: NodeId; readonly verdict: Verdict<NodeId> } | null;
  /** The other members that are about to stop. */
  readonly departing: readonly NodeId[];
  readonly witnesses: readonly NodeId[];
  /** The other members whose guests could continue the VM after a crash of this host, even if they have a fault. */
  readonly inSync: readonly NodeId[];
  /** The members to which a planned transfer would be refused, because of an earlier fault. They are tried last. */
  readonly avoided: readonly NodeId[];
  /**
   * Set if the local guest may have the VM's newest state. Only a `running` guest can react to its power
   * button.
   */
  readonly newest: 'running' | 'paused' | null;
  /** The power button of the local guest was pressed without a majority, and no other guest has that state. */
  readonly isPressed: boolean;
  /**
   * The VM's power state, valid on the primary. `off`: the guest has shut down, and the final resync of its
   * disks to the backups has ended.
   */
  readonly power: 'on' | 'going-off' | 'off';
  /** An opaque token that changes whenever a resync makes progress. */
  readonly progress: string;
}

export interface DepartureStep {
  readonly action: 'go' | 'wait' | 'drain' | 'hand-over' | 'shut-down' | 'press-button';
  /** The explanation for the operator. It refers to members as `replica N`. */
  readonly text: string;
  /** The target of a `hand-over`. */
  readonly to?: NodeId;
}

type Member = MemberVerdict<NodeId>;

const go = (text: string): DepartureStep => ({ action: 'go', text });
const wait = (text: string): DepartureStep => ({ action: 'wait', text });

export class Departure {
  readonly reason: DepartureReason;
  private readonly began: Milliseconds;
  private progress = { token: '', at: 0 };
  private primarySeenAt: Milliseconds;
  /** The target of each handover so far, and when the first began. */
  private readonly tried: NodeId[] = [];
  private firstTriedAt: Milliseconds = Infinity;
  private hasShutDown = false;
  private departing: readonly NodeId[] = [];

  constructor(reason: DepartureReason, now: Milliseconds) {
    this.reason = reason;
    this.began = this.primarySeenAt = this.progress.at = now;
  }

  /** Returns the next step. The caller must have carried out the previous one. */
  next(now: Milliseconds, seen: DepartureFacts): DepartureStep {
    // A member that has stopped no longer reports that it is departing. So it counts as departing for as long
    // as it is unreachable.
    const isBack = (node: NodeId): boolean =>
      seen.led?.verdict.members.some((one) => one.node === node && one.standing !== 'unreachable') ?? false;
    this.departing = [...new Set([...seen.departing, ...this.departing.filter((node) => !isBack(node))])];
    const facts = { ...seen, departing: this.departing };
    const { self, led, progress } = facts;
    if (progress !== this.progress.token) this.progress = { token: progress, at: now };
    if (led !== null) this.primarySeenAt = now;
    if (this.reason === 'restart') return this.beforeRestart(now, facts);
    if (this.reason === 'shutdown' && now - this.began < bounds.departureSettleMs)
      return wait('looking for other hosts that shut down');
    if (now - this.began >= bounds.departureMaxMs + bounds.guestShutdownMs + bounds.lastSyncOffMs)
      return go('the time to wait has run out');
    if (led === null) return this.withoutPrimary(now, facts);
    return led.primary === self ? this.asPrimary(now, facts, led.verdict) : this.asBackup(now, facts, led);
  }

  private beforeRestart(now: Milliseconds, facts: DepartureFacts): DepartureStep {
    if (facts.led?.primary !== facts.self) return go('this replica is not the primary');
    const successor = this.successors(facts, facts.led.verdict).find(
      ({ node, standing }) => standing === 'in-sync' && !this.tried.includes(node),
    );
    if (successor !== undefined) return this.handOver(now, successor);
    return go('the guest is paused until the daemon is back');
  }

  private asPrimary(now: Milliseconds, facts: DepartureFacts, verdict: Verdict<NodeId>): DepartureStep {
    if (facts.power === 'off') return go('the VM is off');
    const others = staying(facts, verdict);
    const holders = others.filter(
      ({ node, standing }) => facts.inSync.includes(node) && standing !== 'incompatible',
    );
    if (facts.isPressed && holders.length > 0)
      return go('the majority is back: the VM fails over to an in-sync backup');
    // A member that has come into sync since can still save a guest that ignores its power button.
    if (facts.power === 'going-off' && !(this.hasShutDown && holders.length > 0))
      return wait('waiting for the guest to shut down, and for its disks to be synced');
    const having = (standing: Member['standing']): Member | undefined =>
      others.find((member) => member.standing === standing);
    const [successor] = this.successors(facts, verdict);
    const syncing = having('syncing');
    const missing = having('unreachable') ?? having('no-guest') ?? having('faulty');
    const hasTriedAll = successor !== undefined && this.tried.includes(successor.node);
    const prefersFailover =
      hasTriedAll &&
      verdict.tolerated > 0 &&
      holders.length > 0 &&
      now - this.firstTriedAt >= bounds.departureHandoverMs;
    if (this.hasTime(now) && !prefersFailover) {
      if (successor !== undefined) return this.handOver(now, successor);
      if (syncing !== undefined)
        return wait(`waiting for the resync of replica ${syncing.node}, which will take over`);
      if (missing !== undefined && this.reason === 'shutdown')
        return wait(`waiting for replica ${missing.node}, which could take over`);
      if (facts.newest === 'paused' && this.reason === 'shutdown')
        return wait('waiting for the guest to be adopted');
    }
    if (holders.length > 0) return go('no handover has succeeded: the VM fails over to an in-sync backup');
    if (this.reason === 'stop')
      return go('no other member can take over: the guest is paused until the daemon is back');
    if (facts.newest === 'paused') return go('no other member can take over, and the guest cannot run');
    this.hasShutDown = true;
    return { action: 'shut-down', text: 'no other member can take over: shutting the guest down' };
  }

  /** The members to hand over to, the best first. One that has failed comes after those tried less often. */
  private successors(facts: DepartureFacts, verdict: Verdict<NodeId>): Member[] {
    const tries = ({ node }: Member): number => this.tried.filter((one) => one === node).length;
    const cost = ({ node, standing }: Member): number =>
      2 * Number(facts.avoided.includes(node)) + Number(standing !== 'in-sync');
    return staying(facts, verdict)
      .filter(({ standing }) => standing === 'in-sync' || standing === 'out-of-sync')
      .sort((a, b) => tries(a) - tries(b) || cost(a) - cost(b));
  }

  private asBackup(
    now: Milliseconds,
    { self, departing, newest }: DepartureFacts,
    { primary, verdict }: NonNullable<DepartureFacts['led']>,
  ): DepartureStep {
    if (this.reason === 'shutdown' && departing.includes(primary))
      return wait(`waiting for replica ${primary} to hand over, or to shut the guest down`);
    if (verdict.outage === 'stopped') return go('the VM is off');
    if (!this.hasTime(now)) return go('the other members have made no progress');
    if (newest !== null) return wait(`waiting for replica ${primary} to serve`);
    if (this.reason === 'stop') return go('this replica is not the primary');
    // If two departing members cannot both stop, the one with the lower id stops first.
    const isGone = (node: NodeId): boolean => node === self || (node < self && departing.includes(node));
    const voters = verdict.members.filter(({ node, votes }) => votes && !isGone(node));
    if (voters.length < majorityOf(verdict.members.length))
      return wait('waiting for another member to return: the others are no majority');
    if (verdict.members.some(({ node, neededFor }) => node === self && neededFor !== null))
      return { action: 'drain', text: 'waiting for another member to be in sync' };
    return go('the VM does not need this host');
  }

  /**
   * Without a primary nothing can be committed, so the guest's last writes stay on this host's disks alone.
   */
  private withoutPrimary(now: Milliseconds, { newest }: DepartureFacts): DepartureStep {
    const overdueMs = now - this.primarySeenAt - bounds.departureElectionMs;
    if (overdueMs < 0 && (newest !== null || this.reason === 'shutdown'))
      return wait('waiting for a primary');
    if (this.reason === 'shutdown' && newest === 'running' && overdueMs < bounds.guestShutdownMs)
      return { action: 'press-button', text: 'there is no majority: shutting the guest down' };
    return go('there is no primary');
  }

  private handOver(now: Milliseconds, { node }: Member): DepartureStep {
    this.tried.push(node);
    this.firstTriedAt = Math.min(this.firstTriedAt, now);
    return { action: 'hand-over', to: node, text: `handing over to replica ${node}` };
  }

  private hasTime(now: Milliseconds): boolean {
    return now - this.progress.at < bounds.departureGraceMs && now - this.began < bounds.departureMaxMs;
  }
}

/** The other members that are not witnesses, and are not about to stop. */
function staying({ self, departing, witnesses }: DepartureFacts, { members }: Verdict<NodeId>): Member[] {
  return members.filter(
    ({ node }) => node !== self && !departing.includes(node) && !witnesses.includes(node),
  );
}
