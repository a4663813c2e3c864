/**
 * When a replica that systemd wants to stop may do so, and what it does until then.
 *
 * A daemon's guest outlives it, so a restart waits for nothing. A host's shutdown ends the guest. So the primary hands over
 * first, and waits while a resync that would allow that makes progress. If no successor is in sight, it shuts the guest down.
 * The other members stay until it has done either, because both need a majority.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { bounds } from '../lib/bounds.js';
import { majorityOf } from './protection.js';
import type { MemberVerdict, Verdict } from './verdict.js';

export const departureReasons = ['restart', 'stop', 'shutdown'] as const;
export type DepartureReason = (typeof departureReasons)[number];

export interface DepartureFacts {
  readonly self: NodeId;
  /** The primary and its verdict; null: none answers. */
  readonly led: { readonly primary: NodeId; readonly verdict: Verdict<NodeId> } | null;
  /** The other members that are about to stop. */
  readonly departing: readonly NodeId[];
  readonly witnesses: readonly NodeId[];
  /** The guest here may be the newest state. `running`: it could react to its power button. */
  readonly newest: 'running' | 'paused' | null;
  /** On the primary. `off`: the guest has shut down, and the last sync has ended. */
  readonly power: 'on' | 'going-off' | 'off';
  /** It changes while a resync makes progress. */
  readonly progress: string;
}

export interface DepartureStep {
  readonly action: 'go' | 'wait' | 'drain' | 'hand-over' | 'shut-down' | 'press-button';
  /** Members are named as `replica N`. */
  readonly text: string;
  /** Of a handover. */
  readonly to?: NodeId;
}

type Member = MemberVerdict<NodeId>;

const go = (text: string): DepartureStep => ({ action: 'go', text });
const wait = (text: string): DepartureStep => ({ action: 'wait', text });

export class Departure {
  readonly reason: DepartureReason;
  private readonly began: Milliseconds;
  private progress = { token: '', at: 0 };
  private ledAt: Milliseconds;
  private handovers = 0;
  private departing: readonly NodeId[] = [];

  constructor(reason: DepartureReason, now: Milliseconds) {
    this.reason = reason;
    this.began = this.ledAt = this.progress.at = now;
  }

  /** The caller has carried out the step before. */
  next(now: Milliseconds, seen: DepartureFacts): DepartureStep {
    // One that has left says so no more.
    const isBack = (node: NodeId): boolean =>
      seen.led?.verdict.members.some((one) => one.node === node && one.standing !== 'unreachable') ?? false;
    this.departing = [...new Set([...seen.departing, ...this.departing.filter((node) => !isBack(node))])];
    const facts = { ...seen, departing: this.departing };
    const { self, led, progress } = facts;
    if (progress !== this.progress.token) this.progress = { token: progress, at: now };
    if (led !== null) this.ledAt = now;
    if (this.reason === 'restart') return this.beforeRestart(facts);
    if (this.reason === 'shutdown' && now - this.began < bounds.departureSettleMs)
      return wait('looking for other hosts that shut down');
    if (now - this.began >= bounds.departureMaxMs + bounds.guestShutdownMs + bounds.lastSyncOffMs)
      return go('the time to wait has run out');
    if (led === null) return this.withoutPrimary(now, facts);
    return led.primary === self ? this.asPrimary(now, facts, led.verdict) : this.asBackup(now, facts, led);
  }

  private beforeRestart(facts: DepartureFacts): DepartureStep {
    if (facts.led?.primary !== facts.self) return go('this replica is not the primary');
    const successor = staying(facts, facts.led.verdict).find(({ standing }) => standing === 'in-sync');
    if (successor !== undefined && this.handovers === 0) return this.handOver(successor);
    return go('the guest is paused until the daemon is back');
  }

  private asPrimary(now: Milliseconds, facts: DepartureFacts, verdict: Verdict<NodeId>): DepartureStep {
    if (facts.power === 'off') return go('the VM is off');
    if (facts.power === 'going-off')
      return wait('waiting for the guest to shut down, and for its disks to be synced');
    const others = staying(facts, verdict);
    const having = (standing: Member['standing']): Member | undefined =>
      others.find((member) => member.standing === standing);
    const successor = having('in-sync') ?? having('out-of-sync');
    const syncing = having('syncing');
    const missing = having('unreachable') ?? having('no-guest') ?? having('faulty');
    if (this.hasTime(now)) {
      if (successor !== undefined) return this.handOver(successor);
      if (syncing !== undefined)
        return wait(`waiting for the resync of replica ${syncing.node}, which will take over`);
      if (missing !== undefined && this.reason === 'shutdown')
        return wait(`waiting for replica ${missing.node}, which could take over`);
    }
    if (this.reason === 'stop')
      return go('no other member can take over: the guest is paused until the daemon is back');
    return { action: 'shut-down', text: 'no other member can take over: shutting the guest down' };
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
    // Of two that cannot both go, the lower id goes first.
    const isGone = (node: NodeId): boolean => node === self || (node < self && departing.includes(node));
    const voters = verdict.members.filter(({ node, votes }) => votes && !isGone(node));
    if (voters.length < majorityOf(verdict.members.length))
      return wait('waiting for another member to return: the others are no majority');
    if (verdict.members.some(({ node, neededFor }) => node === self && neededFor !== null))
      return { action: 'drain', text: 'waiting for another member to be in sync' };
    return go('the VM does not need this host');
  }

  /** Nothing can be committed, so the guest's last writes stay on this host's disks alone. */
  private withoutPrimary(now: Milliseconds, { newest }: DepartureFacts): DepartureStep {
    const alone = now - this.ledAt - bounds.departureElectionMs;
    if (alone < 0 && (newest !== null || this.reason === 'shutdown')) return wait('waiting for a primary');
    if (this.reason === 'shutdown' && newest === 'running' && alone < bounds.guestShutdownMs)
      return { action: 'press-button', text: 'there is no majority: shutting the guest down' };
    return go('there is no primary');
  }

  private handOver({ node }: Member): DepartureStep {
    this.handovers++;
    return { action: 'hand-over', to: node, text: `handing over to replica ${node}` };
  }

  private hasTime(now: Milliseconds): boolean {
    return now - this.progress.at < bounds.departureGraceMs && now - this.began < bounds.departureMaxMs;
  }
}

/** The other members that run a guest, and are not about to stop. */
function staying({ self, departing, witnesses }: DepartureFacts, { members }: Verdict<NodeId>): Member[] {
  return members.filter(
    ({ node }) => node !== self && !departing.includes(node) && !witnesses.includes(node),
  );
}
