/** The primary's care for its backups: it feeds state transfer and the release policy, and computes the verdict from both. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { planBackups } from '../guest/backup-plan.js';
import { backupsWanted, throughout } from '../guest/member-changes.js';
import type { Transition } from '../guest/member-changes.js';
import { protection } from '../guest/protection.js';
import type { RankedMember } from '../guest/rank.js';
import type { DesiredState, Verdict } from '../guest/verdict.js';
import type { PlaneProgress } from '../ports/data-plane.js';
import type { PeerFacts } from '../transfer/types.js';
import { noGuest, verdictProtocol } from '../wire/engine-mail.js';
import type { View } from '../wire/viewstamp.js';
import { BackupKinds } from './backup-kinds.js';
import type { LeadingFacts } from './boots.js';
import { makeRelease } from './make-release.js';
import type { Peers } from './peers.js';
import type { ReleasePolicy } from './release.js';
import { isHere, successors } from './roster.js';
import type { Roster, Survey } from './roster.js';
import type { StateTransfer } from './state-transfer.js';
import type { EngineOptions, EnginePorts } from './types.js';

export interface BackupsPorts extends Pick<EnginePorts, 'plane' | 'log' | 'speaks' | 'cpuMismatch'> {
  readonly roster: Roster;
  readonly peers: Peers;
  readonly transfer: StateTransfer;
}

export interface BackupsFacts {
  readonly now: Milliseconds;
  readonly view: View;
  readonly primary: NodeId | null;
  /** This replica leads, and its guest is the VM. */
  readonly leads: boolean;
  /** No further checkpoint is to begin: leadership is about to move. */
  readonly holdsBack: boolean;
  readonly progress: PlaneProgress;
  readonly survey: Survey;
}

export class Backups {
  /** null: output leaves as the guest gives it. */
  readonly release: ReleasePolicy | null;
  readonly kinds: BackupKinds;
  private readonly options: EngineOptions;
  private readonly ports: BackupsPorts;

  constructor(options: EngineOptions, ports: BackupsPorts) {
    this.options = options;
    this.ports = ports;
    this.kinds = new BackupKinds(options, ports);
    this.release = makeRelease(options.release, options.core, ports.roster.inSync, ports);
  }

  tick({ now, view, primary, leads, holdsBack, progress, survey }: BackupsFacts): void {
    const { transfer, roster } = this.ports;
    const { core, whenUnprotected = 'serve' } = this.options;
    const hosts = survey.others.filter(({ witness }) => !witness);
    const peers = hosts.map((member) => this.factsOf(member, survey, progress));
    if (leads) this.kinds.measure(now, progress, peers);
    transfer.tick({ view, primary, leads, holdsBack, peers });
    if (this.release === null) return;
    const backups = peers.map((peer, at) => {
      const { phase, conditions } = hosts[at]!.report ?? noGuest;
      const facts = { ...peer, ready: peer.ready || phase === 'applying' };
      const availability = conditions.includes('disk-stalled') ? 'failed' : transfer.availability(facts);
      return { node: peer.node, availability };
    });
    const inSync = roster.inSync.current?.members ?? [];
    const plan = planBackups({
      wanted: backupsWanted(core.members.length),
      whenUnprotected,
      inSync,
      backups,
    });
    const lively = this.ports.peers.lively(now, core.electionTimeoutMinMs);
    this.release.tick({ now, view, leads, progress, peers, lively, plan, sessions: transfer.sessions });
    if (leads && progress.gate === 'open') this.kinds.tend(now, progress, peers);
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
      // A primary without a guest has none to compare with.
      cpuMismatch: (node) => (survey.own.report?.phase === 'running' ? this.cpuMismatch(node) : null),
      proposed: this.release?.entries.pending?.filter(stays) ?? null,
      outage: outageOf(facts, desired),
      whenUnprotected: this.options.whenUnprotected ?? 'serve',
    });
    return transition === null ? verdict : throughout(verdict, survey.own.node, transition);
  }

  private cpuMismatch(node: NodeId): string | null {
    return this.ports.cpuMismatch?.(node) ?? null;
  }

  private factsOf(member: RankedMember, survey: Survey, { acked }: PlaneProgress): PeerFacts {
    const { node, report, rank } = member;
    const { phase, conditions, syncOp } = report ?? noGuest;
    const ready = phase === 'running';
    // With `immediate` output there is no set to leave first, so any but the last backup may be overwritten.
    const needed =
      this.release !== null || (successors(survey).length === 1 && !conditions.includes('diverged'));
    const joins = this.release?.entries.pending?.includes(node) === true;
    return {
      node,
      // An incompatible member gets no checkpoint, and output does not rely on it.
      reachable: report !== null && acked[node] !== null && this.cpuMismatch(node) === null,
      ready,
      whole:
        ready && rank !== 'none' && !conditions.includes('stale') && !conditions.includes('unresponsive'),
      booting: phase === 'booting' || phase === 'halted',
      syncOp,
      precious:
        needed &&
        (ready || phase === 'applying') &&
        (member.set === 'in' || joins) &&
        !conditions.includes('stale'),
      reserved: conditions.includes('reserved'),
      passive: conditions.includes('passive'),
      anyLane: this.ports.speaks(node) >= verdictProtocol,
    };
  }
}

function outageOf({ now, progress, survey }: LeadingFacts, desired: DesiredState): Verdict<NodeId>['outage'] {
  const { type } = survey.succession;
  const { phase, admittedBootOp } = survey.own.report!;
  if (type === 'boot' || type === 'wait')
    return desired !== 'running' ? 'stopped' : type === 'boot' ? 'booting' : 'waiting';
  if (phase === 'booting' || (isHere(survey) && admittedBootOp === 0)) return 'booting';
  return phase === 'running' && progress.gate === 'open' && (progress.leaseEndsAt ?? 0) > now
    ? null
    : 'failover';
}
