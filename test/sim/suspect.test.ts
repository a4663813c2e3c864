/** A guest whose kernel has panicked is copied to nobody while it is not known yet whether the others are better. */
import t from 'tap';

import { calmWorld, stepsPerMs } from './calm-world.js';
import { guestRuns, syncOpOf } from './engine.js';
import type { SimNode } from './world.js';

void t.test('a copy that is asked for, and one that runs', async (t) => {
  for (const runsAlready of [false, true]) {
    const { world, checkers } = calmWorld(t, 1);
    const pass = async (forMs: number, until: () => boolean): Promise<boolean> => {
      for (let step = 0; step < forMs * stepsPerMs && !until(); step++) {
        await world.step();
        checkers.check();
      }
      return until();
    };
    const primary = (): SimNode | undefined =>
      world.nodes.every(guestRuns)
        ? world.nodes.find(({ engine }) => engine?.core.status.followers.length === 2)
        : undefined;
    t.ok(await pass(5000, () => primary() !== undefined), 'all have a guest');
    const leader = primary()!;
    const { engine } = leader;
    const sending = (): boolean => engine?.vm.sessions.sending != null;
    const [other] = world.nodes.filter(({ id }) => id !== leader.id);
    const before = syncOpOf(other!);
    const copied = engine?.vm.sync(other!.id);
    if (runsAlready) t.ok(await pass(100, sending), 'it runs');
    const observation = { source: 'QEMU', scope: 'guest', severity: 'fatal', detail: 'a panic' } as const;
    engine?.vm.guard.observe(world.localNs(leader) / 1e6, observation);
    const isFrozen = (): boolean => engine?.vm.guest.state.phase === 'quarantined';
    t.ok(await pass(5000, isFrozen), 'it is frozen');
    t.not((await copied)?.ok, true, 'no copy was made');
    t.equal(syncOpOf(other!), before);
  }
});
