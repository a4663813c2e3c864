/**
 * Carries out the effects of the consensus core, in order. Effects that follow a write wait until the write
 * is on disk, however long that takes. Meanwhile the core gets no ticks and no messages, so the queue stays
 * short.
 */
import type { Effect, Event, HardState, Message, NodeId } from '../consensus/types.js';
import type { DataPlane } from '../ports/data-plane.js';
import { mailTags } from '../wire/engine-mail.js';
import { encodeMessage } from '../wire/messages.js';
import type { GuestKeeper } from './vm/guest-keeper.js';
import type { Handover } from './members/handover.js';
import { command, type PlaneCommand } from './plane-commands.js';
import { StoreJob, type StoreJobPorts } from './store-job.js';
import type { Roster } from './vm/roster.js';
import type { EnginePorts } from './types.js';

export interface EffectsPorts extends StoreJobPorts, Pick<EnginePorts, 'store' | 'unforcedMark'> {
  readonly plane: Pick<DataPlane, 'follow' | 'resign' | 'sendMail' | 'sendUrgent' | PlaneCommand>;
  readonly handover: Pick<Handover, 'settle'>;
  readonly roster: Pick<Roster, 'follows'>;
  readonly keeper: Pick<GuestKeeper, 'end'>;
  step(event: Event): void;
  onPersisted(state: HardState): void;
  onEntriesSkipped(): void;
  role(effect: Extract<Effect, { type: 'role' }>): void;
}

/**
 * Election messages are sent as urgent: they must not wait behind bulk data, and duplicates or reordering do
 * no harm.
 */
const electionMessages: readonly Message['type'][] = ['pre-vote', 'pre-vote-reply', 'vote', 'vote-reply'];

export class Effects {
  private readonly ports: EffectsPorts;
  private readonly job: StoreJob;
  private readonly queue: Effect[] = [];
  private draining = false;
  /** The write that the queue is waiting for; null: none. */
  private write: (() => Promise<void>) | null = null;
  /**
   * Each peer's last message since the write began. Earlier ones are dropped, and their senders repeat them.
   */
  private readonly deferred = new Map<NodeId, Message>();

  constructor(ports: EffectsPorts) {
    this.ports = ports;
    this.job = new StoreJob('HARD_STATE_FAILED: this member cannot vote or join a view, and retries', ports);
  }

  /**
   * Returns whether the core may process the event now. During a write, a tick retries the write if it has
   * failed, and a message is deferred.
   */
  admits(event: Event): boolean {
    if (this.write === null) return true;
    if (event.type === 'tick') this.store(this.write);
    if (event.type === 'mail') this.deferred.set(event.from, event.message);
    if (event.type === 'peer-up' || event.type === 'peer-down') this.deferred.delete(event.node);
    return event.type !== 'tick' && event.type !== 'mail';
  }

  run(effects: readonly Effect[]): void {
    this.queue.push(...effects);
    if (this.draining) return;
    this.draining = true;
    try {
      while (this.queue.length > 0 && this.write === null && !this.ports.stopped())
        this.carryOut(this.queue.shift()!);
    } finally {
      this.draining = false;
    }
  }

  idle(): Promise<void> {
    return this.job.idle();
  }

  private carryOut(effect: Effect): void {
    const { plane, log, handover, clock } = this.ports;
    switch (effect.type) {
      case 'persist':
        return this.store(async () => {
          await this.ports.store.write(effect.state);
          this.ports.onPersisted(effect.state);
        });
      case 'promise':
        return this.promise(effect);
      case 'send':
        return this.send(effect.to, effect.message);
      case 'follow':
        return this.follow(effect);
      case 'resign':
        log('warn', 'LEADERSHIP_LOST: this primary steps down', { view: effect.view, reason: effect.reason });
        return plane.resign(effect.view);
      case 'transfer-result':
        return handover.settle(effect, clock.now());
      case 'role':
        return this.ports.role(effect);
      case 'trace':
        return log('debug', effect.text);
      default:
        return command(plane, effect);
    }
  }

  private follow({ view, primary, agreeOp, base }: Extract<Effect, { type: 'follow' }>): void {
    const { plane, log, keeper, roster } = this.ports;
    if (base !== null) {
      const text =
        'WAL_RELEASED: the primary no longer has the entries that this log lacks, so the log restarts';
      log('warn', text, { primary, firstOp: base.op + 1 });
      keeper.end({ cause: 'log-gap' });
      this.ports.onEntriesSkipped();
    }
    roster.follows(agreeOp, base !== null);
    plane.follow(view, primary, agreeOp, base);
  }

  /**
   * With `durability: memory`, first stores the mark that a crash may lose log entries, if that is due. That
   * is early enough, because the log accepts entries only after a promise.
   */
  private promise(effect: Extract<Effect, { type: 'promise' }>): void {
    const { plane, unforcedMark } = this.ports;
    if (unforcedMark?.isDue() !== true) return command(plane, effect);
    this.queue.unshift(effect);
    this.store(() => unforcedMark.write());
  }

  private store(write: () => Promise<void>): void {
    this.write = write;
    this.job.attempt(write, () => this.onStored());
  }

  private onStored(): void {
    const now = this.ports.clock.now();
    const messages = [...this.deferred];
    this.deferred.clear();
    this.write = null;
    this.ports.step({ type: 'persisted', now });
    for (const [from, message] of messages) this.ports.step({ type: 'mail', now, from, message });
  }

  private send(to: NodeId, message: Message): void {
    const bytes = Uint8Array.of(mailTags.consensus, ...encodeMessage(message));
    if (electionMessages.includes(message.type)) this.ports.plane.sendUrgent(to, bytes);
    else this.ports.plane.sendMail(to, bytes);
  }
}
