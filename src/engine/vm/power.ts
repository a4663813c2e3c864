/**
 * Handles resets, power-offs and shutdowns. The primary turns each into a log entry that halts the VM, which
 * stops the guests of all members.
 */
import type { Milliseconds, NodeId } from '../../consensus/types.js';
import { desiredIn } from '../../guest/record.js';
import type { PowerOrder } from '../../guest/record.js';
import type { DesiredState, HaltCause } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { verdictProtocol } from '../../wire/engine-mail.js';
import type { Op, View } from '../../wire/viewstamp.js';
import type { Boots, LeadingFacts } from './boots.js';
import type { GuestKeeper } from './guest-keeper.js';
import type { GuestQueue } from './guest-queue.js';
import type { Roster } from './roster.js';
import type { ChangeOutcome, SharedRecord } from '../members/shared-record.js';
import type { EngineOptions, EnginePorts } from '../types.js';

export interface PowerPorts extends Pick<EnginePorts, 'announce' | 'protocolOf'> {
  readonly keeper: Pick<GuestKeeper, 'state' | 'history' | 'send'>;
  readonly queue: Pick<GuestQueue, 'enqueue'>;
  readonly roster: Pick<Roster, 'holders' | 'isReachable'>;
  readonly boots: Pick<Boots, 'expect'>;
  readonly record: Pick<SharedRecord, 'current' | 'commit' | 'propose'>;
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
  private shutdown: {
    readonly order: PowerOrder;
    readonly cutAt: Milliseconds;
    pressAt: Milliseconds;
  } | null = null;
  private restartOrder: RestartOrder | null = null;
  private pressAt: Milliseconds = 0;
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
  order(desired: 'running' | 'down', graceMs: Milliseconds, view: View): Promise<ChangeOutcome> {
    const { record, roster } = this.ports;
    if (desired === 'down' && this.desired(view) === 'stopped') return Promise.resolve('done');
    // Members with an older release have no desired state to store, so they count as having stored it.
    const isOlder = (node: NodeId): boolean =>
      roster.isReachable(node) && this.ports.protocolOf(node) < verdictProtocol;
    return record.commit(
      { power: this.next(view, desired, graceMs) },
      view,
      this.options.core.members.filter(isOlder),
    );
  }

  /** Orders a restart, on the primary. A reset overrides a reboot in progress, but not the reverse. */
  restart(order: RestartOrder): void {
    const { how, view, bootOp } = this.restartOrder ?? {};
    if (how !== 'reset' || view !== order.view || bootOp !== order.bootOp || order.how === 'reset')
      this.restartOrder = order;
  }

  /**
   * Presses the power button of the local guest. Calls are rate-limited, so it may be called on every tick.
   */
  press(now: Milliseconds): void {
    if (now < this.pressAt) return;
    this.pressAt = now + bounds.powerButtonMs;
    this.ports.queue.enqueue((guest) => guest.powerButton());
  }

  /** Handles a committed log entry that halts the VM. `leads`: this replica proposed it. */
  halted(op: Op, cause: HaltCause, view: View, leads: boolean): void {
    const { keeper, roster, boots } = this.ports;
    this.cause = cause;
    if (leads && keeper.state.phase !== 'absent') this.ports.announce({ type: 'halt', cause });
    if (this.desired(view) !== 'running') boots.expect('an operator has started the VM');
    // Only a guest that became ready has rebooted. One that resets before that is in a crash loop.
    else if (cause === 'reset' && keeper.history.ranBootOp === keeper.history.bootOp)
      boots.expect('the guest has rebooted');
    roster.holders.halted(op);
    keeper.send({ type: 'vm-halt', op });
  }

  /**
   * `guestIsVm`: the local guest is the VM, and a majority has recorded that this member has the newest
   * disks.
   */
  decide(facts: LeadingFacts, guestIsVm: boolean): void {
    const { state } = this.ports.keeper;
    const { view } = facts;
    const desired = this.desired(view);
    const restart = desired === 'running' ? this.restartIn(facts) : null;
    if (state.phase === 'halted' && guestIsVm) {
      if (restart !== null) return this.propose(facts, { halt: 'reset' });
      const stays = state.cause === 'poweroff' && desired === 'running' && this.options.onPoweroff === 'stop';
      return this.propose(facts, {
        halt: state.cause,
        ...(stays && { power: this.next(view, 'stopped', 0) }),
      });
    }
    const { succession, members, own } = facts.survey;
    // Halt the stale guests first. A member of protocol 10 boots only when no guest at all is left, and would
    // otherwise hand leadership back.
    if (
      succession.type === 'boot' &&
      succession.node !== own.node &&
      this.ports.protocolOf(succession.node) < verdictProtocol &&
      members.some(({ rank }) => rank === 'stale')
    )
      return this.propose(facts, { halt: 'reset' });
    if (!guestIsVm && state.phase !== 'booting') return;
    if (restart === 'reset') this.propose(facts, { halt: 'reset' });
    if (restart === 'reboot') this.press(facts.now);
    if (desired === 'down') this.shutDown(facts);
    // A primary that did not know of the power-off has booted the VM. A running VM is never stopped for that
    // reason, so the recorded power state is corrected instead.
    if (desired === 'stopped') this.propose(facts, { power: this.next(view, 'running', 0) });
  }

  private restartIn({ now, view }: LeadingFacts): RestartOrder['how'] | null {
    const order = this.restartOrder;
    const { bootOp } = this.ports.keeper.history;
    return order?.view === view && order.bootOp === bootOp && now < order.until ? order.how : null;
  }

  private shutDown(facts: LeadingFacts): void {
    const { now } = facts;
    const order = this.ports.record.current.power;
    if (this.shutdown?.order !== order) this.shutdown = { order, cutAt: now + order.graceMs, pressAt: now };
    if (now >= this.shutdown.cutAt) return this.propose(facts, { halt: 'cut' });
    if (now < this.shutdown.pressAt) return;
    this.shutdown.pressAt = now + bounds.powerButtonMs;
    this.ports.queue.enqueue((guest) => guest.powerButton());
  }

  private propose({ now, committed }: LeadingFacts, entry: Parameters<SharedRecord['propose']>[0]): void {
    if (!committed || now < this.proposeAt) return;
    this.proposeAt = now + bounds.silentReports * this.options.reportIntervalMs;
    this.ports.record.propose(entry);
  }

  private next(view: View, desired: DesiredState, graceMs: Milliseconds): PowerOrder {
    return { view, count: ++this.orders, desired, graceMs };
  }
}
