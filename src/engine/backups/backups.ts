/**
 * Manages the primary's backups. Supplies the session driver and the backups' core (src/backups) with facts
 * on each peer, carries out the core's effects, and computes the protection verdict.
 */
import { availabilityOf } from '../../backups/availability.js';
import type { Backup } from '../../backups/backup.js';
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { BackupsCore } from '../../backups/core.js';
import { type Availability, planBackups } from '../../backups/plan.js';
import { decideDisruption, type RecordDisruption } from '../../guest/disruptions.js';
import { encodeInSync, hasMember, maskOf } from '../../guest/in-sync.js';
import { backupsWanted, type Transition, verdictDuringChange } from '../../guest/member-changes.js';
import { protection } from '../../guest/protection.js';
import { isInSync, type RankedMember } from '../../guest/rank.js';
import { faultsOf, impairmentOf, impairments, stallOf } from '../../health/faults.js';
import type { DesiredState, Verdict } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { type DataPlane, entryKinds, type PlaneProgress } from '../../ports/data-plane.js';
import type { BackupsEffect, BackupsEvent, PeerFacts } from '../../backups/types.js';
import { type GuestReport, noGuest } from '../../wire/engine-mail.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { GuestQueue } from '../vm/guest-queue.js';
import { BackupKinds } from './backup-kinds.js';
import { ResyncTurns } from './resync-turns.js';
import type { LeadingFacts } from '../vm/boots.js';
import type { Peers } from '../members/peers.js';
import type { Silence } from '../members/silence.js';
import type { Readiness } from '../vm/readiness.js';
import { isHere, type Roster, successors, type Survey } from '../vm/roster.js';
import type { Voters } from '../vm/voters.js';
import type { SessionDriver } from '../sessions/driver.js';
import type { EngineOptions, EnginePorts } from '../types.js';

export interface BackupsPorts extends Pick<EnginePorts, 'log' | 'cpuMismatch' | 'turnBoard'> {
  readonly plane: Pick<DataPlane, 'propose' | 'releaseOutput' | 'requireLoggedInput' | 'streamDrop'>;
  readonly roster: Pick<Roster, 'inSync' | 'bootable' | 'unlogged' | 'receivesFromMajority'>;
  readonly peers: Pick<Peers, 'recentlyActive'>;
  readonly silence: Pick<Silence, 'has'>;
  readonly transfer: Pick<
    SessionDriver,
    | 'sessions'
    | 'receiving'
    | 'active'
    | 'queue'
    | 'ask'
    | 'isFailing'
    | 'isOutpaced'
    | 'find'
    | 'tick'
    | 'repairs'
  >;
  readonly readiness: Pick<Readiness, 'cut' | 'isDisconnected'>;
  readonly voters: Pick<Voters, 'lagsOf'>;
  readonly queue: Pick<GuestQueue, 'generations' | 'grantsRepairs'>;
  readonly hasDisks: boolean;
  readonly recordDisruption: RecordDisruption;
  /** Whether `durability: disk` is in force, and no pending change would end it. */
  isDurable(): boolean;
  lackInput(): readonly NodeId[];
  machineDiffers(peer: NodeId): boolean;
  now(): Milliseconds;
}

interface TickFacts {
  readonly now: Milliseconds;
  readonly view: View;
  readonly primary: NodeId | null;
  /** This replica leads, its guest is the VM, and no leadership transfer is in progress. */
  readonly leads: boolean;
  /** No new checkpoint may begin, because leadership is about to move. */
  readonly holdsBack: boolean;
  /** The members whose intact disks differ from this host's, by the cluster record. */
  readonly differing: readonly NodeId[];
  readonly progress: PlaneProgress;
  readonly survey: Survey;
}

