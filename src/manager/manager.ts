/**
 * One member of a fleet's manager. The log holds the fleet's state and the pending actions. The primary
 * observes and acts, and appends the results to the log, so the next primary knows what was in progress.
 */
import { randomUUID } from 'node:crypto';

import { pack } from 'msgpackr';

import type { Milliseconds } from '../consensus/types.js';
import type { Fleet, Task } from '../fleet/fleet.js';
import { canTell } from '../fleet/host-policy.js';
import type {
  Activity,
  FleetCommand,
  FleetNote,
  Finding,
  HostRecord,
  Order,
  Provider,
  Refusal,
  Token,
  VmRecord,
} from '../fleet/types.js';
import { isCopy } from '../fleet/vm-policy.js';
import { assert } from '../lib/assert.js';
import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf } from '../lib/errors.js';
import { limited, waitUntil } from '../lib/time.js';
import type { View } from '../wire/viewstamp.js';
import { FleetLog, type LogEntry, packEntry, packSnapshot } from './fleet-log.js';
import { Lane } from './lane.js';
import { type PowerAction, PowerActions } from './power-actions.js';
import { type ControlOf, tokenText } from './power.js';
import {
  type HostProvider,
  type Hosts,
  NotStartedError,
  type SeenMember,
  UncertainError,
  type VmProvider,
} from './providers.js';

export interface ManagerPorts {
  now(): Milliseconds;
  /** The view in which this member may act: it leads, under a valid lease. null: it may not. */
  leads(): View | null;
  propose(payload: Uint8Array): void;
  /** `at`: the same on every member, in milliseconds since 1970. */
  tell(note: FleetNote, token: Token, at: number): void;
  log(level: 'info' | 'warn' | 'error', text: string): void;
  readonly hosts: Readonly<Record<Provider, HostProvider>>;
  readonly vms: Readonly<Record<Provider, VmProvider>>;
  readonly controlOf: ControlOf;
}

/** Limits external text in the log and in the journal. */
const detailMaxChars = 300;

const recheckPollMs = 20;

interface Waiting {
  readonly answer: Promise<Refusal>;
  readonly resolve: (refusal: Refusal) => void;
  readonly reject: (error: FalconError) => void;
}

/** By its neighbours. */
interface Seen {
  readonly activity: Activity;
  readonly detail: string;
}

/** What was proposed and has not come through the log. */
interface Proposed {
  readonly payloads: readonly Uint8Array[];
  readonly commands: readonly FleetCommand[];
  readonly isOver: () => boolean;
  at: Milliseconds;
}

export class Manager {
  readonly log: FleetLog;
  private readonly ports: ManagerPorts;
  private readonly lanes: Readonly<Record<'health' | 'activity' | 'power' | 'look' | 'move', Lane>>;
  /** In which this member acts. */
  private view: View | null = null;
  /** When the time of the fleet was what it is in the state. */
  private timeAt: Milliseconds = 0;
  private findings: FleetCommand[] = [];
  private proposed: Proposed | null = null;
  private readonly orders = new Map<string, Waiting>();
  /** When hosts and VMs were looked at last. */
  private readonly lookedAt = new Map<string, Milliseconds>();
  /** When each host's last successful health check began. */
  private readonly answeredAt = new Map<string, Milliseconds>();
  /** The actions that this member has started, also in its earlier views. */
  private readonly begun = new Set<string>();
  private readonly power = new PowerActions();
  private readonly fillingSince = new Map<string, Milliseconds>();
  /** Tasks whose outcome is on its way into the log. */
  private readonly told = new Set<string>();

  constructor(found: readonly LogEntry[], isWhole: boolean, ports: ManagerPorts) {
    this.ports = ports;
    this.log = new FleetLog(found, isWhole, {
      told: (...entry) => this.onEntry(...entry),
      log: (...line) => ports.log(...line),
    });
    const lane = (of: 'healthLane' | 'activityLane' | 'powerLane' | 'vmLane' | 'moveLane'): Lane =>
      new Lane(bounds[of], (text) => ports.log('warn', text));
    this.lanes = {
      health: lane('healthLane'),
      activity: lane('activityLane'),
      power: lane('powerLane'),
      look: lane('vmLane'),
      move: lane('moveLane'),
    };
  }

