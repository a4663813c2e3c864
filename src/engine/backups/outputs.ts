/** Connects the comparison of the guests' output (src/output) to the data plane and to the other replicas. */
import type { SessionQueue } from '../../backups/session-queue.js';
import { OutputLedger } from '../../output/ledger.js';
import type { LedgerEffect, LedgerEvent, LedgerOptions } from '../../output/types.js';
import type { NodeId } from '../../consensus/types.js';
import { messageOf } from '../../lib/errors.js';
import { type DataPlane, entryKinds } from '../../ports/data-plane.js';
import { decodeDue, decodeVerdicts } from '../../wire/output-check.js';
import { decodeOutputMail, encodeOutputMail } from '../../wire/output-mail.js';
import type { EnginePorts } from '../types.js';
import type { Guard } from '../vm/guard.js';

export interface OutputPorts extends Pick<EnginePorts, 'clock' | 'log' | 'fail'> {
  readonly plane: Pick<DataPlane, 'propose' | 'sendMail'>;
  readonly resyncs: Pick<SessionQueue, 'request' | 'requests' | 'cancel' | 'divergedDueAt'>;
  readonly guard: Pick<Guard, 'contradicted'>;
}

export class OutputChecks {
  readonly ledger: OutputLedger;
  /** How many resyncs have been requested because of a divergence. */
  healsWanted = 0;
  private readonly self: NodeId;
  private readonly ports: OutputPorts;
  /** The reason for each member's last divergence. */
  private readonly differences = new Map<NodeId, string>();

  constructor(options: LedgerOptions, ports: OutputPorts) {
    this.ledger = new OutputLedger(options);
    this.self = options.self;
    this.ports = ports;
  }

  onDue(bytes: Uint8Array): void {
    this.step({ type: 'due', now: this.ports.clock.now(), ...decodeDue(bytes) });
  }

  onCheck(view: number, op: number, payload: Uint8Array): void {
    this.step({ type: 'check', now: this.ports.clock.now(), view, op, payload });
  }

  onVerdicts(bytes: Uint8Array): void {
    this.step({ type: 'verdicts', now: this.ports.clock.now(), records: decodeVerdicts(bytes) });
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    const mail = decodeOutputMail(bytes);
    if (mail === null) return this.ports.log('warn', 'malformed control message', { from });
    this.step({ type: 'mail', now: this.ports.clock.now(), from, mail });
  }

  setPrimary(view: number, primary: NodeId | null): void {
    this.step({ type: 'primary', now: this.ports.clock.now(), view, primary });
  }

  /** Clears the member's divergence, because its guest was resynced, restarted or lost. */
  clearDivergence(member: NodeId): void {
    this.ports.resyncs.cancel(member, 'diverged');
    this.step({ type: 'healed', member });
  }

  /** `runs`: the local guest is running. `others`: the other members whose guests are running. */
  tick(runs: boolean, others: readonly NodeId[]): void {
    this.step({ type: 'guests', members: runs ? [this.self, ...others] : others });
    this.step({ type: 'tick', now: this.ports.clock.now() });
  }

  /** Returns the members that have diverged, and whose resync is not due yet. */
  waiting(now: number): { member: NodeId; inMs: number; why: string }[] {
    const queue = this.ports.resyncs;
    return [...this.differences]
      .map(([member, why]) => ({ member, why, inMs: Math.round(queue.divergedDueAt(member) - now) }))
      .filter(({ member, inMs }) => queue.requests.get(member) === 'diverged' && inMs > 0);
  }

  private step(event: LedgerEvent): void {
    const effects: LedgerEffect[] = [];
    try {
      this.ledger.step(event, effects);
    } catch (error) {
      return this.ports.fail(`INVARIANT_BROKEN ${messageOf(error)}`);
    }
    for (const effect of effects) this.carryOut(effect);
  }

  private async report(members: readonly NodeId[]): Promise<void> {
    if (await this.ports.guard.contradicted(this.ports.clock.now(), members)) return;
    this.step({ type: 'not-transferred', now: this.ports.clock.now() });
  }

  private carryOut(effect: LedgerEffect): void {
    const { plane } = this.ports;
    switch (effect.type) {
      case 'propose':
        return plane.propose(entryKinds.outputCheck, effect.payload);
      case 'mail':
        return plane.sendMail(effect.to, encodeOutputMail(effect.mail));
      case 'heal':
        this.healsWanted++;
        this.ports.log('warn', 'OUTPUT_DIVERGED: a backup will be resynced', {
          peer: effect.member,
          why: effect.reason,
        });
        this.differences.set(effect.member, effect.reason);
        return this.ports.resyncs.request(effect.member, 'diverged');
      case 'primary-diverged':
        this.ports.log(
          'error',
          'PRIMARY_DIVERGED: other guests match the released output, or form a majority',
          {
            why: effect.reason,
          },
        );
        if (effect.yieldsTo.length === 0) return;
        // Cancel the pending resyncs: their targets may be the ones with the correct state.
        for (const member of this.differences.keys()) this.ports.resyncs.cancel(member, 'diverged');
        void this.report(effect.yieldsTo);
        return;
      case 'divergence': {
        const { member, ...fields } = effect.divergence;
        const what = fields.cause === '' ? "a guest's output differs" : 'a guest has lost a connection';
        return this.ports.log('warn', `OUTPUT_DIVERGED: ${what}`, {
          peer: member,
          ...fields,
        });
      }
    }
  }
}