export class Backups {
  readonly kinds: BackupKinds;
  readonly turns: ResyncTurns;
  /** null with `release: immediate`, where output does not wait for backups. */
  private readonly core: BackupsCore | null;
  /** Bit mask of the members that followed this primary at the last tick. */
  private following = 0;
  private logRequired = false;
  /** For each member, whether its last report showed that it expects all input in the log. */
  private readonly expectsLog = new Map<NodeId, boolean>();
  /**
   * The log entry that names the bootable members, and so keeps the log from being released, and the log's
   * size when that entry was seen.
   */
  private retained = { op: 0, writtenSegments: 0 };
  private readonly options: EngineOptions;
  private readonly ports: BackupsPorts;

  constructor(options: EngineOptions, ports: BackupsPorts) {
    this.options = options;
    this.ports = ports;
    const { plane, log, transfer, queue } = ports;
    const stateOf = (peer: NodeId): Backup['state'] => this.core?.stateOf(peer) ?? 'out';
    this.kinds = new BackupKinds(options, { plane, log, transfer, queue, stateOf });
    this.turns = new ResyncTurns(ports.turnBoard);
    this.core = options.release === 'immediate' ? null : new BackupsCore(options.core.self);
  }

  step(event: BackupsEvent): void {
    const effects: BackupsEffect[] = [];
    this.core?.step(event, effects);
    for (const effect of effects) this.carryOut(effect);
  }

  tick({ now, view, primary, leads, holdsBack, differing, progress, survey }: TickFacts): void {
    const { transfer, roster } = this.ports;
    const { core, whenUnprotected = 'serve' } = this.options;
    const targets = transfer.sessions.map(({ peer }) => peer);
    const serves = progress.gate === 'open';
    this.turns.tick({ now, primary, serves, survey, targets, receives: transfer.receiving !== null });
    const hosts = survey.others.filter(({ witness }) => !witness);
    const peers = hosts.map((member) => this.factsOf(member, survey, progress));
    const wanted = backupsWanted(core.members.length);
    this.logInputFor(hosts);
    if (leads) this.kinds.measure(now, progress, peers, wanted);
    const source = survey.members.find(({ node }) => node === primary)?.report;
    const hasSuccessor = survey.members.some(isInSync);
    const sourceless = source != null && source.phase !== 'running' && !hasSuccessor;
    transfer.tick({ view, primary, leads, sourceless, holdsBack, differing, peers });
    if (this.core === null) return;
    // Output stops waiting for a silent peer. Its sessions have their own, longer deadlines.
    const judged = peers.map((peer) =>
      this.ports.silence.has(peer.node) ? { ...peer, reachable: false, silent: true } : peer,
    );
    const backups = judged.map((peer, at) => ({
      node: peer.node,
      availability: this.availability(peer, hosts[at]!.report ?? noGuest, progress),
    }));
    const committed = roster.inSync.current;
    // The primary may serve without a backup only on two conditions.
    // - Input has been admitted. Before that no client waits, and serving alone would needlessly end the
    //   other members' right to boot the VM from their disks.
    // - It receives from a majority. A primary that can only send would propose a set without its healthy
    //   backups. Its successor would commit that entry, and so make them stale.
    const mayServeAlone = survey.own.report!.admittedBootOp !== 0 && roster.receivesFromMajority();
    const plan = planBackups({
      wanted,
      whenUnprotected: mayServeAlone ? whenUnprotected : 'hold',
      inSync: committed?.members ?? [],
      backups,
    });
    if (leads) this.renewBootableEntry(progress);
    const recentlySeen = this.ports.peers.recentlyActive(now, core.electionTimeoutMinMs);
    const unlogged = roster.unlogged.isPossible || this.options.bypassesLog === true;
    const facts = { now, view, leads, wanted, committed, unlogged, progress, recentlySeen, plan };
    const lackInput = this.ports.lackInput();
    this.step({
      type: 'tick',
      ...facts,
      peers: judged.map((peer) => ({ ...peer, repairableSince: this.repairableSince(peer) })),
      lackInput,
      durable: this.durable(peers),
      sessions: transfer.sessions,
    });
    if (leads && progress.gate === 'open') this.kinds.switchNext(now, progress, peers);
  }

