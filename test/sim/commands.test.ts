/** The addon refuses a command that it cannot read whole. */
import t from 'tap';

import { calmWorld } from './calm-world.js';

void t.test('an unknown command, a missing field and a wrong type are errors', async (t) => {
  const { sim } = calmWorld(t, 1).world;
  t.throws(() => sim.command(0, 'abdicate', {}), /abdicate is no command/);
  t.throws(() => sim.command(0, 'feed', { peer: 1, view: 1 }), /feed has no valid agreeOp/);
  t.throws(() => sim.command(0, 'setForce', { force: 1 }), /setForce has no valid force/);
  const rule = { view: 1, rule: 1, alone: false };
  t.throws(() => sim.command(0, 'releaseOutput', { ...rule, relied: [1] }), /releaseOutput has no valid/);
  t.ok(sim.command(0, 'releaseOutput', { ...rule, relied: [] }));
});
