/** The source of an initial sync dies, or hands over. The next primary continues in the same guest, and the checkers compare it. */
import t from 'tap';

import { calmWorld, underRequests } from './calm-world.js';
import { guestRuns, sessionsOf } from './engine.js';
import type { SimNode } from './world.js';

const patienceMs = 6000;
t.setTimeout(300_000);

for (const ending of ['dies', 'hands over'] as const) {
  for (let seed = 1; seed <= 5; seed++) {
    void t.test(`its source ${ending}, seed ${seed}`, async (t) => {
      const { world, checkers } = calmWorld(t, seed);
      const { until, serving } = underRequests(world, checkers, patienceMs);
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