  verdict(facts: LeadingFacts, desired: DesiredState, transition: Transition | null): Verdict<NodeId> {
    const { survey, progress } = facts;
    const { sessions } = this.ports.transfer;
    const electorates = [this.options.core.members, ...(transition?.electorates ?? [])];
    const stays = (node: NodeId): boolean => electorates.every((voters) => voters.includes(node));
    const verdict = protection({
      self: survey.own.node,
      members: survey.members,
      following: survey.others.map(({ node }) => node).filter((node) => progress.acked[node] !== null),
      targets: new Map(sessions.map(({ peer, staged }) => [peer, staged ? 'staged' : 'in-place'])),
      // Without a running guest, the primary has no CPU state that a peer could be incompatible with.
      cpuMismatch: (node) => (survey.own.report?.phase === 'running' ? this.cpuMismatch(node) : null),
      machineDiffers: (node) => survey.own.report?.phase === 'running' && this.ports.machineDiffers(node),
      cut: this.ports.readiness.cut,
      lags: this.ports.voters.lagsOf(facts),
      proposed: this.proposed?.filter(stays) ?? null,
      outage: outageOf(facts, desired),
      disconnected: this.ports.readiness.isDisconnected,
      outputBlocked: facts.now - (waitsSince(facts) ?? facts.now) >= this.options.readiness.outputWaitMs,
      whenUnprotected: this.options.whenUnprotected ?? 'serve',
    });
    return transition === null ? verdict : verdictDuringChange(verdict, survey.own.node, transition);
  }

  /** Returns the highest committed op that every backup in the in-sync set has acknowledged. */
  sharedOp({ commitOp, acked }: PlaneProgress): Op {
    const { inSync } = this.ports.roster;
    const members = inSync.synchronised ? (inSync.current?.members ?? []) : [];
    const backups = members.filter((node) => node !== this.options.core.self);
    return Math.min(commitOp, ...backups.map((node) => acked[node] ?? 0));
  }

  get proposed(): readonly NodeId[] | null {
    return this.core?.pending(this.ports.roster.inSync.current) ?? null;
  }

  /**
   * Requires all input to be logged while any backup expects that, because it has another setting or an older
   * release. After a failover, such a backup would repeat the datagrams that are not in the log.
   */
  private logInputFor(hosts: readonly RankedMember[]): void {
    for (const { node, report } of hosts)
      if (report !== null) this.expectsLog.set(node, report.bypassesLog !== true);
    const required = hosts.some(({ node }) => this.expectsLog.get(node));
    if (required !== this.logRequired) this.ports.plane.requireLoggedInput(required);
    this.logRequired = required;
  }

  /** Must be called after the sessions' tick, which may start one. */
  private repairableSince(peer: PeerFacts): Op {
    const isFree = peer.reachable && !peer.reserved && peer.passive !== true && peer.blocked !== true;
    return isFree && this.kinds.staysActive(peer) ? this.ports.transfer.repairs.grantTo(peer.node) : 0;
  }

  private carryOut(effect: BackupsEffect): void {
    const { plane, transfer, roster, log } = this.ports;
    switch (effect.type) {
      case 'rule':
        if (effect.relied.some(({ repairable }) => repairable)) this.ports.queue.grantsRepairs();
        return plane.releaseOutput(effect.view, effect.number, effect.alone, effect.relied);
      case 'propose': {
        const { members } = effect.entry;
        if (members.length === 1 && !this.mayServeAlone()) return;
        const alone = members.length === 1 || (roster.inSync.current?.members.length ?? 1) === 1;
        log(alone ? 'info' : 'debug', 'the in-sync set changes', { members });
        return plane.propose(entryKinds.inSync, encodeInSync(effect.entry));
      }
      case 'resync': {
        const candidates = effect.candidates.filter(
          (one) => effect.cause === 'spare' || !transfer.isOutpaced(one),
        );
        const peer = transfer.queue.choose(candidates, effect.cause, this.ports.now());
        return peer === null ? undefined : transfer.ask(peer, effect.cause);
      }
      case 'lagging':
        return log('info', 'output no longer waits for this backup', {
          peer: effect.peer,
          why: effect.why,
        });
    }
  }

