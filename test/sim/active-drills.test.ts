/** The scripted drills with active and with switching backups. */
import t from 'tap';

import { shareOf } from '../support/rounds.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { scripts, testDrills } from './scripted-drills.js';
import { validateTraces } from './trace-validation.js';

validateTraces();
testDrills(['active', 'auto'], 'rotating', shareOf(scripts.length));

// A backup stores the primary's progress with each checkpoint. A deterministic service needs none, which leaves the pulse.
void t.test('a rollback of the primary is noticed without checkpoints', async (t) => {
  for (let seed = 1; seed <= shareOf(3); seed++) {
    const plan = scriptedPlan(seed, [{ mishap: 'primary is rolled back after a crash', deaths: 'none' }], {
      backups: 'active',
    });
    const { records } = await runDrill({ ...plan, drawnShare: 0 });
    t.ok(records > 0, `${records} records were acknowledged and kept`);
  }
});
