/**
 * The policy for an unhealthy host: its neighbours are asked, then it is reset, then powered off.
 * host-states.ts defines the states and transitions; this file decides when they fire.
 *
 * Power is switched only if that is safe: when many hosts fail at once, the network is the likely cause, and
 * a host may have the last replica of a VM. An action is never repeated before its outcome is known.
 */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import { falconCommand } from '../lib/shell.js';
import { type HostEvent, type HostState, nextState, troubledStates } from './host-states.js';
import type { FleetState } from './state.js';
import {
  type Activity,
  type FindingOf,
  type HostAction,
  type HostRecord,
  isSameToken,
  type Token,
} from './types.js';

/** The retry delay for a failing BMC doubles from the first value up to the second. */
const powerRestMinMs = 2_000;
const powerRestMaxMs = 60_000;

/** For so long a host that takes no part, and has fallen silent, may be one more sign of a network that has failed. */
const signMs = 1_800_000;

/** Questions to neighbours that lead nowhere become rarer so many times, each time by half. */
const vainMax = 6;

export class HostPolicy {
  private readonly state: FleetState;
  /** Of the entry that is being applied: what it orders carries it. */
  private token: Token = { view: 0, op: 0 };

  constructor(state: FleetState) {
    this.state = state;
  }

  begin(token: Token): void {
    this.token = token;
  }

  health(host: HostRecord, { passed, detail, boot }: FindingOf<'health'>): void {
    if (host.healthy !== passed) this.note(host, passed ? 'answers' : `does not answer: ${detail}`);
    const booted = passed && boot !== null && host.boot !== null && boot !== host.boot;
    if (booted) this.note(host, 'has rebooted');
    host.healthy = passed;
    host.silentSince = passed ? null : (host.silentSince ?? this.state.time);
    if (passed && boot !== null) host.boot = boot;
    // Waits for the pending action, whose outcome decides the next step.
    if (host.action !== null) return;
    if (passed) this.fire(host, 'HealthCheckPassed', 'it answers');
    else this.fire(host, 'HealthCheckFailed', detail);
    this.settle(host, this.state.neighbours(host).length > 0);
  }

  activity(host: HostRecord, { activity, detail }: FindingOf<'activity'>): void {
    if (host.state !== 'Checking') return;
    const { samples } = host;
    this.note(host, `neighbours: ${activity} (${detail})`);
    if (!canTell(this.state, host, activity)) return this.inVain(host, `activity unknown: ${detail}`);
    // A neighbour has a conclusive answer, so the back-off ends, unless the answer will not count.
    if (this.spares(host) === null) samples.vain = 0;
    samples.taken++;
    if (activity !== 'active') samples.failed++;
    const wanted = this.state.setting('kvm.ha.activity.check.max.attempts', host);
    const counted = `${samples.failed} of ${samples.taken} answers saw no activity`;
    if (samples.taken < wanted) return this.fire(host, 'TooFewActivityCheckSamples', counted);
    const isDead =
      samples.failed > samples.taken * this.state.setting('kvm.ha.activity.check.failure.ratio', host);
    samples.taken = samples.failed = 0;
    if (!isDead) return this.fire(host, 'ActivityCheckFailureUnderThresholdRatio', counted);
    const spared = this.spares(host);
    if (spared !== null) return this.inVain(host, spared);
    this.fire(host, 'ActivityCheckFailureOverThresholdRatio', counted);
    this.resetOrSwitchOff(host);
  }

  /** Nothing follows from the answers that there are. It is asked again, less and less often. */
  private inVain(host: HostRecord, why: string): void {
    host.samples.vain = Math.min(host.samples.vain + 1, vainMax);
    this.fire(host, 'TooFewActivityCheckSamples', why);
  }