  /** An in-sync set of the primary alone ends the right of all backups to boot the VM from their disks. */
  private mayServeAlone(): boolean {
    const { roster, recordDisruption } = this.ports;
    if (roster.bootable.current.members.length <= 1) return true;
    const reason = {
      cause: 'serves-alone',
      whenUnprotected: this.options.whenUnprotected ?? 'serve',
    } as const;
    return decideDisruption({ act: 'revoke-disks', reason }, recordDisruption);
  }

  private availability(peer: PeerFacts, report: GuestReport, { stream }: PlaneProgress): Availability {
    const { phase, conditions, faults } = report;
    // A passive backup receives checkpoints without its QEMU, so a hung QEMU does not block it.
    const streams = conditions.includes('passive') && hasMember(stream.fed, peer.node);
    const blocked = impairmentOf({ faults: faults.filter((one) => one !== 'QEMU_HUNG' || !streams) });
    if (
      conditions.includes('disk-stalled') ||
      conditions.includes('resume-failed') ||
      blocked === impairments.blocked
    )
      return 'failed';
    const { transfer, hasDisks } = this.ports;
    const verifying = transfer.find('verify', 'source')?.peer === peer.node;
    const facts = { resyncs: transfer.sessions, failing: transfer.isFailing(peer.node), verifying, hasDisks };
    return availabilityOf({ ...peer, running: peer.running || phase === 'applying' }, facts);
  }

  /** Returns the members whose disks hold every flushed write that they acknowledge. */
  private durable(peers: readonly PeerFacts[]): NodeId[] {
    const { holdsAllOutput, core } = this.options;
    if (!this.ports.hasDisks || !holdsAllOutput || !this.ports.isDurable()) return [];
    return [core.self, ...peers.map(({ node }) => node)];
  }

  /**
   * Writes the in-sync set to the log again when a member starts to follow, since that member's log may have
   * restarted after the entry. Also does so before the entry keeps too much of the log from being released.
   */
  private renewBootableEntry({ commitOp, acked, log }: PlaneProgress): void {
    const before = this.following;
    this.following = maskOf([...acked.keys()].filter((node) => acked[node] !== null));
    const { op, members } = this.ports.roster.bootable.current;
    if (op !== this.retained.op) this.retained = { op, writtenSegments: log.writtenSegments };
    const due =
      (this.following & ~before) !== 0 ||
      commitOp - op > this.options.setRenewalEntries ||
      log.writtenSegments - this.retained.writtenSegments > 1 / bounds.setRenewalsPerSegment;
    if (due && members.length > 0) this.step({ type: 'renew', committed: this.ports.roster.inSync.current });
  }

  private cpuMismatch(node: NodeId): string | null {
    return this.ports.cpuMismatch?.(node) ?? null;
  }

  /**
   * Returns the members whose resync is queued behind those of other VMs. Empty unless this replica serves.
   */
  queued(survey: Survey, progress: PlaneProgress): NodeId[] {
    const { sessions } = this.ports.transfer;
    if (progress.gate !== 'open') return [];
    return survey.others
      .filter((member) => member.rank !== 'eligible' && this.queuing(member, survey, progress) !== false)
      .map(({ node }) => node)
      .filter((node) => !sessions.some(({ peer }) => peer === node));
  }

  /**
   * Whether the member's resync must wait behind those of other VMs (resync-turns.ts). A resync that clients
   * are waiting for is never queued.
   */
  private queuing(
    { report }: RankedMember,
    survey: Survey,
    { heldSince }: PlaneProgress,
  ): NonNullable<PeerFacts['queued']> {
    if (report === null || !this.turns.isQueued(report)) return false;
    const holds = this.options.whenUnprotected === 'hold' && successors(survey).length === 0;
    if (holds || survey.own.report!.admittedBootOp === 0) return false;
    const alone = this.ports.roster.inSync.current?.members.length === 1 && heldSince === null;
    return alone ? 'unawaited' : 'unless-urgent';
  }

