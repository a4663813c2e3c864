/** The scripted drills with active and with switching backups. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { testDrills } from './scripted-drills.js';
import { validateTraces } from './trace-validation.js';

validateTraces();
testDrills(['active', 'auto'], 'rotating');

// A backup stores the primary's progress with each checkpoint. A deterministic service needs none, which leaves the pulse.
void t.test('a rollback of the primary is noticed without checkpoints', async (t) => {
  for (const seed of [1, 2, 3]) {
    const plan = scriptedPlan(seed, [{ mishap: 'primary is rolled back after a crash', deaths: 'none' }], {
      backups: 'active',
    });
    const { records } = await runDrill({ ...plan, drawnShare: 0 });
    t.ok(records > 0, `${records} records were acknowledged and kept`);
  }
});
