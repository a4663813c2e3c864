/**
 * The target of a state transfer: a replica whose guest is missing, or is to be made equal to the primary's.
 *
 *   idle -> preparing (the guest stands still, or a fresh one waits) -> opening -> filling
 *        -> applying (all has arrived) -> loading -> idle
 *
 * A guest that was here stays what it was until everything that makes it a copy has arrived: a session that is given up
 * before lets it go on. Where there is no room to keep what comes, or no guest was here, what is filled is no copy of
 * anything until the state is loaded, and a session that is given up discards it. An initial sync is `interrupted` for a while
 * first, and the next source sends only the pages that differ. Memory that a late source may still write to belongs to nobody,
 * so on such a fabric the next session fills a copy of it.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { Branch } from '../wire/disk-history.js';
import type { Op, View } from '../wire/viewstamp.js';
import type { SessionId, StreamOffer, TransferMessage } from '../wire/transfer-messages.js';
import { memoryDeadline } from './defaults.js';
import { abandon, concerns, whyUnfit } from './session.js';
import type { TargetEffect, TargetEvent, TransferOptions } from './types.js';

type Phase = 'preparing' | 'opening' | 'filling' | 'interrupted' | 'applying' | 'loading';

interface Session {
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly key: Uint8Array;
  readonly grant: Uint8Array;
  phase: Phase;
  readonly offeredAt: Milliseconds;
  /** The guest is what it was before the session. */
  intact: boolean;
  /** ... and is to stay so unless it becomes a copy. */
  readonly precious: boolean;
  /** No guest was here. */
  readonly initial: boolean;
  readonly lineage: readonly Branch[] | undefined;
  generation: number | undefined;
  epoch: number | undefined;
  readonly repairs: boolean;
  readonly stream: StreamOffer | undefined;
  based: boolean;
  deadline: Milliseconds;
  /** When its source was last known to be the primary. */
  ledAt: Milliseconds;
  accept: Extract<TransferMessage, { type: 'accept' }> | null;
  /** The vm-sync as of which the guest becomes a copy. */
  op: Op;
}

/** What has arrived whole needs its source no more. */
function hasAll({ phase }: Session): boolean {
  return phase === 'applying' || phase === 'loading';
}

export interface TargetSetting {
  /** What a session must fit; null: no guest can run here. */
  readonly machine: () => string | null;
  readonly ramBytes: () => number;
  /** Whether there is a guest: none; one that is being started or stopped; one that may go on as what it is; one that is kept to be examined. */
  readonly guest: (source: NodeId) => 'none' | 'busy' | 'live' | 'frozen';
  /** Room for the guest's memory is being taken, and the source can be told so. */
  readonly reserving?: (source: NodeId) => boolean;
}

export interface TargetStatus {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly phase: Phase;
  readonly based: boolean;
  /** The guest must not be overwritten in place. */
  readonly precious: boolean;
  /** As in the offer, and in the answer to it. */
  readonly lineage: readonly Branch[] | undefined;
  readonly generation: number | undefined;
  readonly repairs: boolean;
  readonly stream: StreamOffer | undefined;
}

export class TransferTarget {
  private readonly options: TransferOptions;
  private readonly setting: TargetSetting;
  private session: Session | null = null;
  /** Sessions that are over here; an offer of one of them that comes late is not taken up again. */
  private newest: SessionId = 0;
  private view: View = 0;
  private primary: NodeId | null = null;
  private out: TargetEffect[] = [];

  constructor(options: TransferOptions, setting: TargetSetting) {
    this.options = options;
    this.setting = setting;
  }

  get status(): TargetStatus | null {
    const s = this.session;
    if (s === null) return null;
    const { id: session, peer, phase, based, precious, lineage, generation, repairs, stream } = s;
    return { session, peer, phase, based, precious, lineage, generation, repairs, stream };
  }

  step(event: TargetEvent, out: TargetEffect[]): void {
    this.out = out;
    if (event.type === 'tick') return this.tick(event);
    if (event.type === 'mail') return this.mail(event.now, event.from, event.message);
    const s = this.session;
    if (s === null || !concerns(s, event)) return;
    if (event.type !== 'peer-down') this.progress(s, event);
    else if (!hasAll(s)) this.interrupt(s, event.now, 'the connection to the source broke');
  }

  private tick(event: Extract<TargetEvent, { type: 'tick' }>): void {
    const { now, view, primary, sourceless = false } = event;
    this.view = view;
    this.primary = primary;
    const s = this.session;
    if (s === null || hasAll(s)) return;
    if (s.phase === 'interrupted') {
      // While it waits this member is `pending`, which holds up a boot.
      if (sourceless || now >= s.deadline) this.lose(s, 'no source continues the initial sync');
      return;
    }
    if (primary === s.peer) s.ledAt = now;
    // An initial sync has no guest to hold up, and its source may lead again. Another primary's offer ends the wait.
    const waits = s.phase === 'filling' && !s.intact && !sourceless && now - s.ledAt < this.options.failingMs;
    if (primary !== s.peer && !waits) return this.lose(s, 'the source is no longer primary');
    if (now >= s.deadline) this.lose(s, `nothing happened while ${s.phase}`);
  }

  private mail(now: Milliseconds, from: NodeId, message: TransferMessage): void {
    const s = this.session;
    if (s !== null && message.session === s.id && from === s.peer) {
      if (message.type === 'offer') this.onRepetition(s, now);
      if (message.type === 'abandon' && !hasAll(s))
        this.interrupt(s, now, `the source aborted it: ${message.reason}`);
      return;
    }
    if (message.type === 'offer') this.onOffer(now, from, message);
  }