  /** In fleet time. */
  get time(): Milliseconds {
    const { fleet } = this.log;
    return (fleet?.state.time ?? 0) + (this.view === null ? 0 : this.ports.now() - this.timeAt);
  }

  /** Resolves when the order is in the log, with why it was refused; null: it is done. Errors: NOT_PRIMARY, LEADERSHIP_LOST, ADMIN_BUSY. */
  order(order: Order, id: string = randomUUID()): Promise<Refusal> {
    if (this.view === null) throw new FalconError('NOT_PRIMARY', 'this member does not manage the fleet now');
    const known = this.log.fleet?.state.answerTo(id);
    if (known !== undefined) return Promise.resolve(known);
    if (packed({ type: 'order', id, order }) > bounds.snapshotPartBytes)
      throw new FalconError('REQUEST_TOO_LARGE', 'an order');
    const waiting = this.orders.get(id);
    if (waiting !== undefined) return waiting.answer;
    if (this.findings.length >= bounds.findingsMax)
      throw new FalconError('ADMIN_BUSY', 'too many orders wait for the log of the fleet');
    const { promise: answer, resolve, reject } = Promise.withResolvers<Refusal>();
    this.orders.set(id, { answer, resolve, reject });
    this.findings.push({ type: 'order', id, order });
    this.propose();
    return answer;
  }

  tick(): void {
    const leads = this.log.fleet === null ? null : this.ports.leads();
    if (leads !== this.view) this.changeView(leads);
    const { fleet } = this.log;
    if (this.view === null || fleet === null) return;
    this.act();
    for (const host of fleet.state.hosts) this.checkHealth(fleet, host);
    const { vms } = fleet.state;
    const calmMs = bounds.vmLookMs * Math.ceil(vms.length / bounds.vmLooksPerSecond);
    for (const vm of vms) this.lookAtVm(fleet, vm, calmMs);
    this.propose();
  }

  stop(): void {
    this.changeView(null);
  }

  private changeView(view: View | null): void {
    for (const lane of Object.values(this.lanes)) lane.cancelAll();
    for (const { reject } of this.orders.values())
      reject(
        new FalconError('LEADERSHIP_LOST', 'another member manages the fleet; the order may have reached it'),
      );
    this.orders.clear();
    this.findings = [];
    this.proposed = null;
    this.told.clear();
    this.lookedAt.clear();
    this.answeredAt.clear();
    this.view = view;
    this.timeAt = this.ports.now();
    if (view === null) return;
    this.ports.log('info', `manages the fleet in view ${view}`);
    this.act();
  }

  private onEntry(notes: readonly FleetNote[], { view, op, payload }: LogEntry, at: number): void {
    this.timeAt = this.ports.now();
    for (const note of notes) this.ports.tell(note, { view, op }, at);
    const { fleet } = this.log;
    // What was proposed before leadership lapsed may take the place of what was proposed since.
    const [own] = this.proposed?.payloads ?? [];
    if (this.proposed?.isOver() === true && own !== undefined && Buffer.compare(own, payload) !== 0)
      this.findings.unshift(...this.proposed.commands);
    if (this.proposed?.isOver() === true) this.proposed = null;
    for (const [id, answer] of fleet?.state.data.answers ?? []) {
      this.orders.get(id)?.resolve(answer);
      this.orders.delete(id);
    }
    if (this.view === null) return;
    this.act();
    this.propose();
  }

  // ---- appending to the log: one entry at a time, since each names its predecessor

  /** False: there is no room for it now. */
  private find(finding: Finding): boolean {
    if (this.view === null || this.log.fleet?.isNews(finding) !== true) return true;
    if (this.findings.length >= bounds.findingsMax) return false;
    const short = 'detail' in finding ? { detail: finding.detail.slice(0, detailMaxChars) } : {};
    this.findings.push({ ...finding, ...short });
    this.propose();
    return true;
  }

