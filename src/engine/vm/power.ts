/**
 * Handles resets, power-offs and shutdowns. The primary turns each into a log entry that halts the VM, which
 * stops the guests of all members.
 */
import type { Milliseconds } from '../../consensus/types.js';
import {
  decideDisruption,
  type DisruptionRecord,
  type PowerReason,
  type RecordDisruption,
} from '../../guest/disruptions.js';
import { desiredIn, type PowerOrder } from '../../guest/record.js';
import type { DesiredState, HaltCause } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { Boots, LeadingFacts } from './boots.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';
import { type Roster, stayingInSync } from './roster.js';
import type { ChangeOutcome, SharedRecord } from '../members/shared-record.js';
import type { EngineOptions, EnginePorts } from '../types.js';

export interface PowerPorts extends Pick<EnginePorts, 'announce'> {
  readonly keeper: Pick<GuestKeeper, 'state' | 'history' | 'runs' | 'has' | 'send'>;
  readonly queue: Pick<GuestQueue, 'enqueue'>;
  readonly roster: Pick<Roster, 'holders' | 'isReachable'>;
  readonly boots: Pick<Boots, 'expect'>;
  readonly record: Pick<SharedRecord, 'current' | 'commit' | 'propose'>;
  readonly recordDisruption: RecordDisruption;
}

/** An operator's order to reboot or reset the VM. It applies to one boot, and expires with the view. */
export interface RestartOrder {
  readonly how: 'reboot' | 'reset';
  readonly view: View;
  readonly bootOp: Op;
  readonly until: Milliseconds;
}

export class Power {
  private readonly options: EngineOptions;
  private readonly ports: PowerPorts;
  private cause: HaltCause | null = null;
  private orders = 0;
  /** The power order, and since when this primary has acted on it. */
  private current: { readonly order: PowerOrder; readonly since: Milliseconds } | null = null;
  /** The decision that was journaled last. A press and a proposal are repeated until they take effect. */
  private journaled = '';
  private restartOrder: RestartOrder | null = null;
  private pressed = { bootOp: 0, againAt: 0 };
  private departsUntil: Milliseconds = -Infinity;
  /** The earliest time for the next proposal. A proposal may be dropped, and is then repeated. */
  private proposeAt: Milliseconds = 0;

  constructor(options: EngineOptions, ports: PowerPorts) {
    this.options = options;
    this.ports = ports;
  }

  get lastHalt(): HaltCause | null {
    return this.cause;
  }

  /** Whether the order in the record cuts the power of a guest that does not shut down. */
  get cuts(): boolean {
    return this.ports.record.current.power.graceMs !== bounds.neverMs;
  }

  desired(view: View): DesiredState {
    return desiredIn(this.ports.record.current, view);
  }

  /**
   * Records that this replica is about to stop, and must not boot a guest. This expires unless it is
   * repeated.
   */
  depart(now: Milliseconds): void {
    this.departsUntil = now + bounds.departureLapseMs;
  }

  isDeparting(now: Milliseconds): boolean {
    return now < this.departsUntil;
  }

  /**
   * Commits the desired power state, on the primary of `view`. An order of `down` leaves a VM that has
   * powered itself off `stopped`.
   */
  order(
    desired: 'running' | 'down',
    graceMs: Milliseconds,
    view: View,
    by: 'operator' | 'host-shutdown' = 'operator',
  ): Promise<ChangeOutcome> {
    const { record } = this.ports;
    if (desired === 'down' && this.desired(view) === 'stopped') return Promise.resolve('done');
    // The guest may still act on an earlier press.
    const pressed = by === 'host-shutdown' || (desired === 'running' && this.isPressRecorded);
    return record.commit({ power: this.next(view, desired, graceMs, pressed) }, view);
  }

  /** Orders a restart, on the primary. A reset overrides a reboot in progress, but not the reverse. */
  restart(order: RestartOrder): void {
    const { how, view, bootOp } = this.restartOrder ?? {};
    if (how !== 'reset' || view !== order.view || bootOp !== order.bootOp || order.how === 'reset')
      this.restartOrder = order;
  }

  /**
   * Shuts the local guest down without a majority, because its host shuts down. The reason stays with the
   * guest until the cluster record has it. It may be called on every tick.
   */
  shutDownAlone(now: Milliseconds): void {
    this.ports.keeper.send({ type: 'power-button', unrecorded: true });
    // No failover is possible now. If a majority returns first, `decide` keeps the press from it.
    this.press(now, { cause: 'host-shutdown', inSync: [] });
  }

  /** Whether the local guest is shutting down for a reason that other members must learn before its state. */
  get hasUnrecordedPress(): boolean {
    const { runs, history } = this.ports.keeper;
    return runs && history.pressedBootOp === history.bootOp && !this.isPressRecorded;
  }

  /** Handles a committed log entry that halts the VM. `leads`: this replica proposed it. */
  halted(op: Op, cause: HaltCause, view: View, leads: boolean): void {
    const { keeper, roster, boots } = this.ports;
    this.cause = cause;
    if (leads && keeper.state.phase !== 'absent') this.ports.announce({ type: 'halt', cause });
    // A guest that resets by itself before it is ready is in a crash loop.
    const hasBooted = keeper.history.ranBootOp === keeper.history.bootOp && !keeper.has('starting');
    if (this.desired(view) !== 'running') boots.expect('an operator has started the VM');
    else if (cause === 'reset' && (hasBooted || this.restartOrder?.bootOp === keeper.history.bootOp))
      boots.expect('the guest has rebooted');
    roster.holders.halted(op);
    keeper.send({ type: 'vm-halt', op, view });
  }

