/** A death at each step of an epoch and of an activation. Switches and failovers are in long/simulator/stream-drills. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { testSteps } from './stream-tests.js';

testSteps(/^(epoch|activation)/, 3);

void t.test('a guest that outruns the staging memory stays protected', async (t) => {
  const plan = scriptedPlan(1, [{ operation: 'write bursts', deaths: 'none' }], { backups: 'passive' });
  const { stalls, tooLarge } = await runDrill(plan);
  t.ok(stalls > 0, 'the guest was stalled');
  t.ok(tooLarge > 0, 'a checkpoint was too large');
});
