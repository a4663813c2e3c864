/**
 * A last sync is the final resync after the guest has shut down: it brings a backup's disks up to date. No
 * guest is running, so one round is enough. The target stages the incoming pages, so an abort leaves its
 * disks unchanged. Both sides learn of a lost peer from `poll`, and ignore a broken connection.
 *
 *   source: opening -> offering -> copying
 *   target: opening -> filling -> applying
 */
import { type MessageOf, noGrant, type SessionMessage } from '../wire/session-mail.js';
import { SourceSession, TargetSession } from './session.js';
import type { Answer, LastSyncStep } from './types.js';

export class LastSyncSource extends SourceSession<'copying', LastSyncStep> {
  readonly kind = 'last-sync';
  protected offer: MessageOf<'last-sync'> | null = null;
  private generation = 0;
  private progressAt = this.startedAt;

  start(): void {
    this.emit({ type: 'open', key: this.key });
  }

  protected onAnswer(answer: Answer): void {
    const { now, options, setting } = this.host;
    if (answer.type === 'poll') {
      // `failingMs` grows with the members' fsync times, even during a wait, so the deadline is recomputed.
      this.deadline = this.progressAt + options.failingMs;
      return void this.supervise(answer.viable);
    }
    this.progressAt = now;
    if (answer.type === 'round-done') this.emit({ type: 'send-history', generation: this.generation });
    if (answer.type !== 'opened') return;
    this.phase = 'offering';
    this.offer = {
      type: 'last-sync',
      session: this.id,
      ...setting.disks(),
      key: this.key,
      inbox: answer.inbox,
    };
  }

  protected onAccept({ generation = 0, inbox, ram }: MessageOf<'accept'>): void {
    this.phase = 'copying';
    this.generation = generation;
    this.emit({ type: 'attach', inbox, ram });
    this.emit({ type: 'limit-disks', generation });
    this.emit({ type: 'round', round: 1, pages: 'resident', final: true });
  }

  protected override onMessage(message: SessionMessage): void {
    if (message.type === 'complete') this.end(null);
    else super.onMessage(message);
  }

  protected override onDisconnect(): void {}

  protected override onClosed(): void {
    this.emit({ type: 'forget' });
  }

  protected onEnded(why: string | null): void {
    this.emit({ type: 'ended', why });
  }
}

export class LastSyncTarget extends TargetSession<'filling' | 'applying', LastSyncStep> {
  readonly kind = 'last-sync';
  private generation = 0;

  start({ key, inbox }: MessageOf<'last-sync'>, generation: number): void {
    this.generation = generation;
    this.emit({ type: 'open', key, grant: inbox, generation });
  }

  protected onAnswer(answer: Answer): void {
    const { id: session, generation } = this;
    if (answer.type === 'opened') {
      this.phase = 'filling';
      this.accept = { type: 'accept', session, based: false, generation, inbox: answer.inbox, ram: noGrant };
      this.answerOffer();
    } else if (answer.type === 'arrived') {
      this.phase = 'applying';
      this.emit({ type: 'apply' });
    } else if (answer.type === 'applied') this.emit({ type: 'load' });
    else if (answer.type === 'loaded') this.end(null);
    else if (answer.type === 'poll' && !answer.viable) this.interrupt('its source is gone, or the VM boots');
  }

  protected override onDisconnect(): void {}

  protected override onClosed(): void {
    this.emit({ type: 'forget' });
  }

  protected onEnded(why: string | null): void {
    if (why === null) this.emit({ type: 'send', message: { type: 'complete', session: this.id } });
  }
}
