/**
 * The lifecycle of one replica's guest, as a pure function from events to effects. Events come from the log,
 * the hypervisor, resyncs, health monitoring (the guard) and operators. Nothing else changes the state.
 *
 * Reading order: state.ts, this file, rank.ts (whether a member's guest is eligible for failover),
 * succession.ts (which guest serves next), disk-origin.ts (whose disks boot), protection.ts (the verdict).
 */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import type { GuestMark } from '../ports/guest.js';
import type { GuestCondition, GuestReport } from '../wire/engine-mail.js';
import type { Op, View } from '../wire/viewstamp.js';
import { decideDisruption, type Disruption, type EndReason } from './disruptions.js';
import { assertTransition, type Conditions, type GuestState, reportedBootOp, type Running } from './state.js';
import type { GuestEffect, GuestEvent, GuestOptions } from './types.js';

export type GuestSummary = Pick<GuestReport, 'phase' | 'conditions' | 'bootOp' | 'syncOp' | 'admittedBootOp'>;

/** What this replica knows about the VM's boots. Unlike `GuestState`, it outlasts the local guest. */
export interface VmHistory {
  /** The op of the newest `vm-boot` log entry. */
  readonly bootOp: Op;
  /** The op of the newest boot or halt. Any guest from before that op is obsolete. */
  readonly endedOp: Op;
  /** The op of the newest `vm-boot` log entry for which some member has admitted input. */
  readonly admittedBootOp: Op;
  /** The op of the `vm-boot` log entry of the last guest that ran here; 0: none has. */
  readonly ranBootOp: Op;
  /** The number of guests that this replica has booted. */
  readonly boots: number;
  /** The boot whose local guest has had a press of its power button that the cluster record lacks; 0: none. */
  readonly pressedBootOp: Op;
}

/** These status flags describe the member and not its guest's memory, so they survive a checkpoint. */
const outlastCheckpoints: readonly GuestCondition[] = ['reserved', 'host-degraded'];
const none: Conditions = new Map();
const starting: Conditions = new Map([['starting', Infinity]]);

export class GuestCore {
  private readonly options: GuestOptions;
  private current: GuestState = { phase: 'absent', crashed: false };
  private vm: VmHistory = {
    bootOp: 0,
    endedOp: 0,
    admittedBootOp: 0,
    ranBootOp: 0,
    boots: 0,
    pressedBootOp: 0,
  };
  private marked: GuestMark | null = null;
  private out: GuestEffect[] = [];

  constructor(options: GuestOptions) {
    this.options = options;
  }

  get state(): GuestState {
    return this.current;
  }

  get history(): VmHistory {
    return this.vm;
  }

  get mark(): GuestMark | null {
    return this.marked;
  }

  get summary(): GuestSummary {
    const state = this.current;
    return {
      phase: state.phase,
      conditions: [...this.conditions.keys()].filter((one) => one !== 'passive' || !this.resumesSoon),
      bootOp: reportedBootOp(state),
      syncOp: 'syncOp' in state ? state.syncOp : 0,
      admittedBootOp: state.phase === 'running' && state.admitted ? state.bootOp : 0,
    };
  }

  get isRepaired(): boolean {
    return this.current.phase === 'running' && this.current.isRepaired === true;
  }

  has(condition: GuestCondition): boolean {
    return this.conditions.has(condition);
  }

  step(now: Milliseconds, event: GuestEvent, out: GuestEffect[]): void {
    this.out = out;
    const state = this.current;
    switch (event.type) {
      case 'vm-boot':
        return this.onBoot(event.op, event.here, event.view);
      case 'vm-halt':
        return this.precedesOrphan(event.op, event.view) ? undefined : this.endRun(event.op);
      case 'set-changed':
        return this.onSetChanged(now, event.chosen);
      case 'served':
        return this.onServed(event.view);
      case 'adoption':
        return this.onAdoption(now, event);
      case 'leads':
        return this.onLeads(event.view);
      case 'found':
        return this.onFound(event.mark);
      case 'admitted':
        return this.onAdmitted(event.bootOp);
      case 'gate-opened':
        return this.makeAuthoritative('served');
      case 'attached':
        return this.onAttached();
      case 'running':
        return this.onRunning(now, event.bootOp);
      case 'ready':
        this.onRunning(now, event.bootOp);
        return this.setCondition(now, 'starting', 0);
      case 'halted':
        return this.onHalted(now, event);
      case 'not-started':
        return this.onLost({ cause: 'no-state', detail: event.reason });
      case 'overwritten':
        if (!this.mayEnd({ cause: 'resync', ...event.source })) return;
        return this.enterInactive({ phase: 'receiving', conditions: this.lastingConditions });
      case 'checkpoint-arrived':
        return this.enterInactive({
          phase: 'applying',
          conditions: this.lastingConditions,
          replacedBootOp: reportedBootOp(state),
        });
      case 'checkpoint-loaded':
        return this.onLoaded(now, event);
      case 'continued':
        if (state.phase === 'running') this.current = { ...state, syncOp: event.op };
        return;
      case 'repair-begins':
        return this.onRepairBegins();
      case 'activated':
        return this.onActivated(event.op);
      case 'end':
        return this.onEnd(event.reason);
      case 'power-button':
        this.vm = { ...this.vm, pressedBootOp: event.unrecorded ? this.vm.bootOp : 0 };
        return this.marked === null ? undefined : this.markFor(this.marked.view, this.marked.bootOp);
      case 'condition':
        return this.setCondition(now, event.condition, event.until);
      case 'quarantine':
        return this.onQuarantine(now, event);
      case 'tick':
        return this.onTick(now, event.leads);
    }
  }

