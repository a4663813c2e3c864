/** The source of an initial sync dies, or hands over. The next primary continues in the same guest, and the checkers compare it. */
import t from 'tap';

import { calmWorld, stepsPerMs } from './calm-world.js';
import { guestRuns, sessionsOf } from './engine.js';
import { requestFrame } from './run.js';
import type { SimNode } from './world.js';

const patienceMs = 6000;
t.setTimeout(300_000);

for (const ending of ['dies', 'hands over'] as const) {
  for (let seed = 1; seed <= 5; seed++) {
    void t.test(`its source ${ending}, seed ${seed}`, async (t) => {
      const { world, checkers } = calmWorld(t, seed);
      let requests = 0;
      const until = async (reached: () => boolean): Promise<boolean> => {
        for (let step = 0; step < patienceMs * stepsPerMs && !reached(); step++) {
          await world.step();
          checkers.check();
          if (step % (5 * stepsPerMs) !== 0) continue;
          const frame = requestFrame(++requests, 100);
          for (const node of world.nodes) if (node.alive) world.sim.inject(node.id, frame);
        }
        return reached();
      };
      const serving = (): SimNode | undefined =>
        world.nodes.find((node) => node.alive && world.sim.mayRelease(node.id, world.localNs(node)));
      t.ok(
        await until(() => world.nodes.every(guestRuns) && serving() !== undefined && checkers.outputs > 20),
      );
      const source = serving()!;
      const [target, next] = world.nodes.filter((node) => node !== source) as [SimNode, SimNode];
      world.kill(target, false);
      checkers.restarted(target);
      world.start(target);
      t.ok(await until(() => (sessionsOf(source)?.sending?.rounds ?? 0) >= 2), 'one round has arrived');
      const { ramPath } = target.guest!;

      if (ending === 'dies') world.kill(source, true);
      else void source.engine!.transfer(next.id);
      t.ok(await until(() => serving() === next && guestRuns(target)));
      t.equal(target.guest!.ramPath, ramPath, 'the guest is the one that was being filled');
      if (!t.passing()) t.comment(world.trace.slice(-40).join('\n'));
    });
  }
}
