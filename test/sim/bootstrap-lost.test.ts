/** The bootstrap's connections end while the fabric is whole: the same primary serves throughout, and after they are back. */
import t from 'tap';

import { shareOf } from '../support/rounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import { requestFrame } from './run.js';

for (let seed = 1; seed <= shareOf(3); seed++) {
  void t.test(`seed ${seed}`, async (t) => {
    const { world, checkers } = calmWorld(t, seed);
    let requests = 0;
    /** Asks every 20 ms, and returns the requests that were not answered. */
    const serve = async (forMs: number): Promise<number[]> => {
      const asked: number[] = [];
      for (let step = 0; step < forMs * stepsPerMs; step++) {
        await world.step();
        checkers.check();
        if (step % (20 * stepsPerMs) !== 0 || step > (forMs - 40) * stepsPerMs) continue;
        asked.push(++requests);
        for (const node of world.nodes) world.sim.inject(node.id, requestFrame(requests, 64));
      }
      return asked.filter((id) => !checkers.answered.has(id));
    };
    await serve(4000);
    const views = (): number[] => world.nodes.map((node) => node.hard.view);
    const before = views();
    for (const [a, b] of [
      [0, 1],
      [0, 2],
      [1, 2],
    ] as const)
      world.loseBootstrap(a, b, 2000, [a, b]);
    t.same(await serve(1900), [], 'each request is answered without the bootstrap');
    t.same(await serve(1000), [], 'and when it comes back');
    t.same(views(), before, 'nobody was elected');
  });
}
