/** The manager of a fleet, three members of it over a log that this test keeps, with simulated hosts. */
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';

import type { FleetNote, HostRecord, HostSpec, Order, Refusal } from '../../src/fleet/types.js';
import { asFalconError } from '../../src/lib/errors.js';
import { monotonicMs, sleep, waitUntil } from '../../src/lib/time.js';
import { FleetLog, type LogEntry, packEntry, packSnapshot } from '../../src/manager/fleet-log.js';
import { Manager } from '../../src/manager/manager.js';
import {
  SimulatedPower,
  changeSimulated,
  readSimulated,
  simulatedHosts,
  simulatedVms,
} from '../../src/manager/simulator.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { answeringHosts } from '../support/answering-hosts.js';
import { temporaryDirectory } from '../support/directory.js';
import { MockClock } from '../support/mock-clock.js';

/** Commits what the leader proposes, a little later, on all members. */
class World {
  readonly members: Manager[] = [];
  readonly log: LogEntry[] = [];
  readonly notes: FleetNote[][] = [[], [], []];
  leader = 0;
  view = 1;
  /** The log takes nothing. */
  full = false;
  private readonly directory: string;
  private readonly timer: NodeJS.Timeout;

  constructor(t: { teardown(handler: () => void): void }) {
    new MockClock(t).run();
    this.directory = temporaryDirectory(t);
    for (const self of [0, 1, 2]) this.members.push(this.member(self, []));
    this.timer = setInterval(() => {
      for (const member of this.members) member.tick();
    }, 20);
    t.teardown(() => {
      clearInterval(this.timer);
      for (const member of this.members) member.stop();
    });
  }

  member(self: number, found: readonly LogEntry[]): Manager {
    return new Manager(found, true, {
      now: monotonicMs,
      leads: () => (this.leader === self ? this.view : null),
      propose: (payload) => {
        const view = this.view;
        setTimeout(() => {
          if (!this.full && view === this.view && this.leader === self) this.commit(payload);
        }, 1);
      },
      tell: (note) => this.notes[self]?.push(note),
      log: () => undefined,
      hosts: { kvm: simulatedHosts, simulator: simulatedHosts },
      vms: { kvm: simulatedVms, simulator: simulatedVms },
      controlOf: (host) => new SimulatedPower(host),
    });
  }

  commit(payload: Uint8Array, command = true): void {
    const entry = { view: this.view, op: this.log.length + 1, command, payload };
    this.log.push(entry);
    for (const member of this.members) member.log.committed(entry);
  }

  lead(member: number): void {
    this.leader = member;
    this.view++;
    this.commit(new Uint8Array(), false);
  }

  get primary(): Manager {
    return this.members[this.leader]!;
  }

  script(name: string): string {
    return join(this.directory, `${name}.json`);
  }

  /** As soon as somebody manages the fleet. */
  async order(order: Order): Promise<Refusal> {
    for (;;) {
      try {
        return await this.primary.order(order);
      } catch (error) {
        if (asFalconError(error).code !== 'NOT_PRIMARY') throw error;
        await sleep(5);
      }
    }
  }

  async hosts(...names: string[]): Promise<void> {
    for (const name of names) {
      const reach = this.script(name);
      writeFileSync(reach, '{}');
      const host: HostSpec = {
        ...{ name, reach, zone: 'z', cluster: 'c', rack: name, provider: 'simulator', address: '127.0.0.1' },
        ...{ power: 'simulator://', password: null, memoryMiB: 4096 },
      };
      await this.order({ type: 'add-host', host });
    }
    for (const [name, value] of Object.entries({
      'kvm.ha.health.check.interval': 0.1,
      'kvm.ha.health.check.timeout': 0.1,
      'kvm.ha.activity.check.interval': 0.1,
      'kvm.ha.activity.check.max.attempts': 2,
      'kvm.ha.fence.timeout': 1,
      'kvm.ha.recover.timeout': 1,
      'kvm.ha.recover.failure.threshold': 0,
      'vm.replace.after': 1,
    }))
      await this.order({ type: 'set', scope: null, name, value });
    await this.order({ type: 'switch', scope: null, on: true });
  }

  state(name: string): string {
    return this.primary.log.fleet?.state.host(name)?.state ?? 'none';
  }

