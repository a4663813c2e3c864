/**
 * The source of a verification: the primary, which compares its guest with one backup's on request.
 *
 *   idle -> opening -> offering (both look at their guests) -> syncing (vm-sync is in the log)
 *        -> pausing -> taking -> resuming -> comparing (both guests run again) -> idle
 *
 * Memory is digested while the guests run, and what they change meanwhile again while they stand still.
 * The two sides stand still each for itself, behind the same entry, and neither waits for the other before its guest
 * goes on.
 */
import { assert } from '../lib/assert.js';
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { View } from '../wire/viewstamp.js';
import { firstVerification, sessionId, sessionsPerView } from '../wire/transfer-messages.js';
import type { SessionId, TransferMessage } from '../wire/transfer-messages.js';
import { memoryDeadline } from './defaults.js';
import { concerns, sourceNoMore, SourceSession } from './session.js';
import type { PeerFacts } from '../backups/types.js';
import type { Done } from './session.js';
import type { TransferOptions } from './types.js';
import type { VerifyFindings, VerifySourceEffect, VerifySourceEvent } from './verify-types.js';

type Phase = 'syncing' | 'taking' | 'resuming' | 'comparing';

class Session extends SourceSession<Phase, Extract<TransferMessage, { type: 'verify' }>> {
  view: View = 0;
  looked = false;
}

export interface VerifySourceSetting {
  /** Fresh for each session. */
  readonly key: () => Uint8Array;
  readonly machine: () => string;
  readonly ramBytes: () => number;
}

export interface VerifyStatus {
  readonly session: SessionId;
  readonly peer: NodeId;
  readonly phase: string;
}

export class VerifySource {
  private readonly options: TransferOptions;
  private readonly setting: VerifySourceSetting;
  private session: Session | null = null;
  private view: View = 0;
  private count = firstVerification;
  private able = false;
  private peers: readonly PeerFacts[] = [];
  private out: VerifySourceEffect[] = [];

  constructor(options: TransferOptions, setting: VerifySourceSetting) {
    this.options = options;
    this.setting = setting;
  }

  get status(): VerifyStatus | null {
    const s = this.session;
    return s === null ? null : { session: s.id, peer: s.peer, phase: s.phase };
  }

  step(event: VerifySourceEvent, out: VerifySourceEffect[]): void {
    this.out = out;
    if (event.type === 'tick') return this.tick(event);
    if (event.type === 'request') return this.request(event.now, event.peer, event.transferring);
    const s = this.session;
    if (s === null || !concerns(s, event)) return;
    if ('session' in event) return this.progress(s, event);
    const why = s.endedBy(event);
    if (why !== null) return this.end(s, event.now, why, null);
    s.accepted ||= event.type === 'mail' && event.message.type === 'accept';
    this.propose(s, event.now);
  }

  private request(now: Milliseconds, peer: NodeId, transferring: boolean): void {
    const why = this.whyNot(peer, transferring);
    if (why !== null) {
      this.out.push({ type: 'refuse', peer, why });
      return;
    }
    const id = sessionId(this.view, ++this.count);
    this.session = new Session({ id, peer }, this.setting.key(), now, this.options);
    this.session.view = this.view;
    this.session.deadline = memoryDeadline(this.options, now, this.setting.ramBytes());
    const { id: session, key } = this.session;
    this.out.push({ type: 'open', role: 'source', session, peer, key, grant: new Uint8Array() });
  }

  private whyNot(peer: NodeId, transferring: boolean): string | null {
    if (!this.able) return "the primary's guest does not run now";
    if (this.session !== null) return 'another verification runs';
    if (transferring) return 'a state transfer runs';
    const facts = this.peers.find(({ node }) => node === peer);
    if (facts === undefined || !facts.reachable) return 'the replica is unreachable';
    if (!facts.whole) return 'its guest is not consistent';
    return this.count + 1 < sessionsPerView ? null : 'there were too many in this view';
  }

  private tick({ now, view, able, peers }: Extract<VerifySourceEvent, { type: 'tick' }>): void {
    this.peers = peers;
    this.able = able;
    if (view !== this.view) this.count = firstVerification;
    this.view = view;
    const s = this.session;
    if (s === null) return;
    const peer = peers.find(({ node }) => node === s.peer);
    if (!able || view !== s.view) return this.end(s, now, sourceNoMore, null);
    const why = s.whyStuck(now, peer) ?? (peer?.whole ? null : "the target's guest is no longer consistent");
    if (why !== null) return this.end(s, now, why, null);
    s.retryOffer(now, this.out);
  }

  /** Both have looked. */
  private propose(s: Session, now: Milliseconds): void {
    if (s.phase !== 'offering' || !s.accepted || !s.looked) return;
    s.phase = 'syncing';
    s.deadline = now + this.options.progressWaitMs;
    this.out.push({ type: 'propose', session: s.id });
  }

  private progress(s: Session, event: Extract<VerifySourceEvent, Done<string>>): void {
    const { now } = event;
    const session = s.id;
    switch (event.type) {
      case 'opened':
        if (s.phase === 'opening') this.offer(s, now, event.inbox);
        return;
      case 'held':
        if (s.phase === 'syncing') s.pause(event.op, now, this.out);
        return;
      case 'paused':
        if (s.phase === 'pausing') this.out.push({ type: 'collect', session });
        return;
      case 'collected':
        if (s.phase === 'offering') this.out.push({ type: 'look', session });
        if (s.phase === 'pausing') this.out.push({ type: 'save', session });
        return;
      case 'saved':
        if (s.phase !== 'pausing') return;
        s.phase = 'taking';
        this.out.push({ type: 'take', session });
        return;
      case 'taken':
        if (s.phase === 'offering') {
          s.looked = true;
          return this.propose(s, now);
        }
        if (s.phase !== 'taking') return;
        s.phase = 'resuming';
        this.out.push({ type: 'resume', session });
        return;
      case 'resumed':
        if (s.phase !== 'resuming') return;
        s.phase = 'comparing';
        s.resumed(now);
        s.deadline = now + this.options.progressWaitMs;
        return;
      case 'verified':
        if (s.phase === 'comparing') this.end(s, now, null, event.findings);
        return;
      case 'failed':
        return this.end(s, now, event.why, null);
    }
  }

  private offer(s: Session, now: Milliseconds, inbox: Uint8Array): void {
    const [machine, ramBytes] = [this.setting.machine(), this.setting.ramBytes()];
    s.deadline = memoryDeadline(this.options, now, ramBytes);
    s.sendOffer(
      { type: 'verify', session: s.id, view: s.view, machine, ramBytes, key: s.key, inbox },
      now,
      this.out,
    );
    this.out.push({ type: 'collect', session: s.id });
  }

  private end(s: Session, now: Milliseconds, why: string | null, findings: VerifyFindings | null): void {
    assert((why === null) === (findings !== null), 'a session has findings, or a reason for having none');
    this.session = null;
    const outcome = s.close(why, now, this.out);
    this.out.push({ type: 'record', record: { ...outcome, reason: 'verify', view: s.view, findings } });
  }
}