  private propose(): void {
    const { fleet } = this.log;
    if (this.view === null || fleet === null) return;
    const now = this.ports.now();
    if (this.proposed?.isOver() === true) this.proposed = null;
    if (this.proposed !== null) {
      // A full log drops an entry silently.
      if (now - this.proposed.at < bounds.fleetProposalMs) return;
    } else if (this.log.bytesSince > bounds.snapshotEveryBytes) {
      const { snapshots } = this.log;
      const isOver = (): boolean => this.log.snapshots > snapshots;
      this.proposed = { payloads: packSnapshot(fleet), commands: [], isOver, at: now };
    } else {
      const due = fleet.dueAt();
      const elapsedMs = Math.max(0, now - this.timeAt);
      if (this.findings.length === 0 && (due === null || due > fleet.state.time + elapsedMs)) return;
      const commands = this.nextFindings();
      const sequence = fleet.sequence + 1;
      const payload = packEntry({
        ...{ sequence, elapsedMs },
        commands: commands.length === 0 ? [{ type: 'tick' }] : commands,
      });
      const isOver = (): boolean => (this.log.fleet?.sequence ?? 0) >= sequence;
      this.proposed = { payloads: [payload], commands, isOver, at: now };
    }
    this.proposed.at = now;
    for (const payload of this.proposed.payloads) this.ports.propose(payload);
  }

  /** As many as an entry has room for. */
  private nextFindings(): FleetCommand[] {
    let bytes = 0;
    const room = this.findings.findIndex((one, i) => {
      bytes += packed(one);
      return i > 0 && (bytes > bounds.snapshotPartBytes || i >= bounds.findingsPerEntry);
    });
    return this.findings.splice(0, room < 0 ? this.findings.length : room);
  }

  // ---- what the primary finds out by itself

  private checkHealth(fleet: Fleet, host: HostRecord): void {
    this.regularly(
      `health ${host.name}`,
      fleet.state.period('kvm.ha.health.check.interval', host),
      this.lanes.health,
      async (signal) => {
        await this.askHost(fleet, host, signal);
      },
    );
  }

  /** Returns whether the host answers. */
  private async askHost(fleet: Fleet, host: HostRecord, signal: AbortSignal): Promise<boolean> {
    const timeoutMs = fleet.state.period('kvm.ha.health.check.timeout', host);
    const limit = limited(signal, timeoutMs);
    const askedAt = this.ports.now();
    const found = await inTime(this.ports.hosts[host.provider].health(host, limit), limit).then(
      (boot) => ({ passed: true, detail: '', boot }),
      (error: unknown) => ({ passed: false, detail: messageOf(error), boot: null }),
    );
    if (!signal.aborted) this.find({ type: 'health', host: host.name, ...found });
    if (!found.passed) return false;
    this.answeredAt.set(host.name, askedAt);
    this.power.onHealthy(host.name);
    return true;
  }

  /** `calmMs`: how often if nothing bad is known of it. */
  private lookAtVm(fleet: Fleet, vm: VmRecord, calmMs: Milliseconds): void {
    const { name, members } = vm;
    const hosts = members.map(({ host }) => fleet.state.host(host));
    const provider = hosts[0]?.provider ?? 'kvm';
    const isCalm =
      vm.action === null && members.every(isCopy) && hosts.every((host) => host?.healthy === true);
    const everyMs = isCalm ? calmMs : bounds.vmLookMs;
    this.regularly(`look ${name}`, everyMs, this.lanes.look, async (signal) => {
      const limit = limited(signal, bounds.vmLookTimeoutMs);
      const members = await this.ports.vms[provider].look(vm, hostsOf(fleet), limit);
      if (!signal.aborted) this.find({ type: 'vm-seen', vm: name, members: this.calmed(vm, members) });
    });
  }

