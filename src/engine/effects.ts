/** The one place where effects of the consensus core become deeds. */
import type { Effect, HardState, Message, NodeId } from '../consensus/types.js';
import { mailTags } from '../wire/engine-mail.js';
import { encodeMessage } from '../wire/messages.js';
import type { GuestKeeper } from './vm/guest-keeper.js';
import type { Handover } from './members/handover.js';
import { command } from './plane-commands.js';
import type { Roster } from './vm/roster.js';
import type { EnginePorts } from './types.js';

export interface EffectsPorts extends Pick<EnginePorts, 'plane' | 'store' | 'clock' | 'log' | 'fail'> {
  readonly handover: Handover;
  readonly roster: Roster;
  readonly keeper: GuestKeeper;
  passedOver(): void;
  role(effect: Extract<Effect, { type: 'role' }>): void;
}

export class Effects {
  private readonly ports: EffectsPorts;

  constructor(ports: EffectsPorts) {
    this.ports = ports;
  }

  /** Returns only when what must come before the next effect is done. */
  carryOut(effect: Effect): void {
    const { plane, log, handover, clock } = this.ports;
    switch (effect.type) {
      case 'persist':
        return this.persist(effect.state);
      case 'send':
        return this.send(effect.to, effect.message);
      case 'follow':
        return this.follow(effect);
      case 'resign':
        log('warn', 'LEADERSHIP_LOST: steps down', { view: effect.view, reason: effect.reason });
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
      // Its guest has not taken what the log passes over.
      keeper.send({ type: 'dropped' });
      this.ports.passedOver();
    }
    roster.follows(agreeOp, base !== null);
    plane.follow(view, primary, agreeOp, base);
  }

  private persist(state: HardState): void {
    try {
      this.ports.store.write(state);
    } catch (error) {
      this.ports.fail(`HARD_STATE_FAILED ${String(error)}`);
    }
  }

  private send(to: NodeId, message: Message): void {
    this.ports.plane.sendMail(to, Uint8Array.of(mailTags.consensus, ...encodeMessage(message)));
  }
}
