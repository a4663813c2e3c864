/** The first drills of `make sim`, which combine operations, mishaps and gray faults at random. */
import t from 'tap';

import { randomPlan, runDrill } from './drill-run.js';

t.setTimeout(590_000);

for (let seed = 1; seed <= 40; seed++) {
  void t.test(`make sim SEEDS=1 SEED=${seed} KIND=drill`, async (t) => {
    const { records } = await runDrill(randomPlan(seed));
    t.ok(records > 0, `${records} records were acknowledged and kept`);
  });
}