  /** A diverged replica resyncs briefly, so that state is reported only if it lasts. */
  private calmed(vm: VmRecord, seen: readonly SeenMember[]): SeenMember[] {
    return seen.map((member) => {
      const key = `${vm.name} ${member.node}`;
      const known = vm.members.find(({ node }) => node === member.node);
      if (member.state !== 'filling' || known?.state !== 'whole') {
        this.fillingSince.delete(key);
        return member;
      }
      const since = this.fillingSince.get(key) ?? this.ports.now();
      this.fillingSince.set(key, since);
      return this.ports.now() - since < bounds.vmFillingMs ? { ...member, state: 'whole' } : member;
    });
  }

  /** Its next turn comes when this one is over, and no sooner than `everyMs` after it began. */
  private regularly(
    key: string,
    everyMs: Milliseconds,
    lane: Lane,
    job: (signal: AbortSignal) => Promise<void>,
  ): void {
    const now = this.ports.now();
    if (now - (this.lookedAt.get(key) ?? -Infinity) < everyMs) return;
    if (lane.run(key, job)) this.lookedAt.set(key, now);
  }

  // ---- what the log has ordered

  private act(): void {
    const { fleet } = this.log;
    assert(fleet !== null, 'a fleet that is not known is not managed');
    const wanted = new Set<string>();
    for (const task of fleet.tasks()) {
      const key = keyOf(task);
      wanted.add(key);
      if (!this.told.has(key)) this.carryOut(fleet, task, key);
    }
    for (const keys of [this.told, this.begun])
      for (const key of keys) if (!wanted.has(key)) keys.delete(key);
    for (const lane of [this.lanes.activity, this.lanes.power, this.lanes.move])
      for (const key of lane.keys) if (!wanted.has(key)) lane.cancel(key);
  }

  private carryOut(fleet: Fleet, task: Task, key: string): void {
    const outcome = (finding: Finding, signal: AbortSignal): void => {
      // What there is no room for is found out once more.
      if (!signal.aborted && this.find(finding)) this.told.add(key);
    };
    switch (task.type) {
      case 'activity': {
        const { host } = task;
        this.lanes.activity.run(key, async (signal) =>
          outcome(
            { type: 'activity', host: host.name, ...(await this.askNeighbours(fleet, host, signal)) },
            signal,
          ),
        );
        return;
      }
      case 'power': {
        const { host, action } = task;
        const { kind, token } = action;
        const setting = kind === 'reset' ? 'kvm.ha.recover.timeout' : 'kvm.ha.fence.timeout';
        const inherited = token.view !== this.view || this.begun.has(key);
        const order = { kind, inherited, timeoutMs: fleet.state.period(setting, host) };
        this.lanes.power.run(key, async (signal) => {
          this.begun.add(key);
          const control = this.ports.controlOf(host);
          const look: PowerAction['look'] = () => this.lookAgain(fleet, host, signal);
          const finding = await this.power.carryOut({ host: host.name, token, control, order, look }, signal);
          if (finding !== null) outcome(finding, signal);
        });
        return;
      }
      case 'move': {
        const { vm, action } = task;
        const provider = fleet.state.host(action.to)?.provider ?? 'kvm';
        this.lanes.move.run(key, async (signal) => {
          const limit = limited(signal, bounds.memberMoveMs);
          const { token } = action;
          const inherited = token.view !== this.view || this.begun.has(key);
          this.begun.add(key);
          const ended = await this.ports.vms[provider].move(vm, action, hostsOf(fleet), limit).then(
            () => ({ done: true, mayRun: true, detail: 'done' }),
            (error: unknown) => ({ done: false, mayRun: mayRun(error, inherited), detail: messageOf(error) }),
          );
          outcome({ type: 'moved', vm: vm.name, token, ...ended }, signal);
        });
      }
    }
  }

