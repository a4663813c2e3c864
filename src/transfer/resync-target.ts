/**
 * The target side of a resync: a replica whose guest is missing, or must be made equal to the primary's.
 *
 *   preparing (the guest is paused, or an empty one is started) -> opening -> filling (pages arrive)
 *     -> applying (all data has arrived) -> loading
 *
 * If the replica has a guest, incoming pages are staged, and the guest stays intact until the entire
 * checkpoint has arrived. After an earlier abort it simply resumes.
 *
 * If there is no guest, or no room for staging, pages are written in place. The guest is then inconsistent
 * until the checkpoint is loaded, and an abort discards it.
 *
 * An aborted initial sync first stays `interrupted` for a while, so that the next source has to send only the
 * pages that differ. On some fabrics a late write of the old source may still arrive, which makes that memory
 * unsafe to use. There the next session continues in a duplicate of it.
 */
import type { NodeId } from '../consensus/types.js';
import { type MessageOf, noGrant } from '../wire/session-mail.js';
import { type SessionHost, TargetSession } from './session.js';
import type { Answer, ResyncTargetStep, TargetFacts, TargetSetting } from './types.js';

type Phase = 'preparing' | 'filling' | 'interrupted' | 'applying' | 'loading';

type Host = SessionHost & { readonly setting: Pick<TargetSetting, 'reserving'> };

export type TargetStatus = Readonly<
  Pick<ResyncTarget, 'id' | 'peer' | 'phase' | 'offer' | 'initial' | 'based' | 'generation' | 'epoch'>
>;

export class ResyncTarget extends TargetSession<Phase, ResyncTargetStep, Host> {
  readonly kind = 'resync';
  readonly offer: MessageOf<'offer'>;
  /**
   * What this replica shares with the source: a checkpoint (`based`), the newest common disk generation, and
   * the newest common epoch of the checkpoint stream.
   */
  based = false;
  generation: number | undefined;
  epoch: number | undefined;
  /** The guest from before the session is still unmodified. */
  private intact: boolean;
  /** This is an initial sync: the replica had no guest. */
  readonly initial: boolean;
  /** When the source was last known to be the primary. */
  private sourceLedAt = this.startedAt;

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
      // While this member waits, the primary expects a guest here and boots none, so the wait is limited.
      if (sourceless || this.timeout !== null) this.end('no source continues the initial sync');
      return;
    }
    const { now, options } = this.host;
    if (primary === this.peer) this.sourceLedAt = now;
    // Without an intact guest, waiting keeps nothing paused, and the source may be elected again. An offer
    // from another primary ends the wait.
    const waits =
      this.phase === 'filling' && !this.intact && !sourceless && now - this.sourceLedAt < options.failingMs;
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

  /**
   * Handles a repeated offer of this resync, which shows that the source is alive. It may not have received
   * `accept` yet.
   */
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
        // Overwrite a guest in place only if the source is known to be alive now, so wait for a repeated
        // offer (`answerOffer`). If this process was suspended, the first offer may be old, and the source
        // and its guest may be gone. In that case the news of their loss follows the offer, and no further
        // offer does.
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