  /**
   * `guestIsVm`: the local guest is the VM, and a majority has recorded that this member has the newest
   * disks.
   */
  decide(facts: LeadingFacts, guestIsVm: boolean): void {
    const { keeper, record } = this.ports;
    const { state, history } = keeper;
    const { now, view } = facts;
    const order = record.current.power;
    if (this.current?.order !== order) this.current = { order, since: now };
    const desired = this.desired(view);
    const restart = desired === 'running' ? this.restartIn(facts) : null;
    if (state.phase === 'halted' && guestIsVm) {
      if (restart !== null) return this.propose(facts, { halt: 'reset' });
      const isOwn = !this.isPressRecorded && history.pressedBootOp !== history.bootOp;
      const stays = state.cause === 'poweroff' && desired === 'running' && this.options.onPoweroff === 'stop';
      return this.propose(facts, {
        halt: state.cause,
        ...(stays && isOwn && { power: this.next(view, 'stopped', 0) }),
      });
    }
    // The host's shutdown was cancelled.
    if (desired === 'down' && order.pressedBootOp !== undefined && !this.isDeparting(now))
      return this.propose(facts, { power: this.next(view, 'running', 0, true) });
    // An in-sync backup knows nothing of the press, so the boot is kept if this member leaves without serving.
    if (this.hasUnrecordedPress && this.isDeparting(now) && stayingInSync(facts.survey).length > 0) return;
    if (this.hasUnrecordedPress) return this.propose(facts, { power: this.next(view, 'running', 0, true) });
    if (history.pressedBootOp !== 0 && this.isPressRecorded)
      keeper.send({ type: 'power-button', unrecorded: false });
    if (!guestIsVm && state.phase !== 'booting') return;
    if (restart === 'reset') this.cut(facts, 'reset', { cause: 'order', order: 'reset' });
    else if (restart === 'reboot') this.reboot(facts);
    else if (desired === 'down') this.shutDown(facts, this.current.since);
    // A primary that did not know of the power-off has booted the VM. A running VM is never stopped for that
    // reason, so the recorded power state is corrected instead.
    else if (desired === 'stopped') this.propose(facts, { power: this.next(view, 'running', 0) });
    // The guest has ignored the button, so a later power-off is its own.
    else if (this.isPressRecorded && now >= this.current.since + reasonLastsMs(order))
      this.propose(facts, { power: this.next(view, 'running', 0) });
  }

  private get isPressRecorded(): boolean {
    const { record, keeper } = this.ports;
    return record.current.power.pressedBootOp === keeper.history.bootOp;
  }

  private restartIn({ now, view }: LeadingFacts): RestartOrder['how'] | null {
    const order = this.restartOrder;
    const { bootOp } = this.ports.keeper.history;
    return order?.view === view && order.bootOp === bootOp && now < order.until ? order.how : null;
  }

  private reboot(facts: LeadingFacts): void {
    const leftMs = Math.ceil(this.restartOrder!.until - facts.now);
    if (this.isPressRecorded) this.press(facts.now, { cause: 'order', order: 'reboot' });
    else this.propose(facts, { power: this.next(facts.view, 'running', leftMs, true) });
  }

  private shutDown(facts: LeadingFacts, since: Milliseconds): void {
    const { graceMs, pressedBootOp } = this.ports.record.current.power;
    const reason: PowerReason =
      pressedBootOp === undefined
        ? { cause: 'order', order: 'down' }
        : { cause: 'host-shutdown', inSync: stayingInSync(facts.survey) };
    // The command that has given the order may have died, and a later reboot must not leave the VM off.
    if (!this.cuts && facts.now >= since + bounds.guestShutdownMs + bounds.shutdownWaitMs)
      this.propose(facts, { power: this.next(facts.view, 'running', bounds.guestShutdownMs, true) });
    else if (facts.now >= since + graceMs) this.cut(facts, 'cut', reason);
    else this.press(facts.now, reason);
  }

  /** Calls are rate-limited, so it may be called on every tick. */
  private press(now: Milliseconds, reason: PowerReason): void {
    const { bootOp } = this.ports.keeper.history;
    if (
      (now < this.pressed.againAt && bootOp === this.pressed.bootOp) ||
      !this.allows('power-button', reason)
    )
      return;
    this.pressed = { bootOp, againAt: now + bounds.powerButtonMs };
    this.ports.queue.enqueue((guest) => guest.powerButton());
  }

  private cut(facts: LeadingFacts, halt: HaltCause, reason: PowerReason): void {
    if (this.allows('power-cut', reason)) this.propose(facts, { halt });
  }

  private allows(act: 'power-button' | 'power-cut', reason: PowerReason): boolean {
    return decideDisruption({ act, reason }, (record: DisruptionRecord) => {
      const key = JSON.stringify([this.ports.keeper.history.bootOp, record]);
      if (key !== this.journaled) this.ports.recordDisruption(record);
      this.journaled = key;
    });
  }

  private propose({ now, committed }: LeadingFacts, entry: Parameters<SharedRecord['propose']>[0]): void {
    if (!committed || now < this.proposeAt) return;
    this.proposeAt = now + bounds.silentReports * this.options.reportIntervalMs;
    this.ports.record.propose(entry);
  }

  private next(view: View, desired: DesiredState, graceMs: Milliseconds, pressed = false): PowerOrder {
    const { bootOp: pressedBootOp } = this.ports.keeper.history;
    return { view, count: ++this.orders, desired, graceMs, ...(pressed && { pressedBootOp }) };
  }
}

/** For how long a power-off counts as the effect of the power button that `order` records. */
function reasonLastsMs({ desired, graceMs }: PowerOrder): Milliseconds {
  return desired === 'running' && graceMs > 0 ? graceMs : bounds.powerButtonReasonMs;
}