  private factsOf(member: RankedMember, survey: Survey, progress: PlaneProgress): PeerFacts {
    const { acked } = progress;
    const { node, report, rank } = member;
    const { phase, conditions, syncOp, faults } = report ?? noGuest;
    const ready = phase === 'running';
    // With `immediate` output there is no in-sync set that a backup must leave first, so the guest of any
    // backup but the last may be overwritten in place.
    const others = successors(survey).filter((other) => other.node !== node);
    const needed = this.core !== null || (others.length === 0 && !conditions.includes('diverged'));
    const staying = others.filter((other) => other.report?.conditions.includes('reserved') === false);
    const wanted = backupsWanted(this.options.core.members.length);
    const covering = staying.filter((other) => this.core?.stateOf(other.node) === 'in-sync');
    const joins = this.proposed?.includes(node) === true;
    return {
      node,
      // A member with an incompatible CPU or machine gets no checkpoint, and output does not rely on it.
      reachable:
        report !== null &&
        acked[node] !== null &&
        this.cpuMismatch(node) === null &&
        !this.ports.machineDiffers(node),
      running: ready,
      upToDate:
        ready && rank !== 'none' && !conditions.includes('stale') && !conditions.includes('unresponsive'),
      booting: phase === 'booting' || phase === 'halted',
      syncOp,
      mustStage:
        needed &&
        (ready || phase === 'applying') &&
        (member.set === 'in' || joins) &&
        !conditions.includes('stale'),
      spare: rank !== 'eligible' && staying.length >= wanted,
      unneeded: this.core?.stateOf(node) === 'out' && covering.length >= wanted,
      reserved: conditions.includes('reserved'),
      passive: conditions.includes('passive'),
      hasFault: faults.length > 0 || this.ports.readiness.cut.includes(node),
      blocked: report !== null && (impairmentOf(report) === impairments.blocked || isStalled(report)),
      responsive:
        isInSync(member) && !conditions.includes('passive') && !conditions.includes('owes-response'),
      queued: this.queuing(member, survey, progress),
    };
  }
}

function isStalled(report: GuestReport): boolean {
  return stallOf({ faults: faultsOf(report) }) !== undefined;
}

/** Whether the VM's newest state is in a guest that cannot be adopted yet. */
function awaitsAdoption({ succession, members }: Survey): boolean {
  const holder = members.find(({ node }) => succession.type === 'guest' && node === succession.node);
  return holder?.report?.faults.includes('ADOPTION_BLOCKED') ?? false;
}

function outageOf({ now, progress, survey }: LeadingFacts, desired: DesiredState): Verdict<NodeId>['outage'] {
  const { type } = survey.succession;
  const { phase, admittedBootOp } = survey.own.report!;
  if (type === 'boot' || type === 'wait')
    return desired !== 'running' ? 'stopped' : type === 'boot' ? 'booting' : 'waiting';
  if (awaitsAdoption(survey)) return 'waiting';
  if (phase === 'booting' || (isHere(survey) && admittedBootOp === 0)) return 'booting';
  if (isHere(survey) && isStalled(survey.own.report!)) return 'stalled';
  return phase === 'running' && progress.gate === 'open' && (progress.leaseEndsAt ?? 0) > now
    ? null
    : 'failover';
}

/**
 * Returns since when clients have been waiting for output; null: they are not. A guest that is paused for a
 * checkpoint produces no output to hold, so if it owes a response, the checkpoint request counts instead.
 */
function waitsSince({ progress, survey }: LeadingFacts): Milliseconds | null {
  const owes = survey.own.report?.conditions.includes('owes-response') === true;
  return progress.heldSince ?? (owes ? progress.stream.requestedAt : null);
}
