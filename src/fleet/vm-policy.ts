/**
 * Keeps each VM at its wanted number of replicas. A replica whose host is gone is replaced on another host
 * while the VM runs. The old one could serve only under a lease, so no fencing is needed. A VM with a single
 * replica is different: it starts elsewhere only after its host is fenced.
 */
import type { Milliseconds } from '../consensus/types.js';
import { assert } from '../lib/assert.js';
import { nextHost } from './placement.js';
import { demandText } from './room.js';
import type { FleetState } from './state.js';
import {
  type FindingOf,
  type HostRecord,
  isSameToken,
  type MemberRecord,
  type Token,
  type VmAction,
  type VmRecord,
} from './types.js';

/** After a successor that could not be made. */
const restMs = 10_000;
/** When all hosts have failed: they may work by then. */
const retryMs = 60_000;
/** A replica that has ended on a host that is well was to come back by itself by then. */
const endedMs = 120_000;
/** A replica that is not in sync by then will not get there by itself. */
const fillMs = 600_000;

/** No run of a host has this name: the member was started, and not seen since. */
const unseen = '';

export class VmPolicy {
  private readonly state: FleetState;
  private token: Token = { view: 0, op: 0 };

  constructor(state: FleetState) {
    this.state = state;
  }

  begin(token: Token): void {
    this.token = token;
  }

  /** Applies what its replicas report of themselves and of each other, and their locations. */
  seen(vm: VmRecord, { members }: FindingOf<'vm-seen'>): void {
    vm.members = vm.members.map((member) => {
      const now = members.find(({ node }) => node === member.node);
      // A member that is moving is updated when the move has finished.
      if (now === undefined || vm.action?.node === member.node) return member;
      if (now.host === member.host && now.state === member.state) return member;
      const place = now.host === member.host ? member.host : `${now.host}, not ${member.host}`;
      this.note(vm, `replica ${member.node} on ${place}: ${member.state} -> ${now.state}`);
      if (now.state === 'serves' || now.state === 'stopped')
        vm.boot = this.state.host(now.host)?.boot ?? null;
      return { ...now, since: this.state.time };
    });
    if (vm.action !== null || !vm.members.every(isCopy)) return;
    this.forgive(vm);
    vm.failure = null;
  }

  moved(vm: VmRecord, { token, done, mayRun, detail }: FindingOf<'moved'>): void {
    const { action } = vm;
    if (action === null || !isSameToken(token, action.token)) return;
    vm.action = null;
    const { node, from, to: host, kind } = action;
    this.note(vm, `replica ${node} on ${host}: ${done ? 'started' : `failed: ${detail}`}`);
    // One that was started again where it had ended may end again. It goes elsewhere then.
    if (!done || from === host) {
      vm.avoids = [...new Set([...vm.avoids, host])];
      vm.forgivenAt = null;
    }
    const text = done
      ? `replica ${node} was started on ${host}, and does not report`
      : `replica ${node} could not be started on ${host}: ${detail}`;
    vm.failure = { node, text };
    if (!done) {
      vm.restUntil = this.state.time + restMs;
      this.lacks(vm, text);
    }
    // A VM with one replica is looked for where it may run, and starts nowhere else before that is fenced.
    const isThere = done || (mayRun && kind === 'restart');
    if (!isThere) return;
    if (kind === 'restart') vm.boot = unseen;
    const successor = { node, host, state: done ? 'filling' : 'away', since: this.state.time } as const;
    vm.members = vm.members.map((member) => (member.node === node ? successor : member));
  }