  /** An action on its power was ordered, and never begun. */
  spared(host: HostRecord, { token, activity, detail }: FindingOf<'spared'>): void {
    const { action } = host;
    if (action === null || !isSameToken(token, action.token)) return;
    host.action = null;
    host.attempts = 0;
    if (action.kind === 'reset') host.resets--;
    this.note(host, `is left alone: ${detail}`);
    if (host.healthy === true) this.fire(host, 'HealthCheckPassed', 'it answers again');
    else if (activity === 'active')
      this.fire(host, 'ActivityCheckFailureUnderThresholdRatio', 'it shows activity');
    else this.inVain(host, detail);
  }

  /** An action on the host's power has ended. */
  power(host: HostRecord, { token, done, says, detail }: FindingOf<'power'>): void {
    const { action } = host;
    if (action === null || !isSameToken(token, action.token)) return;
    host.action = null;
    this.note(host, `${action.kind === 'reset' ? 'reset' : 'switching off'}: ${detail}`);
    const worked = action.kind === 'off' ? says === 'off' : done;
    if (worked) {
      // Its last health result predates this action.
      host.healthy = host.silentSince = null;
      if (action.kind === 'reset') return this.fire(host, 'Recovered', 'it was reset');
      return this.fire(host, 'Fenced', 'its BMC reports Off');
    }
    if (host.healthy === true) return this.fire(host, 'HealthCheckPassed', 'it answers again');
    this.fire(host, action.kind === 'reset' ? 'RetryRecovery' : 'RetryFencing', detail);
    const rest = Math.min(powerRestMaxMs, powerRestMinMs * 2 ** Math.min(action.attempt - 1, 10));
    host.attempts = action.attempt;
    host.dueAt = this.state.time + rest;
  }

  /** What time brings. */
  tick(host: HostRecord): void {
    if (host.dueAt === null || host.dueAt > this.state.time) return;
    host.dueAt = null;
    switch (host.state) {
      case 'Suspect':
        return this.fire(host, 'PerformActivityCheck', 'its neighbours are asked');
      case 'Degraded':
        return this.fire(host, 'PeriodicRecheckResourceActivity', 'it still fails its checks');
      case 'Recovered':
        return this.fire(host, 'RecoveryWaitPeriodTimeout', 'it is not healthy after its reset');
      case 'Recovering':
        return this.resetOrSwitchOff(host);
      case 'Fencing':
        return this.order(host, 'off');
      default:
        return;
    }
  }

  settleAll(): void {
    const sizes = new Map<string, number>();
    for (const { cluster } of this.state.hosts) sizes.set(cluster, (sizes.get(cluster) ?? 0) + 1);
    for (const host of this.state.hosts) this.settle(host, (sizes.get(host.cluster) ?? 0) > 1);
  }

  /** Switches, maintenance and what the host has decide whether it takes part. */
  private settle(host: HostRecord, hasNeighbours: boolean): void {
    if (!this.state.isSwitchedOn(host)) return this.fire(host, 'Disabled', 'host HA is off');
    this.fire(host, 'Enabled', 'host HA is on');
    const why = ineligible(host, hasNeighbours);
    if (why !== null && host.state !== 'Ineligible') this.fire(host, 'Ineligible', why);
    else if (why === null) this.fire(host, 'Eligible', 'it can be reset and switched off');
  }

  private resetOrSwitchOff(host: HostRecord): void {
    const resets = this.state.setting('kvm.ha.recover.failure.threshold', host);
    if (host.resets < resets) return this.order(host, 'reset');
    const why = resets === 0 ? 'it is not to be reset' : `${host.resets} of ${resets} resets did not help`;
    this.fire(host, 'RecoveryOperationThresholdExceeded', why);
    host.attempts = 0;
    this.order(host, 'off');
  }

  private order(host: HostRecord, kind: HostAction['kind']): void {
    assert(host.action === null, 'one action on a power control at a time');
    const spared = this.spares(host);
    if (spared !== null) {
      if (host.why !== spared) this.note(host, `it is not reset or fenced: ${spared}`);
      host.why = spared;
      host.dueAt = this.state.time + powerRestMinMs;
      return;
    }
    if (kind === 'reset') host.resets++;
    host.action = { kind, token: this.token, attempt: host.attempts + 1 };
    this.note(host, kind === 'reset' ? 'is reset' : 'is switched off');
  }