  async becomes(name: string, state: string, timeoutMs = 30_000): Promise<void> {
    const reached = await waitUntil(() => this.state(name) === state, { timeoutMs, everyMs: 10 });
    if (!reached) throw new Error(`${name} is ${this.state(name)}, not ${state}: ${this.story(name)}`);
  }

  story(name: string): string {
    return (this.notes[this.leader] ?? [])
      .filter((note) => note.name === name)
      .map(({ text }) => text)
      .join('\n');
  }
}

t.test('a host that dies is fenced, and all members have the same story', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2', 'h3');
  await world.becomes('h1', 'Available');
  changeSimulated(world.script('h1'), { health: 'silent' });
  await world.becomes('h1', 'Fenced');
  t.same(readSimulated(world.script('h1')).orders, ['off']);
  t.match(world.story('h1'), /neighbours: inactive \(h2: inactive, h3: inactive\)/);
  await sleep(50);
  t.same(world.notes[1], world.notes[0]);
  t.same(world.notes[2], world.notes[0]);

  t.test('a member that starts again reads it in its log', (t) => {
    const again = world.member(1, world.log.slice());
    t.equal(again.log.fleet?.sequence, 0, 'what it finds may not be committed');
    again.log.committed({ view: 9, op: world.log.length + 1, command: false, payload: new Uint8Array() });
    t.same(again.log.fleet?.state.data, world.primary.log.fleet?.state.data);
    t.end();
  });

  t.test('one whose log begins anew waits for a snapshot', (t) => {
    const ignored = { told: () => undefined, log: () => undefined };
    const log = new FleetLog([], true, ignored);
    log.passedOver();
    for (const entry of world.log.slice(5)) log.committed(entry);
    t.equal(log.fleet, null);
    const { fleet } = world.primary.log;
    packSnapshot(fleet!).forEach((payload, i) =>
      log.committed({ view: 9, op: 1000 + i, command: true, payload }),
    );
    t.same(log.fleet?.state.data, fleet?.state.data);
    t.end();
  });

  t.test('a command of a later version: it knows that it does not know', (t) => {
    const said: string[] = [];
    const log = new FleetLog([], true, { told: () => undefined, log: (_level, text) => said.push(text) });
    const payload = Buffer.from([
      0x94,
      0,
      1,
      0,
      0x91,
      0x81,
      0xa4,
      ...Buffer.from('type'),
      0xa3,
      ...Buffer.from('new'),
    ]);
    log.committed({ view: 1, op: 1, command: true, payload });
    t.equal(log.fleet, null);
    t.match(said, [/VERSION_MISMATCH: .* a command new/]);
    t.end();
  });
});

t.test(
  'the primary changes while a host is being fenced: that is neither repeated nor forgotten',
  async (t) => {
    const world = new World(t);
    await world.hosts('h1', 'h2', 'h3');
    await world.becomes('h1', 'Available');
    // The order arrives, its answer does not.
    changeSimulated(world.script('h1'), { health: 'silent', control: 'hangs' });
    await world.becomes('h1', 'Fencing');
    await waitUntil(() => readSimulated(world.script('h1')).orders.length > 0, {
      timeoutMs: 500,
      everyMs: 5,
    });
    world.lead(1);
    changeSimulated(world.script('h1'), { control: 'obeys', power: 'off' });
    await world.becomes('h1', 'Fenced');
    t.match(world.story('h1'), /switching off: it was off already/);
    t.notMatch(readSimulated(world.script('h1')).orders, ['off', 'off']);

    // A reset cannot be asked for its outcome: it counts as done, and is not ordered again.
    await world.order({ type: 'set', scope: null, name: 'kvm.ha.recover.failure.threshold', value: 1 });
    changeSimulated(world.script('h2'), { health: 'silent', control: 'hangs' });
    changeSimulated(world.script('h1'), { health: 'well', power: 'on' });
    await world.becomes('h2', 'Recovering');
    await waitUntil(() => readSimulated(world.script('h2')).orders.length > 0, {
      timeoutMs: 500,
      everyMs: 5,
    });
    world.lead(2);
    changeSimulated(world.script('h2'), { control: 'obeys' });
    await world.becomes('h2', 'Recovered');
    changeSimulated(world.script('h2'), { health: 'well', boots: 2 });
    await world.becomes('h2', 'Available');
    t.same(readSimulated(world.script('h2')).orders, ['reset']);
    t.match(world.story('h2'), /the previous primary ordered it, and may have done it/);
  },
);

