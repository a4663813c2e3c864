/**
 * Gathers what this replica knows about every member, itself included, and has src/guest rank them. The
 * roster itself decides nothing.
 */
import type { CoreStatus } from '../../consensus/core.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { diskOrigin, type DiskOrigin } from '../../guest/disk-origin.js';
import { BootableSets, type LoggedEntry } from '../../guest/bootable-set.js';
import { Holders } from '../../guest/holders.js';
import { hasMember, InSyncSet, maskOf } from '../../guest/in-sync.js';
import { majorityOf } from '../../guest/protection.js';
import { failoverRank, isInSync, type RankedMember } from '../../guest/rank.js';
import { ShownGuests, type StampedEntry } from '../../guest/shown-guests.js';
import { decideSuccession, type Succession } from '../../guest/succession.js';
import { UnloggedInput } from '../../guest/unlogged-input.js';
import { bounds } from '../../lib/bounds.js';
import type { DataPlane } from '../../ports/data-plane.js';
import type { ShownGuest } from '../../ports/guest.js';
import { type GuestReport, type HostReport, noGuest } from '../../wire/engine-mail.js';
import { viewOfOp } from '../../wire/view-table.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { DiskRecord } from './disk-record.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { Peers } from '../members/peers.js';
import type { EngineOptions } from '../types.js';

export interface RosterPorts {
  readonly plane: Pick<DataPlane, 'keepLogFrom' | 'progress'>;
  readonly keeper: Pick<GuestKeeper, 'state' | 'history' | 'summary'>;
  readonly peers: Pick<Peers, 'connected' | 'reports' | 'isActiveSince' | 'report'>;
  readonly disks: Pick<DiskRecord, 'note' | 'content' | 'onReport'> | null;
  now(): Milliseconds;
  host(): Omit<HostReport, 'reaches'>;
  consensus(): Pick<CoreStatus, 'view' | 'recovering' | 'apart'>;
}

/** A snapshot of all members' state, as this replica knows it. */
export interface Survey {
  readonly members: readonly RankedMember[];
  readonly own: RankedMember;
  readonly others: readonly RankedMember[];
  /**
   * Whose disks would boot (`origin`), and where the VM continues (`succession`). Both are authoritative only
   * on a primary whose first entry is committed.
   */
  readonly origin: DiskOrigin | null;
  readonly succession: Succession;
}

export class Roster {
  readonly holders: Holders;
  readonly inSync: InSyncSet;
  readonly bootable: BootableSets;
  readonly unlogged = new UnloggedInput();
  private readonly shown: ShownGuests;
  /**
   * `countedAt`: when each member last had a valid report.
   * `watch`: since when this process has been part of a majority without a stall, and when it last checked.
   */
  private readonly countedAt = new Map<NodeId, Milliseconds>();
  private watch: { since: Milliseconds; at: Milliseconds };
  private readonly options: EngineOptions;
  private readonly ports: RosterPorts;

  constructor(options: EngineOptions, ports: RosterPorts) {
    this.options = options;
    this.ports = ports;
    // Include the ids that members added later may get.
    const others = [...Array(bounds.nodesMax).keys()].filter((member) => member !== options.core.self);
    this.holders = new Holders(others, options.tail.last.op);
    if (options.reshaped === true) this.holders.halted(options.tail.last.op);
    this.inSync = new InSyncSet(options.release !== 'immediate', options.tail.last.op);
    this.bootable = new BootableSets(options.setEntries ?? []);
    this.shown = new ShownGuests(
      (options.setEntries ?? []).map(({ kind, op }) => ({
        kind,
        op,
        view: viewOfOp(options.tail.table, op),
      })),
    );
    this.watch = { since: ports.now(), at: ports.now() };
    this.retainBootableEntry();
  }

