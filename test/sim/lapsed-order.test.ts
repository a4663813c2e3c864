/** `falcon down` has died, and the guest ignores its power button. */
import t from 'tap';

import { bounds, overrideBounds } from '../../src/lib/bounds.js';
import { calmWorld, stepsPerMs } from './calm-world.js';
import * as engine from './engine.js';

void t.test('an order that never cuts the power lapses, and the guest keeps running', async (t) => {
  overrideBounds({ guestShutdownMs: 500 });
  const { world } = calmWorld(t, 1);
  const pass = async (ms: number): Promise<void> => {
    for (let step = 0; step < ms * stepsPerMs; step++) await world.step();
  };
  await pass(4000);
  const primary = world.nodes.find(engine.isPrimary)!;
  const { lastBootOp } = primary;
  primary.guest!.shutdownMs = Infinity;
  void engine.power(primary, 'down', bounds.neverMs);
  await pass(bounds.guestShutdownMs);
  t.equal(primary.engine!.vm.admin.status.desired, 'down');
  await pass(bounds.shutdownWaitMs + 500);
  t.equal(primary.engine!.vm.admin.status.desired, 'running');
  t.match(engine.verdictOf(primary), { serving: true });
  t.equal(primary.lastBootOp, lastBootOp);
});