  /** Gives it what it lacks, one member at a time. */
  tick(vm: VmRecord): void {
    if (vm.action !== null || this.state.time < vm.restUntil) return;
    if ((vm.forgivenAt ?? Infinity) <= this.state.time) this.forgive(vm);
    const [only] = vm.members;
    if (only !== undefined && vm.members.length === 1) return this.tickAlone(vm, only);
    const lost = vm.members.filter((member) => this.isLost(member));
    if (vm.members.some(({ state }) => state === 'stopped')) return this.tickStopped(vm, lost);
    if (lost.length > 0) return this.replace(vm, lost);
    const leaving = vm.members.filter((member) => this.isMaintained(member));
    const free = leaving.find((one) => othersAreWhole(vm, one));
    if (free === undefined) return this.lacks(vm, this.unfilled(vm, leaving));
    this.give(vm, free, 'move', this.placeFor(vm, free));
  }

  /** A new member gets its disks from a running guest, so moving the replicas of a stopped VM would discard its data. */
  private tickStopped(vm: VmRecord, lost: readonly MemberRecord[]): void {
    const due = lost[0] ?? vm.members.find((member) => this.isMaintained(member));
    if (due === undefined) return this.lacks(vm, null);
    this.lacks(vm, `it is stopped; replica ${due.node} on ${due.host} is replaced after falcon up`);
  }

  /** One of those that are lost. One that has a place does not wait for one that has none. */
  private replace(vm: VmRecord, lost: readonly MemberRecord[]): void {
    const [first] = lost;
    assert(first !== undefined, 'somebody is lost');
    if (!vm.members.some(({ state }) => state === 'serves'))
      return this.lacks(
        vm,
        `replica ${first.node} is lost with ${first.host}, and no other host serves the VM`,
      );
    const places = lost.map((member) => ({ member, to: this.startPlace(vm, member) }));
    const { member, to } = places.find((place) => place.to !== null) ?? { member: first, to: null };
    // What runs there unheard is ended first.
    const kind = this.isGone(member) || to?.name === member.host ? 'replace' : 'move';
    this.give(vm, member, kind, to);
  }

  /** Its own host, if that is well and has not failed before. */
  private startPlace(vm: VmRecord, member: MemberRecord): HostRecord | null {
    const stays = !this.isGone(member) && !this.isMaintained(member) && !vm.avoids.includes(member.host);
    return stays ? this.state.host(member.host) : this.placeFor(vm, member);
  }

  /** Another host. */
  private placeFor(vm: VmRecord, member: MemberRecord): HostRecord | null {
    const hosts = vm.members.filter((one) => one !== member).map(({ host }) => host);
    return nextHost(this.state, vm, hosts, [member.host, ...vm.avoids]);
  }

  private isMaintained({ host }: MemberRecord): boolean {
    return this.state.host(host)?.maintained === true;
  }

  /**
   * A VM with one replica runs on at most one host. It starts elsewhere only when its host is confirmed to be
   * off, and restarts on its own host only when that has rebooted and is healthy. No host starts it by
   * itself.
   */
  private tickAlone(vm: VmRecord, member: MemberRecord): void {
    const host = this.state.host(member.host);
    if (member.state !== 'away' || host === null) {
      const leaving = host?.maintained === true;
      return this.lacks(
        vm,
        leaving ? `it has one replica, on ${host.name}, which is in maintenance` : this.unfilled(vm, []),
      );
    }
    if (vm.home === null)
      return this.lacks(vm, `its one replica is away, and only ${host.name} can start it`);
    if (host.state === 'Fenced')
      return this.give(
        vm,
        member,
        'restart',
        nextHost(this.state, vm, [], [host.name, ...vm.avoids], host.cluster),
      );
    // If the host has not rebooted, the VM may have been stopped on purpose.
    if (host.healthy === true && vm.boot !== null && host.boot !== vm.boot)
      return this.give(vm, member, 'restart', host);
    const reason = host.healthy === true ? 'its replica has exited there' : 'which is silent, and not fenced';
    this.lacks(vm, `it has one replica, on ${host.name}: ${reason}`);
  }

