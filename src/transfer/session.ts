/**
 * The state machine that all sessions share: resyncs, verifications, and the final disk resyncs after a
 * shutdown (`last-sync`).
 *
 * The source opens a session, and repeats its offer until the target accepts. Each phase has a deadline.
 * Either side may abort, and then resumes the guest if it has paused it, and notifies the other side. Each
 * kind of session adds its own phases between the acceptance and the end.
 */
import type { PeerFacts } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { MessageOf, SessionKind, SessionMessage } from '../wire/session-mail.js';
import type { SessionId } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';
import type {
  Answer,
  CommonStep,
  GuestStep,
  Outcome,
  SessionEffect,
  SessionEvent,
  SourceFacts,
  SourceSetting,
  TransferOptions,
} from './types.js';

export const whyNoLongerSource = 'this replica is no longer the source';

/** What a session needs from the core that runs it. `now` and `out` belong to the current event. */
export interface SessionHost {
  readonly options: TransferOptions;
  readonly setting: { readonly ramBytes: () => number };
  readonly now: Milliseconds;
  readonly out: SessionEffect[];
  sessions: readonly Session[];
}

export interface SessionStatus {
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly phase: string;
}

export abstract class Session<
  Phase extends string = string,
  Step = unknown,
  Host extends SessionHost = SessionHost,
> {
  abstract readonly kind: SessionKind;
  abstract readonly role: 'source' | 'target';
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly startedAt: Milliseconds;
  phase: Phase | 'opening' | 'pausing' = 'opening';
  /** The op of the `vm-sync` log entry at which this session pauses the guest; 0: not reached yet. */
  op: Op = 0;
  protected readonly host: Host;
  /** When the session is aborted unless it makes progress. */
  protected deadline: Milliseconds = Infinity;
  protected pauseMs: Milliseconds = 0;
  /** When the session paused the guest; null: the guest is not paused by this session. */
  private pausedAt: Milliseconds | null = null;

  constructor(host: Host, id: SessionId, peer: NodeId) {
    this.host = host;
    this.id = id;
    this.peer = peer;
    this.startedAt = host.now;
  }

  /** Ignores events of other sessions and peers. */
  handle(event: SessionEvent): void {
    if (event.type === 'peer-down') {
      if (event.peer === this.peer) this.onDisconnect();
    } else if (event.type === 'mail') {
      if (event.from === this.peer && event.message.session === this.id) this.onMessage(event.message);
    } else if (event.session === this.id) {
      if (event.type === 'failed') this.end(event.why);
      else this.onAnswer(event);
    }
  }

  /** Ends the session. `why` is the reason for an abort; null: the session has succeeded. */
  end(why: string | null): void {
    this.host.sessions = this.host.sessions.filter((one) => one !== this);
    if (this.pausedAt !== null) {
      this.emit({ type: 'resume' });
      this.resumed();
    }
    this.emit({ type: 'close' });
    this.onClosed?.(why);
    if (why !== null) this.abandon(why);
    this.onEnded(why);
  }

  emit(step: CommonStep | GuestStep | Step): void {
    const { kind, role, id: session, peer } = this;
    this.host.out.push({ ...step, kind, role, session, peer } as SessionEffect);
  }

  pause(op: Op): void {
    this.phase = 'pausing';
    this.op = op;
    this.pausedAt = this.host.now;
    this.allow('pauseMaxMs');
    this.emit({ type: 'pause' });
  }

  resumed(): void {
    this.pauseMs = this.host.now - (this.pausedAt ?? this.host.now);
    this.pausedAt = null;
  }

  /** Sets the deadline to the named timeout from now. */
  allow(timeout: 'offerWaitMs' | 'progressWaitMs' | 'pauseMaxMs' | 'failingMs'): void {
    this.deadline = this.host.now + this.host.options[timeout];
  }

  /**
   * Sets the deadline for a step that may have to read all of the guest's memory, and `moreBytes` besides.
   */
  protected allowScan(moreBytes = 0): void {
    this.allow('progressWaitMs');
    this.deadline += (this.host.setting.ramBytes() + moreBytes) / this.host.options.slowestBytesPerMs;
  }

  protected get timeout(): string | null {
    return this.host.now >= this.deadline ? `nothing happened while ${this.phase}` : null;
  }

  protected abandon(reason: string): void {
    this.emit({ type: 'send', message: { type: 'abandon', session: this.id, reason } });
  }

  protected abstract onAnswer(answer: Answer): void;
  protected abstract onMessage(message: SessionMessage): void;
  protected abstract onDisconnect(): void;
  /** Called when the session ends, before the peer is notified of an abort. */
  protected onClosed?(why: string | null): void;
  protected abstract onEnded(why: string | null): void;
}

