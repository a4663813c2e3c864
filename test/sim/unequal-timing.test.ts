/** One host's lease is five times as long as that of the others: it is refused, two gates are never open, and it is let in when it is mended. */
import t from 'tap';

import { defaultTiming } from '../../src/api/config/config.js';
import { shareOf } from '../support/rounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import { requestFrame } from './run.js';

const longLeaseMs = 200;
const slowTiming = {
  ...defaultTiming,
  leaseMs: longLeaseMs,
  electionTimeoutMinMs: 2 * longLeaseMs,
  electionTimeoutMaxMs: 4 * longLeaseMs,
};

for (let seed = 1; seed <= shareOf(4); seed++) {
  void t.test(`seed ${seed}`, async (t) => {
    const { world, checkers } = calmWorld(t, seed);
    let requests = 0;
    const serve = async (forMs: number): Promise<void> => {
      for (let step = 0; step < forMs * stepsPerMs; step++) {
        await world.step();
        // It throws when two gates are open.
        checkers.check();
        if (step % (20 * stepsPerMs) !== 0) continue;
        const frame = requestFrame(++requests, 64);
        for (const node of world.nodes) world.sim.inject(node.id, frame);
      }
    };
    const lead = (): number => world.nodes.findIndex((node) => node.engine?.role === 'primary');
    /** Whoever leads is cut off for as long as both leases last, three times. */
    const cutLeaders = async (): Promise<void> => {
      for (let round = 0; round < 3; round++) {
        const leader = lead();
        const others = world.nodes.filter(({ id }) => id !== leader).map(({ id }) => id);
        const cut = (on: boolean): void => {
          for (const id of leader < 0 ? [] : others) {
            world.cut(leader, id, on);
            world.cut(id, leader, on);
          }
        };
        cut(true);
        await serve(2 * longLeaseMs);
        cut(false);
        await serve(1500);
      }
    };
    await serve(4000);
    const odd = world.nodes[(lead() + 1) % 3]!;
    world.kill(odd, false);
    odd.timing = slowTiming;
    world.start(odd);
    await serve(1000);
    // Its gate would stay open for long after the others have elected another primary.
    const asked = world.nodes[lead()]?.engine?.transferLeadership(odd.id);
    await serve(200);
    t.match(await asked, { ok: false }, 'leadership is not handed to it');
    await cutLeaders();
    const answered = checkers.answered.size;
    await serve(1000);
    t.ok(checkers.answered.size > answered, 'the two that are alike serve');
    t.equal(world.progress(odd).commitOp < world.progress(world.nodes[lead()]!).commitOp, true, 'without it');

    world.kill(odd, false);
    odd.timing = defaultTiming;
    world.start(odd);
    await serve(3000);
    t.equal(world.progress(odd).commitOp, world.progress(world.nodes[lead()]!).commitOp, 'then it is let in');
  });
}