  /**
   * Called when this replica follows a new primary. The log continues after `agreeOp`. With `restarts`, the
   * log is discarded and restarts there.
   */
  follows(agreeOp: Op, restarts: boolean): void {
    if (restarts) this.inSync.logRestarted(agreeOp);
    if (agreeOp < this.ports.plane.progress().lastOp) this.unlogged.logCut();
    this.holders.follows(agreeOp, restarts);
    this.bootable.follows(agreeOp, restarts);
    this.shown.follows(agreeOp);
    this.retainBootableEntry();
  }

  /** Handles a committed entry. `proposer`: the primary of the entry's view; null: unknown. */
  onEntry(entry: LoggedEntry & StampedEntry, proposer: NodeId | null): void {
    const before = this.bootable.neededOp;
    this.holders.onEntry(entry, proposer);
    this.bootable.onEntry(entry);
    this.shown.onEntry(entry);
    if (this.bootable.neededOp !== before) this.retainBootableEntry();
  }

  onReport(member: NodeId, report: GuestReport): void {
    this.holders.onReport(member, report);
    this.inSync.onReport(report);
    this.ports.disks?.onReport(report);
  }

  /** Called when the host of `member` shows its guest, because its daemon does not reach this replica. */
  onGuestShown(member: NodeId, guest: ShownGuest): void {
    this.shown.onShown(this.ports.now(), member, guest, this.inSync.membership(member));
  }

  /** Whether the member is unreachable, and its host has lately shown a guest that may be the newest. */
  showsGuest(member: NodeId): boolean {
    const sinceMs = this.ports.now() - this.shown.lastShownAt(member);
    return sinceMs <= this.options.boot.rebootWaitMs / 2 && !this.isReachable(member);
  }

  /** When the VM stops waiting for the member's guest, if the member stays silent. */
  guestOverdueAt(member: NodeId): Milliseconds {
    const { rebootWaitMs, silentMemberWaitMs } = this.options.boot;
    const unreachableSince = this.unreachableSince(member);
    // No guest outlives a halt of the VM, so only the member's disks are waited for.
    if (this.bootable.current.halted) return unreachableSince + Math.min(rebootWaitMs, silentMemberWaitMs);
    return Math.max(unreachableSince, this.shown.lastShownAt(member)) + silentMemberWaitMs;
  }

  /** Whether the link to the peer works in both directions. */
  isReachable(peer: NodeId): boolean {
    const { reaches } = this.ports.peers.report(peer);
    return this.receivesFrom(peer) && (reaches === null || hasMember(reaches, this.options.core.self));
  }

  /**
   * Whether the peer has shown activity recently. An open connection proves nothing: a host that loses power
   * does not close it.
   */
  receivesFrom(peer: NodeId): boolean {
    return this.ports.peers.isActiveSince(
      peer,
      this.ports.now() - bounds.silentReports * this.options.reportIntervalMs,
    );
  }

  /**
   * Whether this replica still receives from a majority. If so, a member's silence is not due to the local
   * link.
   */
  receivesFromMajority(): boolean {
    const since = this.ports.now() - (bounds.silentReports / 2) * this.options.reportIntervalMs;
    return this.isMajority((peer) => this.ports.peers.isActiveSince(peer, since));
  }

  report(asOf: Op, heard: number, { view, recovering } = this.ports.consensus()): GuestReport {
    const { phase, conditions, bootOp, syncOp, admittedBootOp } = this.ports.keeper.summary;
    const note = this.ports.disks?.note;
    const { servedView, count, servedOp, server, chosen, levelAt } = note ?? noGuest;
    return {
      phase,
      conditions,
      bootOp,
      admittedBootOp,
      syncOp,
      asOf,
      inSync: this.inSync.reportedMask,
      heard,
      view,
      recovering,
      servedView,
      count,
      servedOp,
      server,
      chosen,
      disks: this.ports.disks?.content ?? 'empty',
      levelAt,
      behind: note?.behind ?? false,
      reaches: maskOf([...this.ports.peers.connected].filter((peer) => this.receivesFrom(peer))),
      ...this.ports.host(),
    };
  }

