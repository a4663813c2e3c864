/** A backup's host stops without breaking its connections, and its socket takes nothing: the others go on under load. */
import t from 'tap';

import { shareOf } from '../support/rounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import { requestFrame } from './run.js';

/** Between requests, and their size: 1.4 MB a second, against a log memory of 1 MiB. */
const everySteps = 2;
const requestBytes = 1400;

for (let seed = 1; seed <= shareOf(2); seed++) {
  void t.test(`seed ${seed}`, async (t) => {
    const { world, checkers } = calmWorld(t, seed);
    let requests = 0;
    /** Returns how many of the last second's requests were answered. */
    const serve = async (forMs: number, every: number): Promise<number> => {
      let before = 0;
      for (let step = 0; step < forMs * stepsPerMs; step++) {
        if (step === Math.max(0, forMs - 1000) * stepsPerMs) before = checkers.answered.size;
        await world.step();
        checkers.check();
        if (step % every !== 0) continue;
        const frame = requestFrame(++requests, requestBytes);
        for (const node of world.nodes) world.sim.inject(node.id, frame);
      }
      return checkers.answered.size - before;
    };
    await serve(4000, 20 * stepsPerMs);
    const well = await serve(1000, everySteps);
    const primary = world.nodes.find((node) => node.engine?.role === 'primary');
    const hung = world.nodes.find((node) => node !== primary);
    if (primary === undefined || hung === undefined) return t.fail('nobody leads');
    hung.paused = true;
    world.sim.cut(primary.id, hung.id, true);
    const without = await serve(3000, everySteps);
    t.ok(without > well / 2, `${without} answers a second with a member that hangs, ${well} before`);
    hung.paused = false;
    world.sim.cut(primary.id, hung.id, false);
    await serve(3000, 20 * stepsPerMs);
    t.equal(world.progress(hung).commitOp, world.progress(primary).commitOp, 'it has caught up');
  });
}
