/**
 * Runs all sessions of which this replica is the target, at most one of each kind. An offer that cannot be
 * handled yet is ignored, because the source repeats it.
 */
import type { Milliseconds, NodeId } from '../consensus/types.js';
import type { MessageOf, SessionKind } from '../wire/session-mail.js';
import type { SessionId } from '../wire/transfer-messages.js';
import { LastSyncTarget } from './last-sync.js';
import { ResyncTarget, type TargetStatus } from './resync-target.js';
import type { Session, SessionHost } from './session.js';
import type { SessionEffect, TargetEvent, TargetFacts, TargetSetting, TransferOptions } from './types.js';
import { VerifyTarget } from './verify.js';

export class TransferTarget implements SessionHost {
  readonly options: TransferOptions;
  readonly setting: TargetSetting;
  sessions: readonly Session[] = [];
  now: Milliseconds = 0;
  out: SessionEffect[] = [];
  private facts: TargetFacts = { view: 0, primary: null };
  /** The id of the last session of each kind, so that a delayed offer does not start it again. */
  private readonly last: Record<SessionKind, SessionId> = { resync: 0, verify: 0, 'last-sync': 0 };

  constructor(options: TransferOptions, setting: TargetSetting) {
    this.options = options;
    this.setting = setting;
  }

  get status(): TargetStatus | null {
    return this.resync ?? null;
  }

  step(event: TargetEvent, out: SessionEffect[]): void {
    this.now = event.now;
    this.out = out;
    if (event.type === 'tick') {
      this.facts = event;
      this.verification?.tick(event);
      return this.resync?.tick(event);
    }
    for (const session of this.sessions) session.handle(event);
    if (event.type !== 'mail') return;
    const { from, message } = event;
    if (message.type === 'last-sync') return this.onLastSyncOffer(from, message);
    if (!('view' in message) || from !== this.facts.primary || message.view !== this.facts.view) return;
    if (message.type === 'verify') this.onVerifyOffer(from, message);
    else this.onResyncOffer(from, message);
  }

  private get resync(): ResyncTarget | undefined {
    return this.sessions.find((one) => one instanceof ResyncTarget);
  }

  private get verification(): VerifyTarget | undefined {
    return this.sessions.find((one) => one instanceof VerifyTarget);
  }

  private onResyncOffer(from: NodeId, offer: MessageOf<'offer'>): void {
    // A resync offer means that the primary has aborted any verification. Ending that first resumes the guest
    // before the resync pauses it.
    this.verification?.end('a state transfer begins');
    if (offer.session <= this.last.resync || this.resync?.hasAll) return;
    const refuse = (reason: string): void => this.refuse('resync', from, offer.session, reason);
    const mismatch = this.mismatch('resync', offer);
    if (mismatch !== null) return refuse(mismatch);
    this.resync?.interrupt('another session begins');
    const continues = this.resync !== undefined;
    const guest = continues ? 'none' : this.setting.guest(from);
    if (guest === 'busy') return;
    if (guest === 'frozen') return refuse('its guest is frozen until it is discarded');
    if (offer.keep && guest !== 'live') return refuse('there is no guest that could be kept');
    this.add(new ResyncTarget(this, from, offer, guest === 'live')).start(continues);
  }

  private onVerifyOffer(from: NodeId, offer: MessageOf<'verify'>): void {
    if (offer.session <= this.last.verify) return;
    const why = this.facts.runs ? this.mismatch('verify', offer) : 'the guest here is not consistent';
    if (why !== null) return this.refuse('verify', from, offer.session, why);
    this.verification?.end('another session begins');
    this.add(new VerifyTarget(this, offer.session, from)).start(offer);
  }

  private onLastSyncOffer(from: NodeId, offer: MessageOf<'last-sync'>): void {
    if (offer.session === this.last['last-sync']) return;
    const running = this.sessions.find((one) => one instanceof LastSyncTarget);
    if (running?.peer === from) running.interrupt('another session begins');
    if (running !== undefined) return;
    const generation = this.setting.lastSyncBase?.(from, offer) ?? null;
    // Without a common generation the disks would have to be compared in full, which would take too long.
    if (generation === 0)
      this.refuse('last-sync', from, offer.session, 'the disks have no common generation');
    else if (generation !== null)
      this.add(new LastSyncTarget(this, offer.session, from)).start(offer, generation);
  }

  private mismatch(kind: SessionKind, offer: MessageOf<'offer' | 'verify'>): string | null {
    const machine = this.setting.machine(kind);
    if (machine === null) return 'no guest runs here';
    if (machine !== offer.machine) return `the machines differ: ${offer.machine}, and ${machine} here`;
    return this.setting.ramBytes() === offer.ramBytes ? null : 'the sizes of memory differ';
  }

  private refuse(kind: SessionKind, peer: NodeId, session: SessionId, reason: string): void {
    const message = { type: 'refuse', session, reason } as const;
    this.out.push({ type: 'send', message, kind, role: 'target', session, peer });
  }

  /** Adds a session. It replaces any other of its kind, which can only be an interrupted initial sync. */
  private add<Started extends Session>(session: Started): Started {
    this.last[session.kind] = session.id;
    this.sessions = [session, ...this.sessions.filter(({ kind }) => kind !== session.kind)];
    return session;
  }
}