  private onBoot(op: Op, here: boolean, view: View | undefined): void {
    assert(op >= this.vm.endedOp, 'boots and halts come in the order of the log');
    const state = this.current;
    // The data plane may assume that this entry boots a local guest, and would then wait for it.
    const expectNone: GuestEffect = { type: 'deliver', mode: 'none', bootOp: op };
    if (this.precedesOrphan(op, view)) return void this.out.push(expectNone);
    this.setMark(null);
    this.vm = { ...this.vm, bootOp: op, endedOp: op, boots: this.vm.boots + Number(here) };
    const reason = { cause: 'superseded', op } as const;
    if (!here) {
      this.out.push(expectNone);
      return state.phase === 'quarantined' && state.fault === 'guest' ? this.stop(reason) : this.endRun(op);
    }
    if (state.phase === 'adopted') this.stop(reason);
    else if (!this.mayEnd(reason)) return;
    this.trace('info', 'the guest boots');
    this.out.push({ type: 'admit', admit: false }, { type: 'start', bootOp: op });
    this.enter({ phase: 'booting', bootOp: op });
  }

  /** A member that has lost its log fetches entries from before the boot of the guest that it has found. */
  private precedesOrphan(op: Op, view: View = Infinity): boolean {
    const { marked } = this;
    return this.current.phase === 'adopted' && marked !== null && view <= marked.view && op <= marked.bootOp;
  }

  /**
   * Stops the guest, because the VM has booted or halted at `op`. A resync in progress is left alone: its
   * checkpoint may be newer than `op`, which `onLoaded` checks.
   */
  private endRun(op: Op): void {
    this.vm = { ...this.vm, endedOp: op };
    if ('bootOp' in this.current) this.stop({ cause: 'superseded', op });
  }

  /**
   * Guests that boot separately draw different random numbers, so an in-sync set names no backup that was
   * only booted. Such a guest is therefore stale once the log records the first in-sync set.
   */
  private onSetChanged(now: Milliseconds, chosen: boolean): void {
    if (chosen) return this.makeAuthoritative('operator');
    if (this.current.phase === 'booting') this.current = { ...this.current, stale: true };
    if (this.current.phase === 'running' && this.current.basis === 'boot')
      this.setCondition(now, 'stale', Infinity);
  }

  private onFound(mark: GuestMark | null): void {
    this.marked = mark;
    this.enter({ phase: 'adopted', bootOp: mark?.bootOp ?? 0, attached: false });
  }

  private onAttached(): void {
    const state = this.current;
    if (state.phase !== 'adopted') return;
    const { bootOp } = state;
    const pressedBootOp = this.marked?.pressed === true ? bootOp : 0;
    this.vm = {
      ...this.vm,
      bootOp,
      endedOp: bootOp,
      admittedBootOp: bootOp,
      ranBootOp: bootOp,
      pressedBootOp,
    };
    this.current = { ...state, attached: true };
    this.trace('info', 'the guest has outlived its daemon, and is adopted');
  }

  private onLeads(view: View): void {
    const state = this.current;
    const runs = state.phase === 'running' && state.admitted && !this.has('passive') && !this.has('stale');
    if (runs || (state.phase === 'adopted' && state.attached)) this.markFor(view, state.bootOp);
  }

  private onServed(view: View): void {
    if (this.marked === null || view <= this.marked.view) return;
    if (this.current.phase === 'adopted') this.stop({ cause: 'stale', view });
    else this.setMark(null);
  }

  private onAdoption(now: Milliseconds, { op, view, own }: Extract<GuestEvent, { type: 'adoption' }>): void {
    const state = this.current;
    if (view !== this.marked?.view) return this.setCondition(now, 'stale', Infinity);
    if (!own || state.phase !== 'adopted' || !state.attached) return;
    this.trace('info', 'the adopted guest continues');
    this.out.push({ type: 'resume', bootOp: state.bootOp, op });
    this.run({ bootOp: state.bootOp, syncOp: op, since: now, basis: 'served' });
  }

