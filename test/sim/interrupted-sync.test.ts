/** The source of an initial sync dies, or hands over. The next primary continues in the same guest, and the checkers compare it. */
import t from 'tap';

import { calmWorld, underRequests } from './calm-world.js';
import { guestRuns, sessionsOf } from './engine.js';
import type { SimNode } from './world.js';

const patienceMs = 6000;
const seeds = { dies: 5, 'hands over': 5, 'dies while the next stalls': 3 };

for (const [ending, count] of Object.entries(seeds)) {
  for (let seed = 1; seed <= count; seed++) {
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
      const hasArrived = (): boolean => {
        const { peer, rounds = 0 } = sessionsOf(source)?.sending ?? {};
        return peer === target.id && rounds >= 2 && target.engine!.vm.guest.state.phase === 'receiving';
      };
      t.ok(await until(hasArrived), 'one round has arrived');
      const { ramPath } = target.guest!;

      if (ending === 'hands over') void source.engine!.transferLeadership(next.id);
      else world.kill(source, true);
      if (ending === 'dies while the next stalls') {
        world.setFaults(next, { eventLoopHangs: true });
        t.ok(await until(() => target.engine!.core.status.phase === 'asking'), 'the target stands first');
        world.setFaults(next, { eventLoopHangs: false });
        const isElected = (): boolean =>
          world.trace.some((line) => line.includes(` ${target.id} role primary`));
        t.ok(await until(isElected), 'the target is elected');
      }
      t.ok(await until(() => serving() === next && guestRuns(target)));
      t.equal(target.guest!.ramPath, ramPath, 'the guest is the one that was being filled');
      if (!t.passing()) t.comment(world.trace.slice(-40).join('\n'));
    });
  }
}
