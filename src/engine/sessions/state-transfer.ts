/**
 * All sessions of one replica: as their source, as a target, and verifications. The pure cores (src/transfer) decide;
 * their drivers turn each effect into one call, and what takes time comes back as an event with the session's number.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { ResyncQueue } from '../../backups/resync-queue.js';
import type { Availability } from '../../backups/plan.js';
import type { TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { SourceStatus } from '../../transfer/source-session.js';
import type { TargetStatus } from '../../transfer/target.js';
import type { Cause, PeerFacts, TransferReason } from '../../backups/types.js';
import type { TransferRecord } from '../../transfer/types.js';
import { mailTags } from '../../wire/engine-mail.js';
import { decodeTransfer, encodeTransfer } from '../../wire/transfer-messages.js';
import { PassiveGuest } from './passive-guest.js';
import { PauseTurns } from './pause-turns.js';
import type { SessionContext } from './session-context.js';
import { SourceDriver } from './source-driver.js';
import { TargetDriver } from './target-driver.js';
import type { StateTransferPorts } from './session-context.js';
import type { StateTransferOptions, TransferFacts } from '../types.js';
import { Verification } from './verification.js';

export class StateTransfer {
  readonly verification: Verification;
  readonly target: TargetDriver;
  private readonly source: SourceDriver;
  private readonly passive: PassiveGuest;
  private readonly options: StateTransferOptions;
  private readonly ports: StateTransferPorts;
  /** Work that no session may run beside: waiting for them to end, or under way. */
  private exclusive: ((guest: GuestRunner) => Promise<void>) | 'running' | null = null;
  private opening: { readonly session: number; readonly since: Milliseconds } | null = null;
  private stopped = false;

  constructor(options: StateTransferOptions, ports: StateTransferPorts) {
    this.options = options;
    this.ports = ports;
    this.passive = new PassiveGuest(options.files.state, ports);
    const context: SessionContext = {
      ...ports,
      passive: this.passive,
      turns: new PauseTurns((session) => ports.plane.transferSync(session)),
      send: (to, message) =>
        ports.plane.sendMail(to, Uint8Array.of(mailTags.transfer, ...encodeTransfer(message))),
      stopped: () => this.stopped,
    };
    this.source = new SourceDriver(options, context, () => this.verification.peer);
    this.target = new TargetDriver(
      options,
      context,
      () => this.exclusive !== null || this.passive.activating || ports.syncsDisks(),
    );
    this.verification = new Verification(options, ports.queue, {
      ...context,
      transferring: (peer) => this.sessions.some((one) => one.lane === 0 || one.peer === peer),
    });
  }

  /** Sessions of which this replica was the source, newest last. */
  get records(): TransferRecord[] {
    return this.source.records;
  }

  /** Those of which it is the source now, the oldest first. */
  get sessions(): SourceStatus[] {
    return this.source.core.running;
  }

  get sending(): SourceStatus | null {
    return this.sessions[0] ?? null;
  }

  get receiving(): TargetStatus | null {
    return this.target.core.status;
  }

  /** A session runs, or the guest is still being told something. */
  get active(): boolean {
    return this.inSession || this.ports.queue.busy;
  }

  get queue(): ResyncQueue {
    return this.source.core.queue;
  }

  stop(): void {
    this.stopped = true;
    this.source.stop();
    this.verification.stop();
  }

  /** Asks for a session with the member. One that runs already may do. */
  ask(peer: NodeId, reason: Cause, from = 0): void {
    this.source.step({ type: 'request', now: this.ports.now(), peer, reason, from });
  }

  /** Waits for a session that begins after this call. null: this replica is the source no more. */
  async request(peer: NodeId, reason: TransferReason, from = 0): Promise<TransferRecord | null> {
    const earlier = this.sessions.find((one) => one.peer === peer)?.session;
    const next = (): Promise<TransferRecord | null> => {
      const outcome = this.source.waiters.wait(peer);
      this.ask(peer, reason, from);
      return outcome;
    };
    const record = await next();
    return record !== null && record.session === earlier ? next() : record;
  }

  /** Ends this replica's sessions as a source, and then does `work`. Ignored while other such work is pending. */
  betweenSessions(work: (guest: GuestRunner) => Promise<void>): void {
    this.exclusive ??= work;
  }

  /** Makes a passive guest here run, unless a session is replacing it. */
  activate(why: string): void {
    if (this.receiving === null) this.passive.activate(why);
  }

  isFailing(peer: NodeId): boolean {
    return this.source.core.isFailing(peer, this.ports.now());
  }

  isOutpaced(peer: NodeId): boolean {
    return this.source.core.isOutpaced(peer, this.ports.now());
  }

  /** Whether output can wait for a checkpoint of this member. */
  availability({ node, reachable, ready, reserved, anyLane }: PeerFacts): Availability {
    const session = this.sessions.find(({ peer }) => peer === node);
    if (!reachable || (!ready && session === undefined)) return 'failed';
    if (this.isFailing(node)) return 'failed';
    // A member of protocol 10 also waits for whoever has the first lane.
    const ahead = session ?? this.sessions.find(({ lane }) => !anyLane && lane === 0);
    const long = (ahead?.full === true && this.ports.disks !== null) || ahead?.reason === 'fill';
    if (long && ahead.phase !== 'confirming') return 'resyncing';
    const examined = session?.reason === 'checked' || this.verification.sending?.peer === node;
    return reserved || examined ? 'reserved' : 'available';
  }

  /** For how long a session has been waiting for its lane to open; 0: none is. To be asked on every tick. */
  openingMs(now: Milliseconds): Milliseconds {
    const all = [...this.sessions, this.receiving, this.verification.sending, this.verification.receiving];
    const session = all.find((one) => one?.phase === 'opening')?.session;
    if (session !== this.opening?.session)
      this.opening = session === undefined ? null : { session, since: now };
    return now - (this.opening?.since ?? now);
  }

  tick(facts: TransferFacts): void {
    const { keeper } = this.ports;
    const now = this.ports.now();
    const { view, peers } = facts;
    const whole = keeper.runs && this.exclusive === null;
    const able = facts.leads && whole;
    const suspected = keeper.has('suspected');
    // Nobody else knows of the request.
    if (!facts.leads || !keeper.runs) this.source.waiters.dismiss();
    const primary = facts.leads ? null : facts.primary;
    const follows = primary !== null && primary !== this.options.core.self;
    // A guest that may hang must not replace one that does better. Beside a client that rightly waits, none does.
    const spared = peers
      .filter(({ ready, responsive }) =>
        facts.holdsBack ? ready : keeper.has('quiet') && responsive === true,
      )
      .map(({ node }) => node);
    this.verification.tick({ view, primary, able, whole, peers });
    this.source.step({ type: 'tick', now, view, peers, able, runs: whole, spared, suspected, follows });
    this.target.step({ type: 'tick', now, view, primary, sourceless: facts.sourceless ?? false });
    const work = this.exclusive;
    if (typeof work !== 'function' || this.inSession) return;
    // The work resumes the guest, which must have loaded its checkpoint by then, or be stopped.
    if (keeper.has('passive')) return this.activate('its disks change');
    this.exclusive = 'running';
    this.ports.queue.enqueue((guest) => work(guest).finally(() => (this.exclusive = null)));
  }

  onMail(from: NodeId, bytes: Uint8Array): void {
    const message = decodeTransfer(bytes);
    const now = this.ports.now();
    if (message === null) return this.ports.log('warn', 'malformed mail', { from });
    // The request is repeated.
    if (message.type === 'verify' && this.ports.keeper.has('passive'))
      return this.activate('it is to be verified');
    // A transfer that begins ends what was compared: that guest goes on before this one stands still.
    this.verification.onMail(from, message);
    this.source.step({ type: 'mail', now, from, message });
    this.target.step({ type: 'mail', now, from, message });
    if (this.receiving !== null) this.source.abortAll('this replica is being resynced itself');
  }

  onPeerDown(peer: NodeId): void {
    const now = this.ports.now();
    this.verification.onPeerDown(peer);
    this.source.step({ type: 'peer-down', now, peer });
    this.target.step({ type: 'peer-down', now, peer });
  }

  /** The guest has ended, or another one boots. */
  onGuestEnded(): void {
    this.source.abortAll("the source's guest has stopped");
    this.target.abort('the guest has ended');
    this.ports.queue.forgetBases();
  }

  onPlaneEvent(event: TransferPlaneEvent): void {
    // The data plane has forgotten what has changed.
    if (event.type === 'transfer-failed' && event.code === 'PAGE_SET') this.ports.queue.bases.clear();
    this.verification.onPlaneEvent(event);
    this.source.onPlaneEvent(event);
    this.target.onPlaneEvent(event);
  }

  /** A session has paused the guest here, or is about to. */
  get pauses(): boolean {
    const paused = this.sessions.some(({ phase }) =>
      ['pausing', 'final', 'sending', 'resuming'].includes(phase),
    );
    return paused || this.receiving !== null || this.verification.active;
  }

  get inSession(): boolean {
    return this.sending !== null || this.receiving !== null || this.verification.active;
  }
}