for (const control of ['refuses', 'lies', 'hangs'] as const)
  t.test(`a BMC that ${control}: the host is fenced only once it reports Off`, async (t) => {
    const world = new World(t);
    await world.hosts('h1', 'h2', 'h3');
    await world.becomes('h1', 'Available');
    changeSimulated(world.script('h1'), { health: 'silent', control });
    await world.becomes('h1', 'Fencing');
    await sleep(1500);
    t.equal(world.state('h1'), 'Fencing', control);
    changeSimulated(world.script('h1'), { control: 'obeys' });
    await world.becomes('h1', 'Fenced');
  });

t.test('a refused reset does not count, and endless refusals do not block fencing', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2', 'h3');
  await world.order({ type: 'set', scope: null, name: 'kvm.ha.recover.failure.threshold', value: 1 });
  const orders = (): readonly string[] => readSimulated(world.script('h1')).orders;
  changeSimulated(world.script('h1'), { health: 'silent', control: 'refuses' });
  await waitUntil(() => orders().length > 0, { timeoutMs: 10_000, everyMs: 5 });
  changeSimulated(world.script('h1'), { control: 'obeys' });
  await world.becomes('h1', 'Available');
  t.same(orders(), ['reset', 'reset']);
  t.match(world.story('h1'), /its BMC did not accept the reset: wrong password/);

  changeSimulated(world.script('h1'), { health: 'silent', control: 'refuses', orders: [] });
  await world.becomes('h1', 'Fencing');
  t.same(orders(), ['reset', 'reset', 'reset']);
});

t.test('a host dies, and its VM has a new third replica', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2', 'h3', 'h4');
  const members = ['h1', 'h2', 'h3'].map((host, i) => ({ node: `n${i + 1}`, host }));
  t.equal(
    await world.order({
      type: 'add-vm',
      vm: { name: 'a', cluster: 'a-00000000', memoryMiB: 1024, spread: 'rack', home: null, members },
    }),
    null,
  );
  changeSimulated(world.script('h1'), { health: 'silent' });
  const vm = (): unknown =>
    world.primary.log.fleet?.state.vm('a')?.members.map(({ host, state }) => `${host} ${state}`);
  const isFull = (): boolean =>
    JSON.stringify(vm()) === JSON.stringify(['h4 serves', 'h2 whole', 'h3 whole']);
  t.ok(await waitUntil(isFull, { timeoutMs: 10_000, everyMs: 20 }), JSON.stringify(vm()));
  t.match(readFileSync(world.script('h1'), 'utf8'), /off/);
});

t.test('an order that is sent twice is carried out once', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2');
  const before = world.log.length;
  const order: Order = { type: 'maintain', host: 'h1', on: true };
  t.same(await Promise.all([world.primary.order(order, 'x'), world.primary.order(order, 'x')]), [null, null]);
  t.equal(await world.primary.order({ type: 'remove-host', host: 'h1' }, 'x'), null, 'its answer is known');
  t.equal(world.state('h1'), 'Ineligible', 'nothing else was done');
  t.ok(world.log.length > before);
  t.match(await world.order({ type: 'remove-vm', vm: 'z' }), /there is no VM z/);
  t.throws(() => world.members[1]!.order(order), { code: 'NOT_PRIMARY' });
});

const secondThoughts = {
  'a host that answers again': [{ health: 'well' }, 'Available', /is left alone: it answers/],
  'a host that neighbours see at work': [{ activity: 'active' }, 'Degraded', /it shows activity/],
  'a host of which nobody can tell': [{ activity: 'unknown' }, 'Suspect', /activity unknown/],
} as const;

for (const [what, [found, state, told]] of Object.entries(secondThoughts))
  t.test(`${what} before its power is switched is left alone`, async (t) => {
    const world = new World(t);
    await world.hosts('h1', 'h2', 'h3');
    for (const name of ['h1', 'h2', 'h3']) await world.becomes(name, 'Available');
    const isChecked = (name: string): boolean => world.primary.log.fleet!.state.host(name)!.healthy === true;
    t.ok(await waitUntil(() => ['h2', 'h3'].every(isChecked), { timeoutMs: 30_000, everyMs: 10 }));
    changeSimulated(world.script('h1'), { health: 'silent' });
    await world.becomes('h1', 'Suspect');
    // All members of the manager stop, and start again when much has changed.
    const host = world.primary.log.fleet!.state.host('h1')!;
    world.leader = -1;
    host.state = 'Fencing';
    host.action = { kind: 'off', token: { view: 1, op: 1 }, attempt: 1 };
    for (const member of world.members.slice(1))
      Object.assign(member.log.fleet!.state.host('h1')!, { state: 'Fencing', action: host.action });
    changeSimulated(world.script('h1'), found);
    world.lead(2);
    await world.becomes('h1', state);
    t.match(world.story('h1'), told);
    t.same(readSimulated(world.script('h1')).orders, []);
  });