  /** Just before its power is switched, whatever was found out before. `spares`: something speaks against it. */
  private async lookAgain(
    fleet: Fleet,
    host: HostRecord,
    signal: AbortSignal,
  ): Promise<Seen & { readonly spares: boolean }> {
    await this.recheckNeighbours(fleet, host, signal);
    const [answers, seen] = await Promise.all([
      this.askHost(fleet, host, signal),
      this.askNeighbours(fleet, host, signal),
    ]);
    if (answers) return { activity: 'active', detail: 'it answers', spares: true };
    if (seen.activity === 'active') return { ...seen, spares: true };
    if (!canTell(fleet.state, host, seen.activity))
      return { activity: 'unknown', detail: `activity unknown: ${seen.detail}`, spares: true };
    // Others may have failed since it was ordered.
    const spared = fleet.spares(host);
    if (spared !== null) return { activity: 'unknown', detail: spared, spares: true };
    return { ...seen, spares: false };
  }

  /** Neighbours may have failed at the same time as `host`, unnoticed. Waits until each has answered again or is logged as failed. */
  private async recheckNeighbours(fleet: Fleet, host: HostRecord, signal: AbortSignal): Promise<void> {
    const since = this.ports.now();
    for (const { name } of fleet.state.neighbours(host)) this.lookedAt.delete(`health ${name}`);
    const isKnown = ({ name, healthy }: HostRecord): boolean =>
      healthy !== true || (this.answeredAt.get(name) ?? -Infinity) >= since;
    await waitUntil(() => signal.aborted || fleet.state.neighbours(host).every(isKnown), {
      timeoutMs: Infinity,
      everyMs: recheckPollMs,
    });
  }

  /** One neighbour that sees activity is enough. Inconclusive answers do not count. */
  private async askNeighbours(fleet: Fleet, host: HostRecord, signal: AbortSignal): Promise<Seen> {
    // Hosts that share a VM with it would receive from it.
    const placed = fleet.state.vms.map(({ members }) => members.map((member) => member.host));
    const common = new Set(placed.filter((hosts) => hosts.includes(host.name)).flat());
    const asked = fleet.state
      .neighbours(host)
      .filter(({ healthy }) => healthy === true)
      .sort((a, b) => Number(common.has(b.name)) - Number(common.has(a.name)))
      .slice(0, bounds.neighboursAsked);
    if (asked.length === 0) return { activity: 'unknown', detail: 'no neighbour answers' };
    const limit = limited(signal, fleet.state.period('kvm.ha.activity.check.timeout', host));
    const answers = await Promise.all(
      asked.map((neighbour) =>
        inTime(this.ports.hosts[host.provider].activity(host, neighbour, limit), limit).catch(
          (): Activity => 'unknown',
        ),
      ),
    );
    const activity =
      (['active', 'inactive', 'silent'] as const).find((one) => answers.includes(one)) ?? 'unknown';
    return { activity, detail: asked.map(({ name }, i) => `${name}: ${answers[i]}`).join(', ') };
  }
}

/** What another primary has begun may have been done, whatever has failed since. */
function mayRun(error: unknown, inherited: boolean): boolean {
  return !(error instanceof NotStartedError) && (inherited || error instanceof UncertainError);
}

/** In bytes. */
function packed(command: FleetCommand): number {
  return pack(command).length;
}

function hostsOf({ state }: Fleet): Hosts {
  return {
    named: (name) => state.host(name),
    at: (address) => state.hosts.find((host) => host.address === address) ?? null,
  };
}

function keyOf(task: Task): string {
  if (task.type === 'activity') return `activity ${task.host.name} ${task.host.since}`;
  const name = task.type === 'power' ? task.host.name : task.vm.name;
  return `${task.type} ${name} ${tokenText(task.action.token)}`;
}

/** A provider that ignores its signal must not block the manager. */
function inTime<T>(work: Promise<T>, limit: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const late = (): void => reject(new Error('no answer in time'));
    // A rejection that comes too late must be handled too.
    work.then(resolve, reject).finally(() => limit.removeEventListener('abort', late));
    if (limit.aborted) late();
    else limit.addEventListener('abort', late, { once: true });
  });
}
