/** Answers `depart`: it gathers the facts for src/guest/departure.ts, and carries out its steps. */
import type { Logger } from 'pino';

import { idOf, nodesById } from '../../api/config/membership.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import { Departure } from '../../guest/departure.js';
import type { DepartureFacts, DepartureReason, DepartureStep } from '../../guest/departure.js';
import { bounds } from '../../lib/bounds.js';
import { messageOf } from '../../lib/errors.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import type { MemberNames } from '../member-names.js';
import type { VerdictRelay } from '../observe/verdict-relay.js';
import type { Members } from '../state/members.js';
import type { Stored } from '../state/storage.js';
import { transferWithRetries } from './repeated-transfer.js';

interface Parts {
  readonly engine: ReplicaEngine;
  readonly stored: Stored;
  readonly members: Members;
  readonly names: MemberNames;
  readonly relay: VerdictRelay;
  readonly logger: Logger;
  readonly now: () => number;
}

interface Answer {
  readonly ready: boolean;
  readonly text: string;
}

export class DepartureDriver {
  private readonly parts: Parts;
  private departure: Departure | null = null;
  private askedAt = -Infinity;
  private step: DepartureStep | null = null;
  /** A handover or an order is under way. */
  private busy = false;

  constructor(parts: Parts) {
    this.parts = parts;
  }

  /** No daemon follows this one soon. */
  get isFinal(): boolean {
    return this.departure?.reason !== 'restart' && this.parts.now() - this.askedAt < bounds.departureLapseMs;
  }

  async ask(reason: DepartureReason): Promise<Answer> {
    const { engine, names, logger, now } = this.parts;
    if (this.departure?.reason !== reason || now() - this.askedAt >= bounds.departureLapseMs)
      this.departure = new Departure(reason, now());
    this.askedAt = now();
    engine.vm.admin.power.depart(now());
    engine.vm.reportSoon();
    if (this.busy && this.step !== null) return { ready: false, text: names.in(this.step.text) };
    const facts = await this.facts();
    const step = this.departure.next(now(), facts);
    const text = names.in(step.text);
    if (step.text !== this.step?.text) logger.info({ reason }, text);
    this.step = step;
    this.busy = true;
    void this.carryOut(step)
      .catch((error: unknown) => logger.warn(`${text}: ${messageOf(error)}`))
      .finally(() => (this.busy = false));
    return { ready: step.action === 'go', text };
  }

  private async carryOut({ action, to }: DepartureStep): Promise<void> {
    const { engine, now } = this.parts;
    if (action === 'hand-over') await transferWithRetries(engine, to ?? null, { now: monotonicMs, sleep });
    else if (action === 'shut-down') await engine.vm.admin.setPower('down', bounds.guestShutdownMs);
    else if (action === 'press-button') engine.vm.admin.power.press(now());
    else if (action === 'drain') engine.vm.drain();
  }

  private async facts(): Promise<DepartureFacts> {
    const { engine, members, stored } = this.parts;
    const led = await this.led();
    const { guest, roster, sessions: transfer, admin } = engine.vm;
    const { desired, syncing } = admin.status;
    const isOff = stored.config.vm.kind !== 'qemu' || (led?.verdict.outage === 'stopped' && !syncing);
    const standings = led?.verdict.members.map(({ standing }) => standing) ?? [];
    // Only the primary sees how far a resync has come.
    const isUnseen =
      admin.queuedMembers.length > 0 || (engine.role !== 'primary' && standings.includes('syncing'));
    return {
      self: members.self.index,
      led,
      departing: roster
        .survey()
        .others.flatMap(({ node, report }) => (report?.departing === true ? node : [])),
      witnesses: nodesById(stored.running.current).flatMap((node, id) => (node?.vm === false ? id : [])),
      newest:
        guest.mark === null || guest.state.phase === 'halted' ? null : guest.runs ? 'running' : 'paused',
      power: desired === 'running' ? 'on' : isOff ? 'off' : 'going-off',
      progress: JSON.stringify([
        standings.filter((standing) => standing === 'unreachable').length,
        isUnseen ? this.parts.now() : transfer.sessions.filter(({ peer }) => this.isSyncing(led, peer)),
      ]),
    };
  }

  private isSyncing(led: DepartureFacts['led'], peer: number): boolean {
    return (
      led?.verdict.members.some(({ node, standing }) => node === peer && standing !== 'in-sync') ?? false
    );
  }

  private async led(): Promise<DepartureFacts['led']> {
    const { engine, relay, stored } = this.parts;
    const verdict = await relay.ask();
    if (verdict === null || engine.primary === null) return null;
    const members = verdict.members.map((one) => ({ ...one, node: idOf(stored.running.current, one.node) }));
    return { primary: engine.primary, verdict: { ...verdict, members } };
  }
}
