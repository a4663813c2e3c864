/**
 * The target of a resync: a replica whose guest is missing, or is to be made equal to the primary's.
 *
 *   preparing (the guest stands still, or a fresh one waits) -> opening -> filling
 *        -> applying (all has arrived) -> loading
 *
 * A guest that was here stays what it was until everything that makes it a copy has arrived: a session that is given up
 * before lets it go on. Where there is no room to keep what comes, or no guest was here, what is filled is no copy of
 * anything until the state is loaded, and a session that is given up discards it. An initial sync is `interrupted` for a while
 * first, and the next source sends only the pages that differ. Memory that a late source may still write to belongs to nobody,
 * so on such a fabric the next session fills a copy of it.
 */
import type { NodeId } from '../consensus/types.js';
import { noGrant } from '../wire/session-mail.js';
import type { MessageOf } from '../wire/session-mail.js';
import { TargetSession } from './session.js';
import type { SessionHost } from './session.js';
import type { Answer, ResyncTargetStep, TargetFacts, TargetSetting } from './types.js';

type Phase = 'preparing' | 'filling' | 'interrupted' | 'applying' | 'loading';

type Host = SessionHost & { readonly setting: Pick<TargetSetting, 'reserving'> };

export type TargetStatus = Readonly<
  Pick<ResyncTarget, 'id' | 'peer' | 'phase' | 'offer' | 'initial' | 'based' | 'generation'>
>;

export class ResyncTarget extends TargetSession<Phase, ResyncTargetStep, Host> {
  readonly kind = 'resync';
  readonly offer: MessageOf<'offer'>;
  /** These three as in the answer to the offer. */
  based = false;
  generation: number | undefined;
  private epoch: number | undefined;
  /** The guest is what it was before the session. */
  private intact: boolean;
  /** No guest was here. */
  readonly initial: boolean;
  /** When its source was last known to be the primary. */
  private ledAt = this.startedAt;

  constructor(host: Host, peer: NodeId, offer: MessageOf<'offer'>, hasGuest: boolean) {
    super(host, offer.session, peer);
    this.offer = offer;
    this.intact = hasGuest;
    this.initial = !hasGuest;
  }

  start(continues: boolean): void {
    this.phase = 'preparing';
    this.allow('offerWaitMs');
    this.emit({ type: 'prepare', keep: this.intact, continues, baseOp: this.offer.baseOp });
  }

  tick({ primary, sourceless = false }: TargetFacts): void {
    if (this.hasAll) return;
    if (this.phase === 'interrupted') {
      // While it waits this member is `pending`, which holds up a boot.
      if (sourceless || this.timeout !== null) this.end('no source continues the initial sync');
      return;
    }
    const { now, options } = this.host;
    if (primary === this.peer) this.ledAt = now;
    // An initial sync has no guest to hold up, and its source may lead again. Another primary's offer ends the wait.
    const waits =
      this.phase === 'filling' && !this.intact && !sourceless && now - this.ledAt < options.failingMs;
    if (primary !== this.peer && !waits) return this.end('the source is no longer primary');
    if (this.timeout !== null) this.end(this.timeout);
  }

  override interrupt(why: string): void {
    if (this.phase === 'interrupted') return;
    if (!this.initial || this.phase !== 'filling') return super.interrupt(why);
    this.phase = 'interrupted';
    this.allow('failingMs');
    this.emit({ type: 'close' });
    this.abandon(why);
    this.emit({ type: 'trace', text: why });
  }

  /** The source has not had the answer yet. */
  protected override answerOffer(): void {
    if (this.phase === 'preparing' && this.host.setting.reserving?.(this.peer) === true) {
      this.allow('offerWaitMs');
      this.emit({ type: 'send', message: { type: 'preparing', session: this.id } });
    }
    if (this.accept === null || this.phase === 'interrupted') return;
    if (this.phase === 'opening') {
      if (this.host.now - this.startedAt < this.host.options.offerRetryMs / 2) return;
      this.overwrite();
      this.phase = 'filling';
    }
    if (this.phase === 'filling') this.allowScan();
    super.answerOffer();
  }

  protected onAnswer(answer: Answer): void {
    switch (answer.type) {
      case 'prepared':
        if (this.phase !== 'preparing') return;
        this.phase = 'opening';
        this.based = answer.based;
        this.generation = answer.generation;
        this.epoch = answer.epoch;
        this.allowScan();
        return this.emit({ type: 'open', key: this.offer.key, based: this.based, grant: this.offer.inbox });
      case 'opened': {
        if (this.phase !== 'opening') return;
        if (this.offer.keep && !answer.beside)
          return this.end('there is no room in /dev/shm to keep the guest meanwhile');
        const { inbox, ram = noGrant } = answer;
        this.accept = { type: 'accept', session: this.id, based: this.based, inbox, ram };
        if (this.generation !== undefined) this.accept = { ...this.accept, generation: this.generation };
        if (this.epoch !== undefined) this.accept = { ...this.accept, epoch: this.epoch };
        this.allowScan();
        // A guest that cannot be kept is given up only for a source that lives now. After a pause of this process an offer may be
        // old, and the source and its guest gone: what says so comes behind it, and no other offer does.
        if (this.intact && !answer.beside) return;
        this.phase = 'filling';
        return super.answerOffer();
      }
      case 'progress':
        return this.allowScan();
      case 'outrun':
        return this.overwrite();
      case 'arrived':
        if (this.phase !== 'filling') return;
        this.phase = 'applying';
        this.op = answer.op;
        this.intact = false;
        this.emit({ type: 'apply', op: this.op });
        return;
      case 'applied':
        if (this.phase !== 'applying') return;
        this.phase = 'loading';
        this.emit({ type: 'load', op: this.op });
        return;
      case 'loaded':
        if (this.phase === 'loading') this.end(null);
        return;
      default:
        return;
    }
  }

  private overwrite(): void {
    if (this.intact) this.emit({ type: 'overwrite' });
    this.intact = false;
  }

  protected override onClosed(why: string | null): void {
    if (why !== null) this.emit({ type: this.intact ? 'restore' : 'discard' });
  }

  protected onEnded(why: string | null): void {
    if (why !== null) this.emit({ type: 'trace', text: why });
  }
}
