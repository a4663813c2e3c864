/**
 * The primary dies while it makes the only other guest a copy of its own. What that guest was before is then all there is
 * of the VM, and it goes on.
 */
import t from 'tap';

import { calmWorld, underRequests } from './calm-world.js';
import { bootOpOf, guestRuns, sessionsOf } from './engine.js';
import type { SimNode } from './world.js';

const seeds = 30;
const patienceMs = 6000;

void t.test('a guest outlives the source that was to fill it', async (t) => {
  const phases = new Map<string, number>();
  for (let seed = 1; seed <= seeds; seed++) {
    const { world, checkers } = calmWorld(t, seed);
    const { until, serving } = underRequests(world, checkers, patienceMs);
    const whole = (): boolean => world.nodes.every(guestRuns);
    t.ok(
      await until(() => whole() && serving() !== undefined && checkers.outputs > 20),
      `seed ${seed}: starts`,
    );
    const source = serving()!;
    const [target, witness] = world.nodes.filter((node) => node !== source) as [SimNode, SimNode];
    // It has a vote still, and no guest any more.
    world.kill(witness, false);
    checkers.restarted(witness);
    world.start(witness);
    void source.engine!.vm.sync(target.id);
    // Somewhere on the way.
    let steps = world.random.below(40);
    const receives = (): boolean => sessionsOf(target)?.receiving != null;
    await until(receives);
    await until(() => !receives() || steps-- <= 0);
    const phase = sessionsOf(target)?.receiving?.phase ?? 'none';
    phases.set(phase, (phases.get(phase) ?? 0) + 1);
    world.kill(source, true);
    t.ok(await until(() => serving() === target), `seed ${seed}: its guest goes on, given up while ${phase}`);
    checkers.nothingForgotten(target);
    t.equal(target.bootOp > 0 && target.bootOp, bootOpOf(target));
    if (!t.passing()) return t.comment(world.trace.slice(-60).join('\n'));
    world.close();
  }
  t.comment(JSON.stringify(Object.fromEntries(phases)));
  t.ok((phases.get('filling') ?? 0) > seeds / 4, 'most of them in the middle of it');
});