  private onOffer(now: Milliseconds, from: NodeId, offer: Extract<TransferMessage, { type: 'offer' }>): void {
    // Of an earlier view, or of a view that this replica has not begun to follow: the offer is repeated.
    if (from !== this.primary || offer.view !== this.view || offer.session <= this.newest) return;
    // What has arrived whole is taken over first: the offer is repeated.
    if (this.session !== null && hasAll(this.session)) return;
    const { session } = offer;
    const refuse = (reason: string): void => {
      this.out.push({ type: 'send', to: from, message: { type: 'refuse', session, reason } });
    };
    const unfit = whyUnfit(offer, this.setting.machine(), this.setting.ramBytes());
    if (unfit !== null) return refuse(unfit);
    if (this.session !== null) this.interrupt(this.session, now, 'another session begins');
    const continues = this.session !== null;
    const guest = continues ? 'none' : this.setting.guest(from);
    // It is waited for: the offer is repeated.
    if (guest === 'busy') return;
    if (guest === 'frozen') return refuse('its guest is frozen until it is discarded');
    const keep = guest === 'live';
    if (offer.keep && !keep) return refuse('there is no guest that could be kept');
    this.newest = session;
    this.session = {
      id: session,
      peer: from,
      key: offer.key,
      grant: offer.inbox,
      phase: 'preparing',
      intact: keep,
      precious: offer.keep,
      initial: !keep,
      lineage: offer.lineage,
      generation: undefined,
      epoch: undefined,
      stream: offer.stream,
      repairs: offer.repairs === true,
      offeredAt: now,
      ledAt: now,
      based: false,
      deadline: now + this.options.offerWaitMs,
      accept: null,
      op: 0,
    };
    this.out.push({ type: 'prepare', session, peer: from, keep, continues, baseOp: offer.baseOp });
  }

  /** The source has not had the answer yet. */
  private onRepetition(s: Session, now: Milliseconds): void {
    if (s.phase === 'preparing' && this.setting.reserving?.(s.peer) === true) {
      s.deadline = now + this.options.offerWaitMs;
      this.out.push({ type: 'send', to: s.peer, message: { type: 'preparing', session: s.id } });
    }
    if (s.accept === null || s.phase === 'interrupted') return;
    if (s.phase === 'opening') {
      if (now - s.offeredAt < this.options.offerRetryMs / 2) return;
      this.overwrite(s);
      s.phase = 'filling';
    }
    if (s.phase === 'filling') this.advance(s, now);
    this.out.push({ type: 'send', to: s.peer, message: s.accept });
  }

  private progress(s: Session, event: Exclude<TargetEvent, { type: 'tick' | 'mail' | 'peer-down' }>): void {
    switch (event.type) {
      case 'prepared':
        if (s.phase !== 'preparing') return;
        s.phase = 'opening';
        s.based = event.based;
        s.generation = event.generation;
        s.epoch = event.epoch;
        this.advance(s, event.now);
        this.out.push({
          type: 'open',
          session: s.id,
          peer: s.peer,
          key: s.key,
          based: s.based,
          grant: s.grant,
        });
        return;
      case 'opened':
        if (s.phase !== 'opening') return;
        if (s.precious && !event.beside)
          return this.lose(s, 'there is no room in /dev/shm to keep the guest meanwhile');
        s.accept = { type: 'accept', session: s.id, based: s.based, inbox: event.inbox, ram: event.ram };
        if (s.generation !== undefined) s.accept = { ...s.accept, generation: s.generation };
        if (s.epoch !== undefined) s.accept = { ...s.accept, epoch: s.epoch };
        this.advance(s, event.now);
        // A guest that cannot be kept is given up only for a source that lives now. After a pause of this process an offer may be
        // old, and the source and its guest gone: what says so comes behind it, and no other offer does.
        if (s.intact && !event.beside) return;
        s.phase = 'filling';
        this.out.push({ type: 'send', to: s.peer, message: s.accept });
        return;
      case 'progress':
        return this.advance(s, event.now);
      case 'outrun':
        return this.overwrite(s);
      case 'arrived':
        if (s.phase !== 'filling') return;
        s.phase = 'applying';
        s.op = event.op;
        s.intact = false;
        this.out.push({ type: 'apply', session: s.id, op: s.op });
        return;
      case 'applied':
        if (s.phase !== 'applying') return;
        s.phase = 'loading';
        this.out.push({ type: 'load', session: s.id, peer: s.peer, op: s.op });
        return;
      case 'loaded':
        if (s.phase !== 'loading') return;
        this.session = null;
        this.out.push({ type: 'close', session: s.id });
        return;
      case 'failed':
        return this.lose(s, event.why);
    }
  }

  private overwrite(s: Session): void {
    if (s.intact) this.out.push({ type: 'overwrite', session: s.id });
    s.intact = false;
  }

  private advance(s: Session, now: Milliseconds): void {
    s.deadline = memoryDeadline(this.options, now, this.setting.ramBytes());
  }

  private interrupt(s: Session, now: Milliseconds, reason: string): void {
    if (s.phase === 'interrupted') return;
    if (!s.initial || s.phase !== 'filling') return this.lose(s, reason);
    s.phase = 'interrupted';
    s.deadline = now + this.options.failingMs;
    this.out.push({ type: 'close', session: s.id }, abandon(s, reason), { type: 'trace', text: reason });
  }

  private lose(s: Session, reason: string): void {
    this.session = null;
    this.out.push(
      { type: 'close', session: s.id },
      { type: s.intact ? 'restore' : 'discard', session: s.id },
      abandon(s, reason),
      { type: 'trace', text: reason },
    );
  }
}
