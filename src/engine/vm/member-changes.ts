/**
 * The primary's side of adding and removing members. Changes run one at a time, each after the previous one
 * has settled. A learner is promoted automatically once it has caught up.
 */
import {
  changed,
  isConfirmed,
  isMade,
  type MemberChange,
  memberNamed,
  refusalOf,
  restated,
  seatsOf,
} from '../../consensus/membership.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { maskOf } from '../../guest/in-sync.js';
import { removalObstacle, type Transition } from '../../guest/member-changes.js';
import { majorityOf } from '../../guest/protection.js';
import { isRunning, type Verdict } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import type { PlaneProgress } from '../../ports/data-plane.js';
import { compareVersions, type Membership } from '../../wire/membership.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { LeadingFacts } from './boots.js';
import type { DiskRecord } from './disk-record.js';
import { changeTimeoutMs, type FsyncTimes } from '../deadlines.js';
import type { Peers } from '../members/peers.js';
import type { Roster } from './roster.js';
import type { SharedMembership } from '../members/shared-membership.js';
import type { ChangeOutcome, SharedRecord } from '../members/shared-record.js';
import type { EngineOptions, EnginePorts } from '../types.js';

/** `refused`: the change was not proposed. */
export type MemberOutcome = ChangeOutcome | { readonly refused: string };

export interface MemberChangesPorts extends Pick<EnginePorts, 'clock'> {
  readonly membership: Pick<SharedMembership, 'current' | 'seats' | 'stored' | 'propose'>;
  readonly latency: FsyncTimes;
  readonly peers: Pick<Peers, 'reports' | 'reaches' | 'isActiveSince'>;
  readonly roster: Pick<Roster, 'isReachable'>;
  readonly record: Pick<SharedRecord, 'current' | 'isOnMajority'>;
  readonly disks: Pick<DiskRecord, 'isKnown'> | null;
  verdict(facts: LeadingFacts): Verdict<NodeId>;
  /** Returns an upper bound on the length of this replica's leases. */
  leaseMs(): Milliseconds;
  isTransferringLeadership(): boolean;
}

interface Request {
  readonly change: MemberChange;
  readonly view: View;
  readonly until: Milliseconds;
  readonly resolve: (outcome: MemberOutcome) => void;
  /** What the request last had to wait for; null: only for the log. */
  obstacle: string | null;
  /**
   * For the removal of a voter: the remaining voters, and since when the reported fault tolerance has allowed
   * for them.
   */
  staying: { readonly voters: readonly NodeId[]; readonly since: Milliseconds } | null;
}

export class MemberChanges {
  private readonly options: EngineOptions;
  private readonly ports: MemberChangesPorts;
  private request: Request | null = null;
  /**
   * The proposed membership, which may be committed at any moment. No other is proposed in its view until
   * then.
   */
  private proposed: { readonly membership: Membership; readonly at: Milliseconds } | null = null;
  /** The bit mask of the voters that the data plane uses, and since when it is known to use them. */
  private counting = { voters: 0, since: 0 };
  /** A learner has caught up when it holds what was committed one tick earlier. */
  private committedOp: Op = 0;

  constructor(options: EngineOptions, ports: MemberChangesPorts) {
    this.options = options;
    this.ports = ports;
  }

  /**
   * Requests a change, on the primary of `view`. Resolves to `done` once the change is confirmed, even if it
   * had been made before.
   */
  ask(change: MemberChange, view: View): Promise<MemberOutcome> {
    if (this.request !== null) return Promise.resolve('busy');
    return new Promise((resolve) => {
      const until = this.ports.clock.now() + changeTimeoutMs(bounds.recordChangeMs, this.ports.latency);
      this.request = { change, view, until, resolve, obstacle: null, staying: null };
    });
  }

  stop(): void {
    this.end('deposed');
  }

  /**
   * On a primary: returns the other sets of voters that the reported fault tolerance must allow for during a
   * change. null: all members use the same membership.
   */
  transition(progress: PlaneProgress): Transition | null {
    const { membership, peers } = this.ports;
    const lagging = [...membership.stored]
      .filter(
        ([node, stored]) =>
          peers.reaches(node) && compareVersions(stored.membership, membership.current) !== 0,
      )
      .map(([, stored]) => stored.membership);
    const others = this.proposed === null ? lagging : [this.proposed.membership, ...lagging];
    const electorates: (readonly NodeId[])[] = others.map((one) => seatsOf(one).members);
    if (this.request?.staying != null) electorates.push(this.request.staying.voters);
    if (electorates.length === 0) return null;
    return {
      electorates,
      caughtUp: membership.seats.learners.filter((node) => this.couldVote(node, progress)),
    };
  }