t.test('an entry of an earlier leadership takes the place of one of this one: nothing is lost', async (t) => {
  const world = new World(t);
  await world.hosts('h1');
  const waiting = world.primary.order({ type: 'maintain', host: 'h1', on: true }, 'late');
  const { fleet } = world.primary.log;
  const sequence = fleet!.sequence + 1;
  world.commit(packEntry({ sequence, elapsedMs: 0, commands: [{ type: 'tick' }] }));
  t.equal(await waiting, null);
  t.equal(fleet!.state.host('h1')?.maintained, true);
});

t.test('an outcome for which there is no room is found out once more', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2', 'h3');
  await world.becomes('h1', 'Available');
  changeSimulated(world.script('h1'), { health: 'silent', control: 'hangs' });
  await world.becomes('h1', 'Fencing');
  world.full = true;
  const orders: Promise<Refusal>[] = [];
  const order: Order = { type: 'remove-host', host: 'none' };
  const isTaken = (): boolean => {
    try {
      orders.push(world.primary.order(order, String(orders.length)));
      return true;
    } catch (error) {
      return asFalconError(error).code !== 'ADMIN_BUSY';
    }
  };
  while (isTaken());
  t.ok(orders.length > 1000, `${orders.length} orders wait`);
  // Until the attempt is given up.
  await sleep(1500);
  world.full = false;
  changeSimulated(world.script('h1'), { control: 'obeys' });
  await world.becomes('h1', 'Fenced');
  t.match(await orders.at(-1), /there is no host none/);
});

t.test('others fail before its power is switched: the network is suspected', async (t) => {
  const world = new World(t);
  await world.hosts('h1', 'h2', 'h3', 'h4', 'h5');
  await world.becomes('h1', 'Available');
  await world.order({ type: 'switch', scope: { kind: 'host', name: 'h2' }, on: false });
  changeSimulated(world.script('h2'), { health: 'silent' });
  changeSimulated(world.script('h1'), { health: 'silent' });
  const spared = /2 of 5 hosts of c are failing at once/;
  t.ok(await waitUntil(() => spared.test(world.story('h1')), { timeoutMs: 10_000, everyMs: 10 }));
  t.same(readSimulated(world.script('h1')).orders, []);
});

t.test('the provider that docs/internals/fleet.md shows does what is said there', async (t) => {
  const [, shown] = readFileSync(join(repositoryRoot, 'test/support/answering-hosts.ts'), 'utf8').split(
    'shows it.\n',
  );
  t.ok(
    readFileSync(join(repositoryRoot, 'docs/internals/fleet.md'), 'utf8').includes(shown ?? '-'),
    'the same text',
  );
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  const host = { reach: `127.0.0.1:${port}` } as HostRecord;
  const { signal } = new AbortController();
  t.equal(await answeringHosts.health(host, signal), null);
  await new Promise((resolve) => server.close(resolve));
  await t.rejects(answeringHosts.health(host, signal), { code: 'ECONNREFUSED' });
});

t.test('hosts that failed together are spared, although only one check has come round', async (t) => {
  const world = new World(t);
  const silent = ['h1', 'h2', 'h3'];
  await world.hosts(...silent, 'h4', 'h5');
  for (const name of silent) await world.becomes(name, 'Available');
  for (const name of ['h2', 'h3']) {
    const scope = { kind: 'host', name } as const;
    await world.order({ type: 'set', scope, name: 'kvm.ha.health.check.interval', value: 3600 });
  }
  for (const name of silent) changeSimulated(world.script(name), { health: 'silent' });
  const isDecided = (): boolean => /the network is suspected|-> Fenced/.test(world.story('h1'));
  t.ok(await waitUntil(isDecided, { timeoutMs: 30_000, everyMs: 10 }), world.story('h1'));
  t.same(readSimulated(world.script('h1')).orders, []);
});