  private markFor(view: View, bootOp: Op): void {
    this.setMark({ view, bootOp, ...(this.vm.pressedBootOp === bootOp && { pressed: true }) });
  }

  private setMark(mark: GuestMark | null): void {
    if (mark?.view === this.marked?.view && mark?.pressed === this.marked?.pressed) return;
    this.marked = mark;
    this.out.push({ type: 'mark', mark });
  }

  /**
   * Makes the local guest authoritative: its state is now the VM's, so it cannot be stale or unresponsive.
   */
  private makeAuthoritative(basis: 'operator' | 'served'): void {
    if (this.current.phase !== 'running') return;
    const conditions = this.conditionsWhere((one) => one !== 'stale' && one !== 'unresponsive');
    this.current = { ...this.current, basis, conditions };
  }

  private onAdmitted(bootOp: Op): void {
    if (bootOp > this.vm.admittedBootOp) this.vm = { ...this.vm, admittedBootOp: bootOp };
    const state = this.current;
    if (state.phase !== 'running' || state.admitted || state.bootOp !== bootOp) return;
    this.current = { ...state, admitted: true };
    this.trace('info', 'input is admitted');
    this.out.push({ type: 'admit', admit: true });
  }

  private onRunning(now: Milliseconds, bootOp: Op): void {
    if (this.current.phase !== 'booting' || this.current.bootOp !== bootOp) return;
    const { stale } = this.current;
    this.trace('info', 'the guest runs');
    this.out.push({ type: 'deliver', mode: 'running', bootOp });
    this.run({ bootOp, syncOp: 0, since: now, basis: 'boot' }, starting);
    if (stale) this.setCondition(now, 'stale', Infinity);
  }

  private onLoaded(
    now: Milliseconds,
    { op, bootOp, passive }: Extract<GuestEvent, { type: 'checkpoint-loaded' }>,
  ): void {
    assert(this.current.phase === 'applying', 'only a checkpoint that has arrived is loaded');
    assert(op > bootOp, 'a checkpoint is of a guest that was booted before it');
    if (op < this.vm.endedOp) return this.stop({ cause: 'superseded', op: this.vm.endedOp });
    this.vm = { ...this.vm, bootOp: Math.max(this.vm.bootOp, bootOp), pressedBootOp: 0 };
    if (bootOp !== this.vm.ranBootOp) this.trace('info', 'initial sync completed');
    const conditions =
      passive === true ? new Map(this.lastingConditions).set('passive', Infinity) : this.lastingConditions;
    this.run({ bootOp, syncOp: op, since: now, basis: 'checkpoint' }, conditions);
  }

  /**
   * Other members see a guest in a repair as an active one that is a little late, unless something delays its
   * activation or waits for it.
   */
  private get resumesSoon(): boolean {
    return (
      this.isRepaired && !this.has('disk-stalled') && !this.has('resume-failed') && !this.has('reserved')
    );
  }

  private onRepairBegins(): void {
    const state = this.current;
    assert(state.phase === 'running' && !this.has('passive'), 'only an active guest is repaired');
    assert(this.marked === null, 'no repair overwrites a guest that could be adopted');
    const conditions = new Map(state.conditions).set('passive', Infinity);
    this.current = { ...state, isRepaired: true, conditions };
  }

  private onActivated(op: Op): void {
    const state = this.current;
    if (state.phase !== 'running') return;
    assert(this.has('passive') && op >= state.syncOp, 'a passive guest continues from its newest checkpoint');
    this.current = {
      ...state,
      syncOp: op,
      isRepaired: false,
      conditions: this.conditionsWhere((one) => one !== 'passive' && one !== 'disk-stalled'),
    };
  }

  private run(
    guest: Pick<Running, 'bootOp' | 'syncOp' | 'since' | 'basis'>,
    conditions = this.lastingConditions,
  ): void {
    const admitted = guest.bootOp === this.vm.admittedBootOp;
    this.vm = { ...this.vm, ranBootOp: guest.bootOp };
    if (admitted) this.out.push({ type: 'admit', admit: true });
    this.enter({ ...guest, phase: 'running', admitted, conditions });
  }

  private onHalted(now: Milliseconds, { cause, as }: Extract<GuestEvent, { type: 'halted' }>): void {
    const { phase, bootOp, syncOp } = this.summary;
    if (phase === 'halted' || phase === 'quarantined') return;
    if (phase !== 'running' && phase !== 'booting')
      return this.onEnd({ cause: 'dead', detail: `QEMU_LOST the guest ended by ${cause} while ${phase}` });
    this.trace('info', `the guest has halted: ${cause}`);
    const stale = this.has('stale') || (as === 'backup' && !this.options.outputWaits);
    const conditions = new Map(phase === 'booting' || this.has('starting') ? starting : none);
    if (stale) conditions.set('stale', Infinity);
    this.enterInactive({ phase: 'halted', bootOp, syncOp, cause, as, since: now, conditions });
  }

