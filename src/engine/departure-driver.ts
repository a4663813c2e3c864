/** Answers `depart`: it gathers the facts for src/guest/departure.ts, and carries out its steps. */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import {
  Departure,
  type DepartureFacts,
  type DepartureReason,
  type DepartureStep,
} from '../guest/departure.js';
import { bounds } from '../lib/bounds.js';
import { messageOf } from '../lib/errors.js';
import type { ReplicaEngine } from './replica.js';
import type { EnginePorts } from './types.js';
import { stayingInSync } from './vm/roster.js';

export interface DeparturePorts extends Pick<EnginePorts, 'clock' | 'log'> {
  /** Asks the primary for its verdict. */
  led(): Promise<DepartureFacts['led']>;
  /** The VM has a guest that can shut down. */
  readonly hasPower: boolean;
  /** By this factor the waits of a departure are shorter than their bounds. Absent: 1. */
  readonly timeScale?: number;
}

interface Answer {
  readonly ready: boolean;
  /** It refers to members as `replica N`. */
  readonly text: string;
}

export class DepartureDriver {
  private readonly engine: ReplicaEngine;
  private readonly ports: DeparturePorts;
  private departure: Departure | null = null;
  private askedAt = -Infinity;
  private step: DepartureStep | null = null;
  /** A handover or an order is under way. */
  private busy = false;

  constructor(engine: ReplicaEngine, ports: DeparturePorts) {
    this.engine = engine;
    this.ports = ports;
  }

  /** No daemon follows this one soon. */
  get isFinal(): boolean {
    return this.departure?.reason !== 'restart' && this.now - this.askedAt < bounds.departureLapseMs;
  }

  async ask(reason: DepartureReason): Promise<Answer> {
    const { engine } = this;
    const { clock, log } = this.ports;
    if (this.departure?.reason !== reason || this.now - this.askedAt >= bounds.departureLapseMs)
      this.departure = new Departure(reason, this.now);
    this.askedAt = this.now;
    engine.vm.admin.power.depart(clock.now());
    engine.vm.reportSoon();
    if (this.busy && this.step !== null) return { ready: false, text: this.step.text };
    const facts = this.facts(await this.ports.led());
    const step = this.departure.next(this.now, facts);
    const { text } = step;
    if (text !== this.step?.text) log('info', text, { reason });
    this.step = step;
    this.busy = true;
    void this.carryOut(step)
      .catch((error: unknown) => log('warn', `${text}: ${messageOf(error)}`))
      .finally(() => (this.busy = false));
    return { ready: step.action === 'go', text };
  }

  private get now(): Milliseconds {
    return this.ports.clock.now() * (this.ports.timeScale ?? 1);
  }

  private async carryOut({ action, to }: DepartureStep): Promise<void> {
    const { vm } = this.engine;
    const { clock, timeScale = 1 } = this.ports;
    if (action === 'hand-over') await this.handOver(to!);
    else if (action === 'shut-down') await vm.admin.shutDownForHost(bounds.guestShutdownMs / timeScale);
    else if (action === 'press-button') vm.admin.power.shutDownAlone(clock.now());
    else if (action === 'drain') vm.drain();
  }

  /** The primary must go, so no objection to a planned transfer counts. */
  private async handOver(to: NodeId): Promise<void> {
    const { engine } = this;
    const { ok, reason } = await engine.vm.transferWhenReady(to, () => engine.transferLeadership(to));
    if (!ok) this.ports.log('warn', `the handover to replica ${to} has failed: ${reason}`);
  }

  private facts(led: DepartureFacts['led']): DepartureFacts {
    const { vm, role } = this.engine;
    const { guest, roster, sessions, admin, guard } = vm;
    const { desired, syncing } = admin.status;
    const survey = roster.survey();
    const isOff = !this.ports.hasPower || (led?.verdict.outage === 'stopped' && !syncing);
    // An order that never cuts the power must not hold up the host.
    const isGoingOff = desired !== 'running' && (admin.power.cuts || led?.verdict.outage === 'stopped');
    const standings = led?.verdict.members.map(({ standing }) => standing) ?? [];
    // Only the primary sees how far a resync has come.
    const isUnseen = admin.queuedMembers.length > 0 || (role !== 'primary' && standings.includes('syncing'));
    // An offer that is repeated without an answer is no progress.
    const resyncs = sessions.sessions.filter(
      ({ peer, phase }) => phase !== 'offering' && isSyncing(led, peer),
    );
    return {
      self: survey.own.node,
      led,
      departing: survey.others.flatMap(({ node, report }) => (report?.departing === true ? node : [])),
      witnesses: survey.members.flatMap(({ node, witness }) => (witness ? node : [])),
      inSync: stayingInSync(survey),
      avoided: survey.others
        .map(({ node }) => node)
        .filter((node) => guard.objection(this.ports.clock.now(), node) !== null),
      newest: newestOf(guest),
      isPressed: admin.power.hasUnrecordedPress,
      power: desired !== 'running' && isOff ? 'off' : isGoingOff ? 'going-off' : 'on',
      progress: JSON.stringify([
        standings.filter((standing) => standing === 'unreachable').length,
        isUnseen ? this.now : resyncs,
      ]),
    };
  }
}

function newestOf(guest: ReplicaEngine['vm']['guest']): DepartureFacts['newest'] {
  if (guest.has('passive') && guest.has('resume-failed')) return 'paused';
  if (guest.mark === null || guest.state.phase === 'halted') return null;
  return guest.runs ? 'running' : 'paused';
}

/** The resyncs with which an active backup follows the output bring no handover nearer. */
function isSyncing(led: DepartureFacts['led'], peer: NodeId): boolean {
  const standing = led?.verdict.members.find(({ node }) => node === peer)?.standing;
  return standing !== undefined && standing !== 'in-sync' && standing !== 'faulty';
}