  /** The member that it waits for; null: none, or not for long. */
  private unfilled({ members }: VmRecord, leaving: readonly MemberRecord[]): string | null {
    const { time } = this.state;
    const late = members.find(({ state, since }) => state === 'filling' && time >= since + fillMs);
    if (late !== undefined)
      return `replica ${late.node} on ${late.host} has started and is not in sync yet; falcon status shows why`;
    const [stays] = leaving;
    const waited = members.find((member) => member !== stays && !isCopy(member));
    if (stays === undefined || waited === undefined) return null;
    return `replica ${stays.node} stays on ${stays.host}, which is in maintenance, until ${waited.node} on ${waited.host} is in sync`;
  }

  private give(vm: VmRecord, member: MemberRecord, kind: VmAction['kind'], to: HostRecord | null): void {
    if (to === null) {
      const { node } = member;
      const failed = vm.failure?.node === node ? `${vm.failure.text}; no other` : 'no';
      // A VM with one replica does not run meanwhile.
      const wait = vm.members.length === 1 ? restMs : retryMs;
      if (vm.avoids.length > 0) vm.forgivenAt ??= this.state.time + wait;
      return this.lacks(vm, `${failed} host is healthy and has ${demandText(vm)} for replica ${node}`);
    }
    this.lacks(vm, null);
    this.order(vm, { kind, node: member.node, from: member.host, to: to.name, token: this.token });
  }

  private forgive(vm: VmRecord): void {
    vm.avoids = [];
    vm.forgivenAt = null;
  }

  /** When time alone gives `tick` something to do; null: never. */
  dueAt(vm: VmRecord): Milliseconds | null {
    const { time } = this.state;
    if (vm.action !== null) return null;
    if (vm.restUntil > time) return vm.restUntil;
    const times = vm.members.flatMap((member) => {
      if (member.state === 'filling') return [member.since + fillMs];
      return member.state === 'away' && vm.members.length > 1 ? [this.lostAt(member)] : [];
    });
    if (vm.forgivenAt !== null) times.push(vm.forgivenAt);
    const coming = times.filter((at) => at > time);
    return coming.length === 0 ? null : Math.min(...coming);
  }

  private isLost(member: MemberRecord): boolean {
    return member.state === 'away' && this.lostAt(member) <= this.state.time;
  }

  private lostAt(member: MemberRecord): Milliseconds {
    const { host, since } = member;
    return (
      since + (this.isGone(member) ? this.state.period('vm.replace.after', this.state.host(host)) : endedMs)
    );
  }

  /** Its host is: a replica that has ended on a host that is well is started again there. */
  private isGone({ host }: MemberRecord): boolean {
    const record: HostRecord | null = this.state.host(host);
    return record?.healthy !== true;
  }

  private order(vm: VmRecord, action: VmAction): void {
    vm.action = action;
    const { kind, node, from, to } = action;
    if (from === to) return this.note(vm, `replica ${node} is started on ${to} again`);
    const isMaintained = this.state.host(from)?.maintained === true;
    const why = {
      replace: 'is gone',
      move: isMaintained ? 'is in maintenance' : 'does not keep it',
      restart: 'is fenced',
    }[kind];
    this.note(vm, `replica ${node} goes from ${from}, which ${why}, to ${to}`);
  }

  private lacks(vm: VmRecord, what: string | null): void {
    if (what !== null && what !== vm.lacks) this.note(vm, `is not fully protected: ${what}`);
    vm.lacks = what;
  }

  private note({ name }: VmRecord, text: string): void {
    this.state.note('vm', name, text);
  }
}

/** No member is moved while another member of its VM is out of sync. */
function othersAreWhole({ members }: VmRecord, leaving: MemberRecord): boolean {
  return members.every((one) => one === leaving || isCopy(one));
}

/** It serves, is eligible for a failover, or is idle because the VM is stopped. */
export function isCopy({ state }: MemberRecord): boolean {
  return state === 'serves' || state === 'whole' || state === 'stopped';
}
