/**
 * Drives all sessions (resyncs and verifications) of a replica. The pure cores in src/transfer decide. The
 * driver carries out the steps that all kinds of session share, and passes the rest to the `*-steps.ts` of
 * the kind. The result of an asynchronous step returns to the cores as an `Answer` with the session's id.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import type { SessionQueue } from '../../backups/session-queue.js';
import type { TransferOpen, TransferPlaneEvent } from '../../ports/data-plane.js';
import type { GuestRunner } from '../../ports/guest.js';
import type { RepairEvent } from '../../ports/stream.js';
import type { SourceStatus } from '../../transfer/resync-source.js';
import type { Cause } from '../../backups/types.js';
import type { TargetStatus } from '../../transfer/resync-target.js';
import type { Session, SessionStatus } from '../../transfer/session.js';
import { TransferSource } from '../../transfer/source.js';
import { TransferTarget } from '../../transfer/target.js';
import type {
  Answer,
  EffectOf,
  OpenStep,
  RequestScope,
  SessionEffect,
  SessionEvent,
  SessionRequest,
  TransferRecord,
  VerifyRecord,
} from '../../transfer/types.js';
import { assert } from '../../lib/assert.js';
import { messageOf } from '../../lib/errors.js';
import { decodeSessionMail, encodeSessionMail, noGrant, type SessionKind } from '../../wire/session-mail.js';
import type { SessionId } from '../../wire/transfer-messages.js';
import { LastSyncSteps, sizesOf } from './last-sync-steps.js';
import { Repairs } from './repairs.js';
import { ResyncSourceSteps } from './resync-source-steps.js';
import { ResyncTargetSteps } from './resync-target-steps.js';
import { findingsOf, type VerifyOutcome, VerifySteps } from './verify-steps.js';
import { PauseTurns } from './pause-turns.js';
import type { SessionContext, SessionPorts } from './session-context.js';
import type { StateTransferOptions, TransferFacts } from '../types.js';

interface ExclusiveWork {
  readonly run: (guest: GuestRunner) => Promise<void>;
  readonly isDue: () => boolean;
}

export class SessionDriver implements SessionContext {
  readonly options: StateTransferOptions;
  followed: NodeId | null = null;
  readonly turns: PauseTurns;
  readonly target: ResyncTargetSteps;
  readonly repairs: Repairs;
  private readonly source: ResyncSourceSteps;
  private readonly verification: VerifySteps;
  /** null: this member has no disks. */
  private readonly lastSync: LastSyncSteps | null;
  private readonly cores: { readonly source: TransferSource; readonly target: TransferTarget };
  private readonly ports: SessionPorts;
  /**
   * Work that must not overlap a session: the work while it waits, and then `running`.
   */
  private exclusive: ExclusiveWork | 'running' | null = null;
  private opening: { readonly session: number; readonly since: Milliseconds } | null = null;
  private stopped = false;

  constructor(options: StateTransferOptions, ports: SessionPorts) {
    this.options = options;
    this.ports = ports;
    const { plane, guest, queue, disks } = ports;
    this.turns = new PauseTurns((session) => plane.transferSync(session));
    this.source = new ResyncSourceSteps(this, ports);
    this.target = new ResyncTargetSteps(this, ports);
    this.verification = new VerifySteps(this, ports);
    this.lastSync = disks && queue.generations && new LastSyncSteps(this, ports, disks, queue.generations);
    const ramBytes = (): number => guest?.ramBytes ?? 0;
    const machine = (kind: SessionKind): string | null =>
      guest && (kind === 'verify' ? options.machine : ports.describeMachine());
    this.repairs = new Repairs({
      ...ports,
      machine: () => machine('resync'),
      isBusyWith: (peer) =>
        this.exclusive !== null ||
        this.cores.target.sessions.length > 0 ||
        this.cores.source.sessions.some((one) => one.peer === peer),
      mayOverwrite: (peer) => {
        const { canBeSource, suspected = false, spared = [] } = this.cores.source.facts;
        return canBeSource && !suspected && !spared.includes(peer);
      },
      isStalled: () => this.target.stalled,
    });
    const source = new TransferSource(options.core, {
      key: options.key,
      machine: (kind) => machine(kind) ?? '',
      ramBytes,
      baseOf: (peer) => queue.bases.get(peer) ?? 0,
      changedSince: (peer) => queue.changedSince(peer),
      lineageFor: () => queue.generations?.lineage ?? null,
      streamFor: (peer) => ({ passive: ports.wantsPassive(peer), epochs: plane.progress().stream.lineage }),
      disks: () => ({ sizes: sizesOf(guest), lineage: queue.generations?.lineage ?? [] }),
    });
    const target = new TransferTarget(options.core, {
      machine,
      ramBytes,
      guest: () =>
        this.exclusive !== null || this.find('last-sync', 'target') ? 'busy' : this.target.guestFor(),
      reserving: () => guest?.reserving === true,
      lastSyncBase: (peer, offer) => (this.active ? null : (this.lastSync?.baseFor(peer, offer) ?? null)),
    });
    this.cores = { source, target };
  }

  get verifications(): VerifyRecord[] {
    return this.verification.records;
  }

  /** Resyncs of which this replica was the source, newest last. */
  get records(): TransferRecord[] {
    return this.source.records;
  }

  /** The running resyncs of which this replica is the source, oldest first. */
  get sessions(): SourceStatus[] {
    return this.cores.source.running;
  }

  get sending(): SourceStatus | null {
    return this.sessions[0] ?? null;
  }

  get receiving(): TargetStatus | null {
    return this.cores.target.status;
  }

  /** Whether a session is running, or the guest's command queue is still busy. */
  get active(): boolean {
    return this.inSession || this.ports.queue.busy;
  }

  get queue(): SessionQueue {
    return this.cores.source.queue;
  }

  find(kind: SessionKind, role: Session['role']): SessionStatus | null {
    return this.cores[role].sessions.find((one) => one.kind === kind) ?? null;
  }

  stop(): void {
    this.stopped = true;
    this.source.stop();
    this.verification.settle(null);
  }

  /** Requests a session with the peer. A session that is already running may satisfy the request. */
  ask(peer: NodeId, cause: SessionRequest['cause'], scope: RequestScope = {}): void {
    this.step(this.cores.source, { type: 'request', now: this.ports.now(), peer, cause, ...scope });
  }

  /**
   * Requests a resync, and waits for one that begins after this call. null: this replica is no longer the
   * source.
   */
  async request(peer: NodeId, cause: Cause, scope: RequestScope = {}): Promise<TransferRecord | null> {
    const earlier = this.sessions.find((one) => one.peer === peer)?.session;
    const next = (): Promise<TransferRecord | null> => {
      const outcome = this.source.waiters.wait(peer);
      this.ask(peer, cause, scope);
      return outcome;
    };
    const record = await next();
    return record !== null && record.session === earlier ? next() : record;
  }

  /**
   * Compares the local guest with the peer's. Waits for a running resync first, and is refused if that takes
   * longer than `progressWaitMs`.
   */
  verify(peer: NodeId): Promise<VerifyOutcome> {
    return new Promise((resolve) => {
      if (this.stopped) return resolve(null);
      if (this.verification.waiting !== null) return resolve({ refused: 'another verification runs' });
      this.verification.waiting = resolve;
      this.ask(peer, 'verify');
    });
  }

  abort(kind: SessionKind, role: Session['role'], why: string): void {
    for (const session of this.cores[role].sessions)
      if (session.kind === kind) this.answer(session.id, { type: 'failed', why });
  }

  /**
   * Ends the sessions of which this replica is the source, and runs `work` once `isDue` holds. No session
   * begins until the result has settled.
   */
  betweenSessions(work: ExclusiveWork['run'], isDue: ExclusiveWork['isDue']): Promise<void> {
    assert(this.exclusive === null, 'the machine has one change at a time');
    return new Promise((resolve, reject) => {
      const run = (guest: GuestRunner): Promise<void> =>
        work(guest)
          .finally(() => (this.exclusive = null))
          .then(resolve, reject);
      this.exclusive = { run, isDue };
    });
  }

  /** Activates the local guest if it is passive, unless a resync is replacing it. */
  activate(why: string): void {
    if (this.receiving === null) this.target.passive.activate(why);
  }

  isFailing(peer: NodeId): boolean {
    return this.cores.source.isFailing(peer, this.ports.now());
  }

  isOutpaced(peer: NodeId): boolean {
    return this.cores.source.isOutpaced(peer, this.ports.now());
  }

  /**
   * Returns how long a session has been waiting for its slot in the data plane to open; 0: none is waiting.
   * Call it on every tick.
   */
  openingMs(now: Milliseconds): Milliseconds {
    const { source, target } = this.cores;
    const all = [
      ...source.resyncs,
      target.status,
      this.find('verify', 'source'),
      this.find('verify', 'target'),
    ];
    const session = all.find((one) => one?.phase === 'opening')?.id;
    if (session !== this.opening?.session)
      this.opening = session === undefined ? null : { session, since: now };
    return now - (this.opening?.since ?? now);
  }

  tick(facts: TransferFacts): void {
    const { keeper } = this.ports;
    const now = this.ports.now();
    const { view, peers } = facts;
    const runs = keeper.runs && this.exclusive === null;
    // A passive guest is not marked as having the VM's state, and must not replace a guest that is
    // (src/guest/adoption.ts).
    const canBeSource = facts.leads && runs && !keeper.has('passive');
    const suspected = keeper.has('suspected');
    // Release the callers that wait for a resync: no other replica knows of their requests.
    if (!facts.leads || !keeper.runs) this.source.waiters.dismiss();
    const primary = facts.leads ? null : facts.primary;
    this.followed = primary;
    // Choose the peers that no resync may overwrite. Before a leadership transfer, these are all running
    // guests. Otherwise a guest that may be hung (`quiet`) must not overwrite a responsive one. If a request
    // legitimately takes long, no peer is responsive, so none is spared.
    const spared = peers
      .filter(({ running, responsive }) =>
        facts.holdsBack ? running : keeper.has('quiet') && responsive === true,
      )
      .map(({ node }) => node);
    const { sourceless = false, differing = [] } = facts;
    this.step(this.cores.source, {
      type: 'tick',
      now,
      view,
      peers,
      canBeSource,
      runs,
      spared,
      suspected,
      differing,
    });
    this.step(this.cores.target, { type: 'tick', now, view, primary, runs, sourceless });
    this.endRepair();
    const work = this.exclusive;
    if (work === null || work === 'running' || this.inSession) return;
    // The work resumes the guest, so a passive guest must first load its checkpoint, or be stopped.
    if (keeper.has('passive')) return this.activate('its machine changes');
    if (!work.isDue()) return;
    this.exclusive = 'running';
    this.ports.queue.enqueue(work.run);
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    const message = decodeSessionMail(bytes);
    const now = this.ports.now();
    if (message === null) return this.ports.log('warn', 'malformed control message', { from });
    // The source repeats its request. It ends a repair by itself, and a passive guest is activated first.
    if (message.type === 'verify' && (this.repairs.isPausing || this.ports.keeper.isRepaired)) return;
    if (message.type === 'verify' && this.ports.keeper.has('passive'))
      return this.activate('it is to be verified');
    this.dispatch({ type: 'mail', now, from, message });
    if (this.receiving !== null) this.abort('resync', 'source', 'this replica is being resynced itself');
  }

  onPeerDown(peer: NodeId): void {
    this.dispatch({ type: 'peer-down', now: this.ports.now(), peer });
  }

  /** Called when the local guest has stopped, or a new one boots. */
  onGuestEnded(): void {
    this.abort('resync', 'source', "the source's guest has stopped");
    this.abort('resync', 'target', 'the guest has ended');
    this.ports.queue.forgetBases();
  }

  onPlaneEvent(event: TransferPlaneEvent): void {
    // The data plane has lost track of the dirty pages, so no resync can start from an earlier checkpoint.
    if (event.type === 'transfer-failed' && event.code === 'PAGE_SET') this.ports.queue.bases.clear();
    for (const steps of [this.lastSync, this.target]) steps?.observe(event);
    const answer = answerOf(event);
    if (answer !== null) this.answer(event.session, answer);
  }

  onRepairEvent(event: RepairEvent): void {
    this.repairs.onEvent(event);
    this.endRepair();
  }

  /** Whether a session has paused the local guest, or is about to. */
  get pauses(): boolean {
    const paused = this.repairs.isPausing || this.sessions.some(({ phase }) => phase === 'pausing');
    return paused || this.receiving !== null || this.verifies;
  }

  /** Whether received data may currently be being applied to the guest or its disks. */
  get applies(): boolean {
    const phase = this.receiving?.phase;
    return phase === 'applying' || phase === 'loading' || this.find('last-sync', 'target') !== null;
  }

  /** Whether a resync or a verification is running. */
  get inSession(): boolean {
    return this.sending !== null || this.receiving !== null || this.verifies;
  }

  /**
   * Some session has steps that only a tick starts. The first round of an initial sync has none: it can take
   * minutes, and frequent ticks would take its CPU.
   */
  get needsTicks(): boolean {
    const { receiving } = this;
    const copies = ({ reason, phase, rounds }: SourceStatus): boolean =>
      reason === 'fill' && rounds <= 1 && (phase === 'offering' || phase === 'copying');
    const receives = receiving?.initial === true && ['preparing', 'filling'].includes(receiving.phase);
    return this.verifies || !this.sessions.every(copies) || (receiving !== null && !receives);
  }

  get verifies(): boolean {
    return this.find('verify', 'source') !== null || this.find('verify', 'target') !== null;
  }

  isCurrent(session: SessionId): boolean {
    return !this.stopped && this.cores.target.sessions.some(({ id }) => id === session);
  }

  answer(session: SessionId, answer: Answer): void {
    this.dispatch({ ...answer, now: this.ports.now(), session });
  }

  withGuest(session: SessionId, work: (guest: GuestRunner) => Promise<Answer | null>): void {
    this.ports.queue.enqueue(async (guest) => {
      try {
        const answer = await work(guest);
        if (answer !== null) this.answer(session, answer);
      } catch (error) {
        this.answer(session, { type: 'failed', why: messageOf(error) });
      }
    });
  }

  open(
    { session, peer, role, key, grant = noGrant }: EffectOf<OpenStep>,
    fields: Partial<TransferOpen>,
  ): void {
    const { plane, guest, disks } = this.ports;
    const { inbox, state } = this.options.files;
    guest?.restoreRamPath?.();
    plane.transferOpen({
      session,
      peer,
      role,
      key,
      grant,
      ram: guest?.ramPath ?? '',
      ramBytes: guest?.ramBytes ?? 0,
      disks: guest?.disks ?? [],
      inbox: fields.lane ? `${inbox}${fields.lane}` : inbox,
      state,
      beside: '',
      based: false,
      verify: false,
      pageRuns: true,
      intents: disks?.intents,
      ...fields,
    });
  }

  /** Also at each tick, since an activation may fail, or have to wait for a resync that is then aborted. */
  private endRepair(): void {
    if (this.repairs.isOver) this.activate('its repair is over');
  }

  private dispatch(event: SessionEvent): void {
    this.step(this.cores.source, event);
    this.step(this.cores.target, event);
  }

  private step<Event>(core: { step(event: Event, out: SessionEffect[]): void }, event: NoInfer<Event>): void {
    if (this.stopped) return;
    const effects: SessionEffect[] = [];
    core.step(event, effects);
    for (const effect of effects) this.carryOut(effect);
  }

  private carryOut(effect: SessionEffect): void {
    const { plane, queue } = this.ports;
    const { session } = effect;
    if (effect.type === 'open')
      assert(this.exclusive !== 'running', 'no session opens while the machine changes');
    if ((effect.type === 'pause' || effect.type === 'capture') && effect.role === 'source')
      assert(this.turns.has(session), 'one session at a time pauses the guest');
    switch (effect.type) {
      case 'send':
        return plane.sendMail(effect.peer, encodeSessionMail(effect.kind, effect.message));
      case 'attach':
        return plane.transferAttach(session, effect.inbox, effect.ram);
      case 'limit-disks':
        if (queue.generations === null) return;
        return plane.transferLimitDisks(session, queue.generations.changedSince(effect.generation));
      case 'round':
        return plane.transferRound(session, effect.round, effect.pages, effect.final);
      case 'propose':
        return this.turns.ask(session);
      case 'close':
        plane.transferClose(session);
        return this.turns.end(session);
      case 'trace':
        return this.ports.log('info', effect.text);
      default:
        if (effect.kind === 'verify') return this.verification.carryOut(effect);
        if (effect.kind === 'last-sync') return this.lastSync?.carryOut(effect);
        return effect.role === 'source' ? this.source.carryOut(effect) : this.target.carryOut(effect);
    }
  }
}

/**
 * Converts a data plane event into an answer for the cores, mostly of the same name. null: no core needs it.
 */
function answerOf(event: TransferPlaneEvent): Answer | null {
  switch (event.type) {
    case 'transfer-installed':
      return null;
    case 'transfer-round':
      return { ...event, type: 'round-done' };
    case 'transfer-verified':
      return { type: 'verified', findings: findingsOf(event.report) };
    default:
      return { ...event, type: event.type.slice('transfer-'.length) } as Unprefixed<typeof event>;
  }
}

type Unprefixed<Event> = Event extends { readonly type: `transfer-${infer Type}` }
  ? Omit<Event, 'type'> & { readonly type: Type }
  : never;
