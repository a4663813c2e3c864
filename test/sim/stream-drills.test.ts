/** Passive and switching backups in the simulator: a death at every step, every operation and every mishap. */
import t from 'tap';

import { mishapNames, operationNames, runDrill, scriptedPlan } from './drill-run.js';
import type { Episode } from './drill-run.js';
import { testSteps } from './stream-tests.js';

t.setTimeout(1_200_000);

testSteps(/^switch/, 3);
testSteps(/./, 5);

const scripts = new Map<string, Episode[]>();
for (const operation of operationNames)
  scripts.set(operation, [
    { operation, deaths: 'none' },
    { operation, deaths: 'tolerated' },
  ]);
for (const mishap of mishapNames) scripts.set(mishap, [{ mishap, deaths: 'none' }]);

for (const backups of ['passive', 'auto'] as const) {
  for (const members of [3, 5]) {
    void t.test(`${members} members, ${backups} backups`, async (t) => {
      let activations = 0;
      for (const [seed, [name, episodes]] of [...scripts].entries()) {
        await t.test(name, async (t) => {
          const result = await runDrill(scriptedPlan(seed, episodes, { backups, members }));
          t.ok(result.records > 0, `${result.records} records were acknowledged and kept`);
          activations += result.activations;
        });
      }
      t.ok(activations > 0, `${activations} activated backups were compared with their checkpoints`);
    });
  }
}