  private onEnd(reason: EndReason): void {
    const { phase } = this.current;
    if (reason.cause === 'dead') return this.onLost(reason);
    if (phase === 'absent' || (phase === 'quarantined' && reason.cause !== 'order')) return;
    this.stop(reason);
  }

  private onLost(reason: Extract<EndReason, { detail: string }>): void {
    const { phase } = this.current;
    if (phase === 'absent') return;
    // If no guest has ever run here, its files or options are wrong, and another boot would not help.
    if (phase === 'booting' && this.vm.ranBootOp === 0)
      return void this.out.push({ type: 'fail', why: reason.detail });
    this.trace('error', reason.detail);
    this.stop(reason, true);
  }

  private onQuarantine(
    now: Milliseconds,
    { reason, fault }: Extract<GuestEvent, { type: 'quarantine' }>,
  ): void {
    if (this.current.phase !== 'running' || !this.decide({ act: 'freeze', reason })) return;
    const text = `GUEST_FROZEN ${reason.detail}`;
    this.setMark(null);
    this.trace('error', text);
    this.out.push({ type: 'freeze' });
    this.enterInactive({ phase: 'quarantined', reason: text, since: now, fault });
  }

  private setCondition(now: Milliseconds, condition: GuestCondition, until: Milliseconds): void {
    const state = this.current;
    assert(condition !== 'passive', 'only a checkpoint or an activation changes that');
    if (!('conditions' in state)) return;
    const appliesLate = state.phase === 'applying' && condition === 'disk-stalled';
    if (state.phase !== 'running' && !appliesLate && !outlastCheckpoints.includes(condition)) return;
    if (condition === 'stale') {
      assert(until === Infinity, 'a stale guest does not recover by itself');
      if (this.has('stale') || (state.phase === 'running' && state.basis === 'operator')) return;
      this.setMark(null);
      this.trace('warn', 'GUEST_BEHIND: the guest lacks state that clients have seen');
    }
    const conditions = new Map(state.conditions);
    if (until > now) conditions.set(condition, until);
    else conditions.delete(condition);
    this.current = { ...state, conditions };
  }

  private onTick(now: Milliseconds, leads: boolean): void {
    for (const [condition, until] of this.conditions)
      if (until <= now) this.setCondition(now, condition, until);
    const state = this.current;
    if (state.phase === 'halted' && !leads && now - state.since >= this.options.haltedMs)
      this.stop({ cause: 'halted' });
  }

  /** `crashed`: status reports the guest as lost. */
  private stop(
    reason: EndReason,
    crashed = reason.cause === 'replaced' && this.current.phase === 'running',
  ): void {
    if (!this.mayEnd(reason)) return;
    const state = this.current;
    const hung = state.phase === 'adopted' && !state.attached;
    this.setMark(null);
    this.out.push({ type: 'stop', hung });
    this.enterInactive({ phase: 'absent', crashed });
  }

  private mayEnd(reason: EndReason): boolean {
    const state = this.current;
    if (state.phase === 'absent') return true;
    // The boot of a guest whose log was lost may have a higher op than all of the log that has replaced it.
    const bootOp = state.phase === 'adopted' && !state.attached ? 0 : reportedBootOp(state);
    return this.decide({
      act: 'end-guest',
      reason,
      guest: { phase: state.phase, bootOp, mark: this.marked },
    });
  }

  private decide(disruption: Disruption): boolean {
    return decideDisruption(disruption, (record) => this.out.push({ type: 'disruption', record }));
  }

  /** Enters a state in which no guest executes the log, and stops input and delivery. */
  private enterInactive(next: GuestState): void {
    this.setMark(null);
    this.out.push({ type: 'admit', admit: false }, { type: 'deliver', mode: 'none', bootOp: this.vm.bootOp });
    this.enter(next);
  }

  private enter(next: GuestState): void {
    assertTransition(this.current.phase, next.phase);
    this.current = next;
    this.out.push({ type: 'entered', phase: next.phase });
  }

  private get conditions(): Conditions {
    return 'conditions' in this.current ? this.current.conditions : none;
  }

  private get lastingConditions(): Conditions {
    return this.conditionsWhere((one) => outlastCheckpoints.includes(one));
  }

  private conditionsWhere(keep: (condition: GuestCondition) => boolean): Conditions {
    return new Map([...this.conditions].filter(([condition]) => keep(condition)));
  }

  private trace(level: 'info' | 'warn' | 'error', text: string): void {
    this.out.push({ type: 'trace', level, text });
  }
}
