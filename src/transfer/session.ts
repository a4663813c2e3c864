/**
 * What a resync and a verification share. The source opens a session, repeats its offer until the target accepts, and pauses its
 * guest behind a vm-sync. Each phase has a deadline. Either side may abort, and then resumes what it has paused.
 */
import type { PeerFacts } from '../backups/types.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { SessionId, TransferMessage } from '../wire/transfer-messages.js';
import type { Op } from '../wire/viewstamp.js';
import type { TransferOptions } from './types.js';

/** The outcome of one of a session's effects. */
export type Done<Type extends string, Fields = unknown> = Fields & {
  readonly type: Type;
  readonly now: Milliseconds;
  readonly session: SessionId;
};

export type PeerEvent =
  | {
      readonly type: 'mail';
      readonly now: Milliseconds;
      readonly from: NodeId;
      readonly message: TransferMessage;
    }
  /** The connection to the peer broke: what was posted on it is lost. */
  | { readonly type: 'peer-down'; readonly now: Milliseconds; readonly peer: NodeId };

export type Send = { readonly type: 'send'; readonly to: NodeId; readonly message: TransferMessage };

interface Effects {
  push(effect: Send | { readonly type: 'pause' | 'resume' | 'close'; readonly session: SessionId }): unknown;
}

interface Named {
  readonly id: SessionId;
  readonly peer: NodeId;
}

export const sourceNoMore = 'this replica is no longer the source';

export function concerns(s: Named, event: PeerEvent | Done<string>): boolean {
  if ('session' in event) return event.session === s.id;
  return event.type === 'mail'
    ? event.from === s.peer && event.message.session === s.id
    : event.peer === s.peer;
}

export function abandon({ id, peer }: Named, reason: string): Send {
  return { type: 'send', to: peer, message: { type: 'abandon', session: id, reason } };
}

/** Why a target with this guest refuses the offer; null: it fits. */
export function whyUnfit(
  offer: { readonly machine: string; readonly ramBytes: number },
  machine: string | null,
  ramBytes: number,
): string | null {
  if (machine === null) return 'no guest runs here';
  if (machine !== offer.machine) return `the machines differ: ${offer.machine}, and ${machine} here`;
  return ramBytes === offer.ramBytes ? null : 'the sizes of memory differ';
}

/** The source's end. */
export class SourceSession<Phase extends string, Offer extends TransferMessage> {
  readonly id: SessionId;
  readonly peer: NodeId;
  readonly key: Uint8Array;
  readonly startedAt: Milliseconds;
  phase: Phase | 'opening' | 'offering' | 'pausing' = 'opening';
  /** When it is aborted if nothing happens. */
  deadline: Milliseconds = Infinity;
  offer: Offer | null = null;
  accepted = false;
  /** Of the vm-sync; 0: delivery has not stopped behind one. */
  op: Op = 0;
  private offeredAt: Milliseconds = 0;
  /** null: the guest runs. */
  private pausedAt: Milliseconds | null = null;
  private pauseMs: Milliseconds = 0;
  private readonly options: TransferOptions;

  constructor({ id, peer }: Named, key: Uint8Array, now: Milliseconds, options: TransferOptions) {
    this.id = id;
    this.peer = peer;
    this.key = key;
    this.startedAt = now;
    this.options = options;
  }

  sendOffer(offer: Offer, now: Milliseconds, out: Effects): void {
    this.phase = 'offering';
    this.offer = offer;
    this.offeredAt = now;
    out.push({ type: 'send', to: this.peer, message: offer });
  }

  retryOffer(now: Milliseconds, out: Effects): void {
    if (this.phase === 'offering') this.repeatOffer(now, this.options.offerRetryMs, out);
  }

  repeatOffer(now: Milliseconds, everyMs: Milliseconds, out: Effects): void {
    if (this.offer === null || now < this.offeredAt + everyMs) return;
    this.offeredAt = now;
    out.push({ type: 'send', to: this.peer, message: this.offer });
  }

  /** Why the target has ended it; null: this event does not say so. */
  endedBy(event: PeerEvent): string | null {
    if (event.type === 'peer-down') return 'its connection broke';
    const { message } = event;
    return message.type === 'refuse' || message.type === 'abandon'
      ? `the target aborted it: ${message.reason}`
      : null;
  }

  /** null: it can go on. */
  whyStuck(now: Milliseconds, peer: PeerFacts | undefined): string | null {
    if (peer?.reachable !== true) return 'the target is unreachable';
    return now >= this.deadline ? `nothing happened while ${this.phase}` : null;
  }

  pause(op: Op, now: Milliseconds, out: Effects): void {
    this.phase = 'pausing';
    this.op = op;
    this.pausedAt = now;
    this.deadline = now + this.options.pauseMaxMs;
    out.push({ type: 'pause', session: this.id });
  }

  resumed(now: Milliseconds): void {
    this.pauseMs = now - (this.pausedAt ?? now);
    this.pausedAt = null;
  }

  /** `why`: it is aborted; null: it has succeeded. */
  close(why: string | null, now: Milliseconds, out: Effects): Outcome {
    assert(why !== '', 'a session is aborted for a reason');
    const { id: session, peer, op, startedAt } = this;
    if (this.pausedAt !== null) {
      out.push({ type: 'resume', session });
      this.resumed(now);
    }
    out.push({ type: 'close', session });
    if (why !== null && this.offer !== null) out.push(abandon(this, why));
    return {
      session,
      peer,
      ok: why === null,
      why: why ?? '',
      op,
      startedAt,
      durationMs: now - startedAt,
      pauseMs: this.pauseMs,
    };
  }
}

/** What became of a session, kept for operators. */
export interface Outcome {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly ok: boolean;
  /** Why it was aborted; empty if it was not. */
  readonly why: string;
  /** Of the vm-sync behind which both guests were paused; 0: it did not get so far. */
  readonly op: Op;
  readonly startedAt: Milliseconds;
  readonly durationMs: Milliseconds;
  /** How long the source's guest was paused. */
  readonly pauseMs: Milliseconds;
}
