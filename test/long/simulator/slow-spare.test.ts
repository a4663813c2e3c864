/** An active backup that the VM can do without delays no client, and is in sync only when it has caught up. */
import t, { type Test } from 'tap';

import { NativePlane } from '../../../src/adapters/addon/native-plane.js';
import { bounds } from '../../../src/lib/bounds.js';
import { syncOpOf } from '../../sim/engine.js';
import { exchange } from '../../sim/exchange.js';
import { Life } from '../../sim/life.js';
import type { SimNode } from '../../sim/world.js';

const calmMs = 15_000;
/** Too short for a backup to count as late or unreachable. */
const stallMs = 80;
const keys = [0, 1, 2];
const firstPort = 40_000;

/** Each client writes a register of its own without a pause, so all guests answer alike. */
class Service {
  readonly life: Life;
  answers = 0;
  readonly wrong: string[] = [];
  private readonly asked = new Map<number, string>();
  private writes = 0;

  constructor(t: Test, seed = Number(process.env['SEED'] ?? 1)) {
    this.life = new Life(t, seed, 'compared', 'active');
    this.life.stepOwnClients = () => this.takeReplies();
  }

  get inSync(): readonly number[] {
    return this.life.primary()?.engine?.vm.roster.inSync.current?.members ?? [];
  }

  /** Returns a backup. */
  async start(): Promise<SimNode> {
    const { life } = this;
    await life.pass(calmMs, false, () => life.whole() && this.inSync.length === 3);
    for (const key of keys) this.write(key);
    await this.pass(calmMs, () => this.answers > 30 && this.inSync.length === 3);
    return life.world.nodes.find((node) => node !== life.primary())!;
  }

  pass(forMs: number, until = (): boolean => false): Promise<boolean> {
    return this.life.pass(forMs, false, until);
  }

  /** Returns how many requests were answered during the stalls, beyond those that were under way. */
  async stutter(stall: (on: boolean) => void, times: number): Promise<number> {
    let answered = 0;
    for (let time = 0; time < times; time++) {
      const before = this.answers + keys.length;
      stall(true);
      await this.pass(stallMs);
      answered += Math.max(this.answers - before, 0);
      stall(false);
      await this.pass(bounds.streamLateMs);
    }
    return answered;
  }

  private takeReplies(): void {
    const { sim, nowNs } = this.life.world;
    for (const { port, text } of sim.stepSockets(nowNs) ?? []) {
      if (text !== this.asked.get(port - firstPort)) this.wrong.push(text);
      this.answers++;
      this.write(port - firstPort);
    }
  }

  private write(key: number): void {
    const { sim, nowNs } = this.life.world;
    const value = `${key}${String(++this.writes).padStart(6, '0')}`;
    this.asked.set(key, `V${value}`);
    sim.sendRequest(firstPort + key, `W${value}`, nowNs);
  }
}

const stalls = {
  'its guest': (life: Life, spare: SimNode) => (on: boolean) => life.world.sim.hangGuest(spare.id, on),
  'its link': (life: Life, spare: SimNode) => (on: boolean) =>
    life.world.cut(spare.id, life.primary()!.id, on),
};

for (const [what, stall] of Object.entries(stalls)) {
  void t.test(`${what} stalls again and again`, async (t) => {
    const service = new Service(t);
    const { life } = service;
    const spare = await service.start();
    let [guest, calm, stalled] = [0, 0, 0];
    // The simulated delays vary the rate twofold between seconds, and can make either backup a spare.
    for (let round = 0; round < 4; round++) {
      calm += await service.stutter(() => undefined, 20);
      t.ok(await service.pass(calmMs, () => service.inSync.length === 3), 'all are in sync');
      guest = syncOpOf(spare);
      stalled += await service.stutter(stall(life, spare), 20);
    }
    t.ok(stalled > 0.75 * calm, `${stalled} answers during its stalls, and ${calm} without them`);
    t.equal(service.inSync.length, 2, 'the other backup protects the VM');
    t.ok(await service.pass(calmMs, () => service.inSync.includes(spare.id)), 'it returns under load');
    t.equal(syncOpOf(spare), guest, 'without a resync');

    void life.primary()!.engine!.plannedTransfer(spare.id);
    t.ok(await service.pass(calmMs, () => life.primary() === spare), 'and can take over');
    const { answers } = service;
    t.ok(await service.pass(calmMs, () => service.answers > answers + 30));
    t.same(service.wrong, []);
  });
}

void t.test('output does not wait for its resync', async (t) => {
  const service = new Service(t);
  const { life } = service;
  const spare = await service.start();
  life.world.kill(spare, false);
  await service.pass(calmMs, () => service.inSync.length === 2);
  life.checkers.restarted(spare);
  life.world.start(spare);
  const { transfer } = life.primary()!.engine!.vm['parts'];
  t.ok(await service.pass(calmMs, () => transfer.sessions.some(({ phase }) => phase === 'confirming')));
  const earlier = new Set(transfer.records);
  t.ok(
    (await service.stutter(stalls['its link'](life, spare), 1)) > 0,
    'clients are answered before it confirms',
  );
  t.ok(await service.pass(calmMs, () => service.inSync.includes(spare.id)), 'it joins');
  const resyncs = transfer.records.filter((one) => one.peer === spare.id && !earlier.has(one));
  t.same(
    resyncs.map(({ ok }) => ok),
    [true],
    'by that resync',
  );
});

async function returnTooSoon(t: Test, seed: number): Promise<void> {
  const service = new Service(t, seed);
  const spare = await service.start();
  const takeOut = exchange(
    NativePlane.prototype,
    'progress',
    (progress) =>
      function (this: NativePlane) {
        const real = progress.call(this);
        return {
          ...real,
          lagMs: real.backlog.fed === 0 ? real.lagMs : [],
          backlog: { ...real.backlog, current: real.backlog.fed },
        };
      },
  );
  // Its guest takes no input either, which the checker goes by.
  const stall = (on: boolean): void => service.life.world.setFaults(spare, { hypervisorHangs: on });
  await service.stutter(stall, 40).finally(takeOut);
}

void t.test('a planted fault is caught: it returns before it has caught up', async (t) => {
  // It does harm only if the backup is behind at that moment, as in about half of the seeds.
  const trySeeds = async (): Promise<void> => {
    for (let seed = 1; seed <= 10; seed++) await returnTooSoon(t, seed);
  };
  await t.rejects(trySeeds(), /a copy counted before it was one/);
});
