/**
 * A fleet of 1 000 hosts and 5 000 VMs of which one host in a hundred dies within a minute: what that costs the manager, and how long VMs lack a copy. The
 * core and the log's entries are the real ones; hosts, neighbours, power controls and copies are delays. Time passes as fast as the processor can.
 *
 *   HOSTS=1000 VMS=5000 FAILING=10 COPY_S=20 node dist/bench/fleet.js
 */
import { Fleet, type Task } from '../src/fleet/fleet.js';
import type { FleetCommand, HostSpec } from '../src/fleet/types.js';
import { bounds } from '../src/lib/bounds.js';
import { Random } from '../src/lib/random.js';
import { monotonicMs, sleep } from '../src/lib/time.js';
import { packEntry, packSnapshot } from '../src/manager/fleet-log.js';
import { Manager } from '../src/manager/manager.js';
import type { HostProvider, VmProvider } from '../src/manager/providers.js';

const setting = (name: string, fallback: number): number => Number(process.env[name] ?? fallback);
const hostCount = setting('HOSTS', 1000);
const vmCount = setting('VMS', 5000);
const failing = setting('FAILING', Math.ceil(hostCount / 100));
const copyMs = setting('COPY_S', 20) * 1000;
const clusterHosts = 50;
/** Of an answer, and of an order to a power control. */
const answerMs = 50;
const powerMs = 3000;
const minute = 60_000;
const idleMs = 10_000;

const random = new Random(1);
const fleet = new Fleet();
let time = 0;
let entries = 0;
let bytes = 0;
let op = 0;
const later: { at: number; command: () => FleetCommand | null }[] = [];
const begun = new Set<string>();
const moving = { now: 0, most: 0 };

function apply(commands: readonly FleetCommand[]): void {
  for (let i = 0; i < commands.length || i === 0; i += bounds.findingsPerEntry) {
    const entry = {
      sequence: fleet.sequence + 1,
      elapsedMs: time - fleet.state.time,
      commands: commands.slice(i, i + bounds.findingsPerEntry),
    };
    bytes += packEntry(entry).length + bounds.entryHeadBytes;
    entries++;
    fleet.apply(entry, { view: 1, op: ++op });
  }
}

function specOf(i: number): HostSpec {
  const cluster = Math.floor(i / clusterHosts);
  return {
    ...{ name: `h${i}`, reach: `root@h${i}`, address: '10.0.0.1', provider: 'kvm' },
    ...{ zone: `z${cluster % 3}`, cluster: `c${cluster}`, rack: `r${Math.floor(i / 10)}` },
    ...{ power: `ipmi://admin@b${i}`, password: 'x'.repeat(60), memoryMiB: 256 * 1024 },
  };
}

function order(order: Extract<FleetCommand, { type: 'order' }>['order']): FleetCommand {
  return { type: 'order', id: String(++op), order };
}

function start(task: Task): void {
  const token = task.type === 'activity' ? { view: 0, op: 0 } : task.action.token;
  const name = task.type === 'move' ? task.vm.name : task.host.name;
  const key =
    task.type === 'activity'
      ? `${name} ${task.host.since} ${task.host.samples.taken}`
      : `${name} ${token.op}`;
  if (begun.has(key) || (task.type === 'move' && moving.now >= bounds.moveLane.most)) return;
  begun.add(key);
  if (task.type === 'activity')
    later.push({
      at: time + answerMs,
      command: () => ({
        type: 'activity',
        host: name,
        activity: 'inactive',
        detail: 'h1: inactive, h2: inactive',
      }),
    });
  else if (task.type === 'power') {
    const says = task.action.kind === 'off' ? 'off' : 'on';
    later.push({
      at: time + powerMs,
      command: () => ({ type: 'power', host: name, token, done: true, says, detail: 'done' }),
    });
  } else {
    moving.most = Math.max(moving.most, ++moving.now);
    const command = (): FleetCommand => {
      moving.now--;
      return { type: 'moved', vm: name, token, done: true, mayRun: true, detail: 'done' };
    };
    later.push({ at: time + copyMs, command });
  }
}

const specs = Array.from({ length: hostCount }, (_, i) => specOf(i));
apply(specs.map((host) => order({ type: 'add-host', host })));
apply(specs.map(({ name }) => ({ type: 'health', host: name, passed: true, detail: '', boot: 'b1' })));
apply([order({ type: 'switch', scope: null, on: true })]);
for (let i = 0; i < vmCount; i++) {
  const at = Math.floor(random.float() * hostCount);
  const members = [0, 10, 20].map((step, n) => ({ node: `h${n + 1}`, host: `h${(at + step) % hostCount}` }));
  const vm = {
    name: `v${i}`,
    cluster: `v${i}-00000000`,
    memoryMiB: 4096,
    spread: 'rack',
    home: null,
    members,
  } as const;
  apply([order({ type: 'add-vm', vm })]);
}
const seen = fleet.state.vms.map(({ name, members }): FleetCommand => ({
  type: 'vm-seen',
  vm: name,
  members: members.map(({ node, host }, i) => ({ node, host, state: i === 0 ? 'serves' : 'whole' })),
}));
apply(seen);
const healthy = packSnapshot(fleet);
const snapshotBytes = healthy.reduce((sum, part) => sum + part.length, 0);

