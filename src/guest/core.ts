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
import { assertTransition, reportedBootOp } from './state.js';
import type { Conditions, GuestState, Running } from './state.js';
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
}

/** These status flags describe the member and not its guest's memory, so they survive a checkpoint. */
const outlastCheckpoints: readonly GuestCondition[] = ['reserved', 'host-degraded'];
const none: Conditions = new Map();

export class GuestCore {
  private readonly options: GuestOptions;
  private current: GuestState = { phase: 'absent', crashed: false };
  private vm: VmHistory = { bootOp: 0, endedOp: 0, admittedBootOp: 0, ranBootOp: 0, boots: 0 };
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
      conditions: [...this.conditions.keys()],
      bootOp: reportedBootOp(state),
      syncOp: 'syncOp' in state ? state.syncOp : 0,
      admittedBootOp: state.phase === 'running' && state.admitted ? state.bootOp : 0,
    };
  }

  has(condition: GuestCondition): boolean {
    return this.conditions.has(condition);
  }

  step(now: Milliseconds, event: GuestEvent, out: GuestEffect[]): void {
    this.out = out;
    const state = this.current;
    switch (event.type) {
      case 'vm-boot':
        return this.onBoot(event.op, event.here);
      case 'vm-halt':
        return this.endRun(event.op);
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
      case 'ready':
        return this.onReady(now, event.bootOp);
      case 'halted':
        return this.onHalted(now, event);
      case 'crashed':
        return this.onCrashed(event.reason);
      case 'overwritten':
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
      case 'activated':
        return this.onActivated(event.op);
      case 'dropped':
        if (state.phase !== 'absent' && state.phase !== 'quarantined') this.stop();
        return;
      case 'condition':
        return this.setCondition(now, event.condition, event.until);
      case 'quarantine':
        return this.onQuarantine(now, event);
      case 'dumped':
        if (state.phase === 'quarantined') this.current = { ...state, dumped: true };
        return;
      case 'discard':
        if (state.phase === 'quarantined') this.stop();
        return;
      case 'tick':
        return this.onTick(now, event.leads);
    }
  }

  private onBoot(op: Op, here: boolean): void {
    assert(op >= this.vm.endedOp, 'boots and halts come in the order of the log');
    const state = this.current;
    this.setMark(null);
    this.vm = { ...this.vm, bootOp: op, endedOp: op, boots: this.vm.boots + Number(here) };
    if (!here) {
      // The data plane may assume that this entry boots a local guest, and would then wait for it.
      this.out.push({ type: 'deliver', mode: 'none', bootOp: op });
      return state.phase === 'quarantined' && state.fault === 'guest' ? this.stop() : this.endRun(op);
    }
    const evidence = state.phase === 'quarantined' && !state.dumped ? state.reason : null;
    this.trace('info', 'the guest boots');
    this.out.push({ type: 'admit', admit: false }, { type: 'start', bootOp: op, evidence });
    this.enter({ phase: 'booting', bootOp: op });
  }

  /**
   * Stops the guest, because the VM has booted or halted at `op`. A resync in progress is left alone: its
   * checkpoint may be newer than `op`, which `onLoaded` checks.
   */
  private endRun(op: Op): void {
    this.vm = { ...this.vm, endedOp: op };
    if ('bootOp' in this.current) this.stop();
  }

  /**
   * Guests that boot separately draw different random numbers, so an in-sync set names no backup that was
   * only booted. Such a guest is therefore stale once the log records the first in-sync set.
   */
  private onSetChanged(now: Milliseconds, chosen: boolean): void {
    if (chosen) return this.makeAuthoritative('operator');
    if (this.current.phase === 'running' && this.current.basis === 'boot')
      this.setCondition(now, 'stale', Infinity);
  }

  private onFound(mark: GuestMark): void {
    const { bootOp } = mark;
    this.marked = mark;
    this.vm = { ...this.vm, bootOp, endedOp: bootOp, admittedBootOp: bootOp, ranBootOp: bootOp };
    this.trace('info', 'the guest has outlived its daemon, and is adopted');
    this.out.push({ type: 'adopt', bootOp });
    this.enter({ phase: 'adopted', bootOp, attached: false });
  }

  private onLeads(view: View): void {
    const state = this.current;
    const runs = state.phase === 'running' && state.admitted && !this.has('passive') && !this.has('stale');
    if (runs || (state.phase === 'adopted' && state.attached)) this.setMark({ view, bootOp: state.bootOp });
  }

  private onServed(view: View): void {
    if (this.marked === null || view <= this.marked.view) return;
    this.setMark(null);
    if (this.current.phase !== 'adopted') return;
    this.trace('info', 'the adopted guest is stale: another one has served since');
    this.stop();
  }

  private onAdoption(now: Milliseconds, { op, view, own }: Extract<GuestEvent, { type: 'adoption' }>): void {
    const state = this.current;
    if (view !== this.marked?.view) return this.setCondition(now, 'stale', Infinity);
    if (!own || state.phase !== 'adopted' || !state.attached) return;
    this.trace('info', 'the adopted guest continues');
    this.out.push({ type: 'resume', bootOp: state.bootOp, op });
    this.run({ bootOp: state.bootOp, syncOp: op, since: now, basis: 'served' });
  }

  private setMark(mark: GuestMark | null): void {
    if (mark?.view === this.marked?.view) return;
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

  private onReady(now: Milliseconds, bootOp: Op): void {
    if (this.current.phase === 'adopted') this.current = { ...this.current, attached: true };
    if (this.current.phase !== 'booting' || this.current.bootOp !== bootOp) return;
    this.trace('info', 'the guest is ready');
    this.out.push({ type: 'deliver', mode: 'running', bootOp });
    this.run({ bootOp, syncOp: 0, since: now, basis: 'boot' });
  }

  private onLoaded(
    now: Milliseconds,
    { op, bootOp, passive }: Extract<GuestEvent, { type: 'checkpoint-loaded' }>,
  ): void {
    assert(this.current.phase === 'applying', 'only a checkpoint that has arrived is loaded');
    assert(op > bootOp, 'a checkpoint is of a guest that was booted before it');
    if (op < this.vm.endedOp) return this.stop();
    this.vm = { ...this.vm, bootOp: Math.max(this.vm.bootOp, bootOp) };
    if (bootOp !== this.vm.ranBootOp) this.trace('info', 'initial sync completed');
    const conditions =
      passive === true ? new Map(this.lastingConditions).set('passive', Infinity) : this.lastingConditions;
    this.run({ bootOp, syncOp: op, since: now, basis: 'checkpoint' }, conditions);
  }

  private onActivated(op: Op): void {
    const state = this.current;
    if (state.phase !== 'running') return;
    assert(this.has('passive') && op >= state.syncOp, 'a passive guest continues from its newest checkpoint');
    this.current = {
      ...state,
      syncOp: op,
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
    // An installed system may reboot before it is ready, for example after fsck. A guest without disks would
    // repeat that for ever, so its early halt counts as a crash.
    const expected = phase === 'running' || (phase === 'booting' && this.options.hasDisks);
    if (!expected) return this.onCrashed(`QEMU_LOST the guest ended by ${cause} before it was ready`);
    this.trace('info', `the guest has halted: ${cause}`);
    const stale = this.has('stale') || (as === 'backup' && !this.options.outputWaits);
    const conditions: Conditions = stale ? new Map([['stale', Infinity]]) : none;
    this.enterInactive({ phase: 'halted', bootOp, syncOp, cause, as, since: now, conditions });
  }

  private onCrashed(reason: string): void {
    const { phase } = this.current;
    if (phase === 'absent') return;
    // If no guest has ever run here, its files or options are wrong, and another boot would not help.
    if (phase === 'booting' && this.vm.ranBootOp === 0)
      return void this.out.push({ type: 'fail', why: reason });
    this.trace('error', reason);
    this.stop(true);
  }

  private onQuarantine(
    now: Milliseconds,
    { reason, fault }: Extract<GuestEvent, { type: 'quarantine' }>,
  ): void {
    if (this.current.phase !== 'running') return;
    this.setMark(null);
    this.trace('error', reason);
    this.out.push({ type: 'freeze' });
    this.enterInactive({ phase: 'quarantined', reason, since: now, fault, dumped: false });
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
    if (state.phase === 'halted' && !leads && now - state.since >= this.options.haltedMs) this.stop();
  }

  private stop(crashed = false): void {
    this.setMark(null);
    this.out.push({ type: 'stop' });
    this.enterInactive({ phase: 'absent', crashed });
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