  /** Why its power is not touched now; null: nothing speaks against it. */
  spares(host: HostRecord): string | null {
    const { state } = this;
    const near = [host, ...state.neighbours(host)].filter((one) => !one.maintained);
    const silent = near.filter((one) => this.isSign(one)).map(({ name }) => name);
    const troubled = near.filter((one) => troubledStates.includes(one.state)).length + silent.length;
    const accepted = Math.max(
      1,
      near.length * state.setting('kvm.ha.accepted.problematic.hosts.ratio', host),
    );
    if (troubled > accepted) {
      const wayOut = `; if ${silent[0]} is off for good: ${falconCommand('host maintain', silent[0]!)}`;
      return `${troubled} of ${near.length} hosts of ${host.cluster} are failing at once: the network is suspected, so no host is reset or fenced${silent.length === 0 ? '' : wayOut}`;
    }
    for (const { name, members, home } of state.vms) {
      const here = members.some((member) => member.host === host.name);
      const elsewhere = members.some((member) => member.host !== host.name && member.state === 'serves');
      if (here && members.length === 1 && home === null)
        return `it has the only replica of ${name}, which no other host can start`;
      if (here && members.length > 1 && !elsewhere)
        return `it may have the last replica of ${name}, which no other host serves`;
    }
    return null;
  }

  /**
   * A host that is not managed is also evidence of a network failure, but only for a while: it may be off for
   * good.
   */
  private isSign({ state, silentSince }: HostRecord): boolean {
    const takesNoPart = state === 'Disabled' || state === 'Ineligible';
    return takesNoPart && silentSince !== null && this.state.time - silentSince <= signMs;
  }

  private fire(host: HostRecord, event: HostEvent, why: string): void {
    const next = nextState(host.state, event);
    if (next === null) return;
    // That it still does not answer explains nothing.
    if (next !== host.state || event !== 'HealthCheckFailed') host.why = why;
    if (next === host.state) return;
    this.note(host, `${host.state} -> ${next}: ${why}`);
    host.state = next;
    host.since = this.state.time;
    host.action = null;
    this.enter(host, next);
  }

  private enter(host: HostRecord, state: HostState): void {
    const after = (wait: Milliseconds): number => this.state.time + wait;
    host.dueAt = null;
    if (state === 'Available' || state === 'Ineligible' || state === 'Disabled') {
      host.samples = { taken: 0, failed: 0, vain: 0 };
      host.attempts = 0;
      if (host.healthy === true) host.resets = 0;
      // It may have failed before it took part.
      if (state === 'Available' && host.healthy === false)
        this.fire(host, 'HealthCheckFailed', 'it does not answer');
    }
    if (state === 'Suspect')
      host.dueAt = after(this.state.period('kvm.ha.activity.check.interval', host) * 2 ** host.samples.vain);
    if (state === 'Degraded') host.dueAt = after(this.state.period('kvm.ha.degraded.max.period', host));
    if (state === 'Recovered') host.dueAt = after(this.state.period('kvm.ha.recover.wait.period', host));
  }

  private note({ name }: HostRecord, text: string): void {
    this.state.note('host', name, text);
  }
}

/** Whether the neighbours' answer is conclusive about the host's activity. */
export function canTell({ vms }: FleetState, { name }: HostRecord, activity: Activity): boolean {
  if (activity !== 'silent') return activity !== 'unknown';
  // Where no VM is, nothing can be at work without a sign; and one that another host can start is safe when this one is off.
  return !vms.some(({ members, home }) => home === null && members.some(({ host }) => host === name));
}

function ineligible({ power, maintained }: HostRecord, hasNeighbours: boolean): string | null {
  if (power === null) return 'it has no BMC';
  if (maintained) return 'it is in maintenance';
  return hasNeighbours ? null : 'it has no neighbour in its cluster';
}