  /** `leading`: null unless this replica is the primary. */
  tick(now: Milliseconds, { voters, commitOp }: PlaneProgress, leading: LeadingFacts | null): void {
    if (voters !== this.counting.voters) this.counting = { voters, since: now };
    const { request, proposed } = this;
    if (
      proposed !== null &&
      (proposed.membership.view !== leading?.view || this.isApplied(proposed.membership))
    )
      this.proposed = null;
    if (request !== null && request.view !== leading?.view) this.end('deposed');
    else if (request !== null && now >= request.until)
      this.end(request.obstacle === null ? 'timeout' : { refused: request.obstacle });
    if (leading?.committed === true) this.advance(leading);
    this.committedOp = commitOp;
  }

  private advance(facts: LeadingFacts): void {
    const { now, view } = facts;
    const { self } = this.options.core;
    const { current, stored } = this.ports.membership;
    if (this.proposed !== null) {
      if (now >= this.proposed.at + this.options.reportIntervalMs)
        this.propose(this.proposed.membership, now);
      return;
    }
    const change = this.request?.change ?? this.promotion(facts);
    if (change === null) return;
    const refused = refusalOf(current, self, change);
    if (refused !== null) return this.end({ refused });
    const made = isMade(current, change);
    const obstacle = made ? null : this.obstacle(change, facts);
    if (this.request !== null) this.request.obstacle = obstacle;
    if (obstacle !== null || !(made || this.restIsAlive(now))) return;
    if (current.view !== view) return this.propose(restated(current, view), now);
    if (!isConfirmed(current, self, view, stored)) return;
    if (made) return this.end('done');
    const replaced = Math.max(0, ...this.ports.record.current.hosts.map(({ incarnation }) => incarnation));
    if (this.hasOutlivedLease(now)) this.propose(changed(current, change, replaced), now);
  }

  /**
   * Whether a majority of the voters that remain after a removal is alive.
   *
   * Hosts may have died unnoticed while the primary reported more tolerated failures than the remaining
   * voters allow. So that number is lowered first, and the removal then waits for new activity from a
   * majority of those voters.
   */
  private restIsAlive(now: Milliseconds): boolean {
    const { request } = this;
    const { membership, peers } = this.ports;
    if (request?.change.type !== 'remove') return true;
    const { id, role } = memberNamed(membership.current, request.change.name)!;
    if (role === 'learner') return true;
    request.staying ??= { voters: membership.seats.members.filter((node) => node !== id), since: now };
    const { voters, since } = request.staying;
    // Activity within the first lease proves nothing, because it may have been in flight.
    const alive = voters.filter(
      (node) => node === this.options.core.self || peers.isActiveSince(node, since + this.ports.leaseMs()),
    );
    if (alive.length >= majorityOf(voters.length)) return true;
    request.obstacle = 'too few of the remaining members are reachable for a majority';
    return false;
  }

  private promotion({ progress }: LeadingFacts): MemberChange | null {
    const learner = this.ports.membership.current.members.find(({ role }) => role === 'learner');
    if (learner === undefined || !this.couldVote(learner.id, progress)) return null;
    return (progress.acked[learner.id] ?? 0) >= this.committedOp
      ? { type: 'promote', name: learner.name }
      : null;
  }

  private couldVote(node: NodeId, { acked }: PlaneProgress): boolean {
    const { peers, roster } = this.ports;
    return acked[node] !== null && roster.isReachable(node) && peers.reports.get(node)?.recovering === false;
  }

  /** Returns what the change must wait for; null: nothing. */
  private obstacle(change: MemberChange, facts: LeadingFacts): string | null {
    const { membership, record, disks } = this.ports;
    if (this.ports.isTransferringLeadership()) return 'a leadership transfer is under way';
    if (change.type === 'add') return null;
    const { id, role } = memberNamed(membership.current, change.name)!;
    if (change.type === 'remove' && role === 'learner') return null;
    const verdict = this.ports.verdict(facts);
    if (!isRunning(verdict)) return 'the VM is not running';
    // The record of which member served last and the cluster record are stored on a majority, outside the
    // log. Each majority must pass them on to the next.
    if (disks?.isKnown(facts.view) === false) return 'no majority has noted whose disks are the newest';
    if (!record.isOnMajority) return 'no majority has stored the cluster record';
    if (change.type === 'promote') return null;
    return removalObstacle(verdict, this.options.core.self, id, membership.seats.witnesses);
  }

  /**
   * Whether a full lease has passed since the data plane began to use the current voters. The next change
   * waits for that, because the majority that granted an older lease need not overlap a majority after that
   * change.
   */
  private hasOutlivedLease(now: Milliseconds): boolean {
    const { voters, since } = this.counting;
    return voters === maskOf(this.ports.membership.seats.members) && now >= since + this.ports.leaseMs();
  }

  private isApplied(membership: Membership): boolean {
    return compareVersions(this.ports.membership.current, membership) >= 0;
  }

  private propose(membership: Membership, now: Milliseconds): void {
    this.proposed = { membership, at: now };
    this.ports.membership.propose(membership);
  }

  private end(outcome: MemberOutcome): void {
    this.request?.resolve(outcome);
    this.request = null;
  }
}