export interface SourceHost extends SessionHost {
  readonly setting: SourceSetting;
  readonly facts: SourceFacts;
}

export abstract class SourceSession<
  Phase extends string,
  Step,
  Host extends SourceHost = SourceHost,
> extends Session<Phase | 'offering', Step, Host> {
  readonly role = 'source';
  protected readonly key = this.host.setting.key();
  protected abstract offer: SessionMessage | null;
  protected accepted = false;
  private offeredAt: Milliseconds = -Infinity;

  protected get target(): PeerFacts | undefined {
    return this.host.facts.peers.find(({ node }) => node === this.peer);
  }

  /**
   * Aborts the session or repeats its offer, if either is due. `objection` is a reason to abort that is
   * specific to the kind of session. Returns whether the session continues.
   */
  protected supervise(reachable: boolean, objection: string | null = null): boolean {
    const why = reachable ? (this.timeout ?? objection) : 'the target is unreachable';
    if (why !== null) this.end(why);
    else if (this.phase === 'offering') this.sendOffer();
    return why === null;
  }

  /**
   * Sends the message that offers this session to the target, unless it was sent within the last `everyMs`.
   */
  protected sendOffer(everyMs = this.host.options.offerRetryMs): void {
    if (this.offer === null || this.host.now < this.offeredAt + everyMs) return;
    this.offeredAt = this.host.now;
    this.emit({ type: 'send', message: this.offer });
  }

  protected onMessage(message: SessionMessage): void {
    if (message.type === 'refuse' || message.type === 'abandon')
      return this.end(`the target aborted it${message.reason && `: ${message.reason}`}`);
    if (message.type !== 'accept' || this.phase !== 'offering') return;
    this.accepted = true;
    this.onAccept(message);
  }

  protected onDisconnect(): void {
    this.end('its connection broke');
  }

  protected override abandon(reason: string): void {
    if (this.offer !== null) super.abandon(reason);
  }

  protected outcome(why: string | null): Outcome {
    assert(why !== '', 'a session is aborted for a reason');
    const { id: session, peer, op, startedAt, pauseMs } = this;
    const durationMs = this.host.now - startedAt;
    return { session, peer, ok: why === null, why: why ?? '', op, startedAt, durationMs, pauseMs };
  }

  protected abstract onAccept(accept: MessageOf<'accept'>): void;
}

export abstract class TargetSession<
  Phase extends string,
  Step,
  Host extends SessionHost = SessionHost,
> extends Session<Phase, Step, Host> {
  readonly role = 'target';
  protected accept: MessageOf<'accept'> | null = null;

  /** Whether all data has arrived, so that the session no longer needs its source. */
  get hasAll(): boolean {
    return this.phase === 'applying' || this.phase === 'loading';
  }

  /** Called when the source no longer runs this session. Aborts it, unless all data has arrived. */
  interrupt(why: string): void {
    if (!this.hasAll) this.end(why);
  }

  protected onMessage(message: SessionMessage): void {
    if (message.type === 'abandon') this.interrupt(`the source aborted it: ${message.reason}`);
    else if ('key' in message) this.answerOffer();
  }

  protected onDisconnect(): void {
    this.interrupt('the connection to the source broke');
  }

  protected answerOffer(): void {
    if (this.accept !== null) this.emit({ type: 'send', message: this.accept });
  }
}