  survey(): Survey {
    const { keeper, peers, disks } = this.ports;
    const { self, witnesses, members: voters } = this.options.core;
    const consensus = this.ports.consensus();
    const now = this.ports.now();
    const { rebootWaitMs, silentMemberWaitMs } = this.options.boot;
    // Restart the wait for absent members while this replica is cut off or stalled: when a network recovers,
    // its ports come up seconds apart.
    const isCutOff = !this.isMajority((peer) => this.isReachable(peer));
    if (isCutOff || now - this.watch.at > rebootWaitMs / 2) this.watch.since = now;
    this.watch.at = now;
    const reportOf = (node: NodeId): GuestReport | null => {
      if (node === self) return this.report(0, 0, consensus);
      return this.isReachable(node) ? (peers.reports.get(node) ?? null) : null;
    };
    // Nothing relies on a learner, so a learner appears only in its own list of members.
    const members = (voters.includes(self) ? voters : [...voters, self]).map((node): RankedMember => {
      const report = reportOf(node);
      if (report !== null) this.countedAt.set(node, now);
      const facts = {
        node,
        witness: witnesses.includes(node),
        report,
        set: this.inSync.membership(node),
        mayHoldSince: witnesses.includes(node) ? 0 : this.holders.mayHoldSince(node),
        apart: consensus.apart.includes(node),
        overdue: now - this.unreachableSince(node) > Math.min(rebootWaitMs, silentMemberWaitMs),
        guestOverdue: now > this.guestOverdueAt(node),
      };
      return Object.assign(facts, { rank: failoverRank(facts, keeper.history.endedOp) });
    });
    const origin =
      disks === null
        ? null
        : diskOrigin(self, consensus.view, members, this.bootable.current, this.options.firstHost);
    const expendable = this.options.boot.expendable === true;
    return {
      members,
      own: members.find(({ node }) => node === self)!,
      others: members.filter(({ node }) => node !== self),
      origin,
      succession: decideSuccession({ self, own: keeper.state, members, origin, expendable }),
    };
  }

  /** Called when the local guest loads a checkpoint from `source`, the primary of `view`. */
  loads(view: View, source: NodeId | null): void {
    const report = source === null ? undefined : this.ports.peers.reports.get(source);
    if (report?.bypassesLog === false) this.unlogged.loads(view, this.inSync.current?.view ?? null);
    else this.unlogged.loadsUnlogged();
  }

  private unreachableSince(member: NodeId): Milliseconds {
    return Math.max(this.countedAt.get(member) ?? 0, this.watch.since);
  }

  private isMajority(counts: (peer: NodeId) => boolean): boolean {
    const { self, members } = this.options.core;
    return members.filter((node) => node === self || counts(node)).length >= majorityOf(members.length);
  }

  private retainBootableEntry(): void {
    if (this.ports.disks !== null) this.ports.plane.keepLogFrom(this.bootable.neededOp);
  }
}

/** Returns the other members that are eligible for an immediate failover. */
export function successors({ others }: Survey): RankedMember[] {
  return others.filter(({ rank }) => rank === 'eligible');
}

/** The members that are no witnesses. */
export function serversOf({ members }: Survey): NodeId[] {
  return members.filter(({ witness }) => !witness).map(({ node }) => node);
}

export function inSyncOf(members: readonly RankedMember[]): NodeId[] {
  return members.filter(isInSync).map(({ node }) => node);
}

/** Returns the other members that could continue the VM if this host died now, and are not about to stop. */
export function stayingInSync({ others }: Survey): NodeId[] {
  const stays = ({ report }: RankedMember): boolean =>
    report?.departing === false && !report.faults.includes('CHECKPOINT_UNLOADABLE');
  return inSyncOf(others.filter(stays));
}

/** Whether the local guest is the VM, provided that this replica leads. */
export function isHere({ succession, own }: Survey): boolean {
  return succession.type === 'guest' && succession.node === own.node;
}
