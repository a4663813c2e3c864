/**
 * Lease times change while leaders are cut off: two gates are never open, and all members end up with the same times. Durability
 * becomes `disk`, and all hosts lose power: nothing is lost. Planted faults are found.
 */
import t, { type Test } from 'tap';

import { NativePlane } from '../../src/adapters/addon/native-plane.js';
import { defaultTiming } from '../../src/api/config/config.js';
import { Core } from '../../src/consensus/core.js';
import { encodeSafetyState, safetyOf } from '../../src/consensus/safety.js';
import { messageOf } from '../../src/lib/errors.js';
import { Random } from '../../src/lib/random.js';
import { shareOf } from '../support/rounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import { guestRuns } from './engine.js';
import { exchange } from './exchange.js';
import { requestFrame } from './run.js';
import type { SimNode } from './world.js';

const short = safetyOf({ timing: defaultTiming, durability: 'disk' });
const long = {
  ...short,
  leaseMs: 300,
  driftMarginMs: 3,
  electionTimeoutMinMs: 400,
  electionTimeoutMaxMs: 600,
};

/** Changes the times to and fro, and cuts the leader off soon after each time it is asked. */
async function life(t: Test, seed: number): Promise<void> {
  const { world, checkers } = calmWorld(t, seed);
  const random = new Random(seed);
  let requests = 0;
  const pass = async (forMs: number, until: () => boolean = () => false): Promise<boolean> => {
    for (let step = 0; step < forMs * stepsPerMs; step++) {
      if (until()) return true;
      await world.step();
      checkers.check();
      if (step % (20 * stepsPerMs) !== 0) continue;
      const frame = requestFrame(++requests, 64);
      for (const node of world.nodes) world.sim.inject(node.id, frame);
    }
    return until();
  };
  // Whoever comes next can speak as well.
  const whole = (): boolean => world.nodes.every(guestRuns);
  const primary = (): SimNode | undefined =>
    world.nodes.find(({ engine }) => whole() && engine?.core.status.followers.length === 2);
  for (const wanted of [long, short, long]) {
    t.ok(await pass(5000, () => primary() !== undefined), 'somebody leads them all');
    const leader = primary()!;
    t.same(leader.engine?.safety.ask(wanted), []);
    // Often as soon as the leader goes by it, when the others may not have heard of it.
    const { state } = leader.engine!.safety;
    const soon = random.chance(0.5);
    await pass(soon ? 30 : random.below(30), () => soon && leader.engine?.safety.state !== state);
    const cut = (on: boolean): void => {
      for (const { id } of world.nodes) {
        if (id === leader.id) continue;
        world.cut(leader.id, id, on);
        world.cut(id, leader.id, on);
      }
    };
    cut(true);
    await pass(random.chance(0.5) ? 800 : 50 + random.below(250));
    // Now and then it hears the others before they hear it.
    const [deaf] = world.nodes.filter(({ id }) => id !== leader.id);
    cut(false);
    if (random.chance(0.5)) world.cut(deaf!.id, leader.id, true);
    await pass(random.below(400));
    if (world.isCut(deaf!.id, leader.id)) world.cut(deaf!.id, leader.id, false);
    const agreed = (): boolean => {
      const states = world.nodes.map(({ engine }) => String(encodeSafetyState(engine!.safety.state)));
      return new Set(states).size === 1 && world.nodes[0]!.engine?.safety.state.next === null;
    };
    t.ok(await pass(15_000, agreed), 'all have the same times, whichever');
  }
}

for (let seed = 1; seed <= shareOf(30); seed++) void t.test(`seed ${seed}`, (t) => life(t, seed));

void t.test('members that go on waiting for the shorter lease are found', async (t) => {
  const takeOut = exchange(
    Core.prototype,
    'step',
    (before) =>
      function (this: Core, event, out) {
        if (event.type !== 'timing') before.call(this, event, out);
      },
  );
  t.teardown(takeOut);
  let found = '';
  for (let seed = 1; seed <= 20 && found === ''; seed++) {
    try {
      await life(t, seed);
    } catch (error) {
      found = messageOf(error);
    }
  }
  t.match(found, /gate/);
});

/** When the first member says that durability is `disk`, all hosts lose power. Returns whether they go on with all that was committed. */
async function powerCut(t: Test, seed: number): Promise<boolean> {
  const { world, checkers } = calmWorld(t, seed, 'immediate', 'memory');
  // Disks are far behind what was acknowledged.
  for (const node of world.nodes) node.diskSpeed = 0.002;
  let requests = 0;
  const pass = async (until: (node: SimNode) => boolean): Promise<boolean> => {
    for (let step = 0; step < 20_000 * stepsPerMs; step++) {
      if (world.nodes.some(until)) return true;
      await world.step();
      checkers.check();
      if (step % stepsPerMs !== 0) continue;
      const frame = requestFrame(++requests, 64);
      for (const node of world.nodes) world.sim.inject(node.id, frame);
    }
    return false;
  };
  await pass(
    ({ engine }) => engine?.core.status.followers.length === 2 && engine.safety.ask(short).length === 0,
  );
  await pass(({ engine }) => engine?.safety.state.inForce.durability === 'disk');
  checkers.checkLogs();
  const committed = Math.max(...world.nodes.map((node) => world.progress(node).commitOp));
  for (const node of world.nodes) world.kill(node, true);
  checkers.check();
  for (const node of world.nodes) {
    node.diskSpeed = 0.7;
    checkers.restarted(node);
    world.start(node);
  }
  const goesOn = await pass(
    (node) => node.engine?.role === 'primary' && world.progress(node).commitOp > committed,
  );
  checkers.checkLogs();
  return goesOn;
}

for (let seed = 1; seed <= shareOf(10); seed++)
  void t.test(`power is lost behind a change to disk, seed ${seed}`, async (t) =>
    t.ok(await powerCut(t, seed)),
  );

void t.test('a member that says it forces its log, and does not, is found', async (t) => {
  t.teardown(exchange(NativePlane.prototype, 'setForce', () => () => undefined));
  t.notOk(await powerCut(t, 1));
});