/** When each of them dies. */
const dead = new Map<string, number>();
while (dead.size < failing) dead.set(`h${Math.floor(random.float() * hostCount)}`, random.float() * minute);
for (const [host, at] of dead) {
  later.push({
    at: at + random.float() * 3000,
    command: () => ({ type: 'health', host, passed: false, detail: 'no answer', boot: null }),
  });
  for (const vm of fleet.state.vms.filter(({ members }) => members.some((member) => member.host === host)))
    later.push({
      at: at + random.float() * 1000,
      command: () => {
        const states = vm.members.map(
          ({ node, host: on }) => ({ node, host: on, state: dead.has(on) ? 'away' : 'whole' }) as const,
        );
        const first = states.findIndex(({ state }) => state === 'whole');
        return {
          type: 'vm-seen',
          vm: vm.name,
          members: states.map((one, i) => (i === first ? { ...one, state: 'serves' } : one)),
        };
      },
    });
}

[entries, bytes] = [0, 0];
const before = process.cpuUsage();
const lackedSince = new Map<string, number>();
const lacked: number[] = [];
const isLacking = ({ members }: (typeof fleet.state.vms)[number]): boolean =>
  members.some(({ host }) => (dead.get(host) ?? Infinity) <= time);
while (time < 60 * minute) {
  time += bounds.fleetTickMs;
  const due = later.filter(({ at }) => at <= time);
  for (const one of due) later.splice(later.indexOf(one), 1);
  const commands = due.flatMap(({ command }) => command() ?? []);
  const timer = fleet.dueAt();
  if (commands.length === 0 && (timer === null || timer > time) && time % minute > 0) continue;
  apply(commands);
  for (const task of fleet.tasks()) start(task);
  for (const vm of fleet.state.vms) {
    const since = lackedSince.get(vm.name);
    if (isLacking(vm) === (since !== undefined)) continue;
    if (since === undefined) lackedSince.set(vm.name, time);
    else {
      lacked.push(time - since);
      lackedSince.delete(vm.name);
    }
  }
  if (later.length === 0 && lackedSince.size === 0 && time > 10 * minute) break;
}
const { user, system } = process.cpuUsage(before);
const { heapUsed } = process.memoryUsage();

/** Nothing happens, and all hosts and VMs are looked at as often as they should be; they answer at once. Returns the share of a processor. */
async function idleShare(): Promise<number> {
  const found = healthy.map((payload, i) => ({ view: 1, op: i + 1, command: true, payload }));
  let last = found.length;
  const health = (): Promise<string> => Promise.resolve('b1');
  const hosts: HostProvider = { health, activity: () => Promise.resolve('unknown') };
  const vms: VmProvider = { look: ({ members }) => Promise.resolve(members), move: () => Promise.resolve() };
  const manager = new Manager(found, false, {
    now: monotonicMs,
    leads: () => 1,
    propose: (payload) => {
      const entry = { view: 1, op: ++last, command: true, payload };
      setImmediate(() => manager.log.committed(entry));
    },
    ...{ tell: () => undefined, log: () => undefined },
    hosts: { kvm: hosts, simulator: hosts },
    vms: { kvm: vms, simulator: vms },
    controlOf: () => {
      throw new Error('no power is switched');
    },
  });
  for (const entry of found) manager.log.committed(entry);
  const timer = setInterval(() => manager.tick(), bounds.fleetTickMs);
  await sleep(2000);
  const start = process.cpuUsage();
  await sleep(idleMs);
  const used = process.cpuUsage(start);
  clearInterval(timer);
  manager.stop();
  return (used.user + used.system) / 1000 / idleMs;
}
lacked.sort((a, b) => a - b);
const states = [...dead.keys()].map((host) => fleet.state.host(host)?.state);
console.log(
  JSON.stringify(
    {
      ...{ hosts: hostCount, vms: vmCount, failing, copySeconds: copyMs / 1000 },
      replicasLost: lacked.length,
      secondsWithoutACopy: {
        median: (lacked[lacked.length >> 1] ?? 0) / 1000,
        last: (lacked.at(-1) ?? 0) / 1000,
      },
      copiesAtOnce: moving.most,
      minutesSimulated: Math.round(time / 6000) / 10,
      log: { entries, bytes, snapshotBytes },
      processorSeconds: (user + system) / 1e6,
      processorShareWhenIdle: Math.round((await idleShare()) * 100) / 100,
      heapMiB: Math.round(heapUsed / 2 ** 20),
      fenced: states.filter((state) => state === 'Fenced').length,
      notYet: states.filter((state) => state !== 'Fenced'),
    },
    null,
    2,
  ),
);
