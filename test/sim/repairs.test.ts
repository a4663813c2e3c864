/** Repairs of active backups: a death at each step, and a fault that the checkers must catch. */
import t from 'tap';

import { messageOf } from '../../src/lib/errors.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { plantInPlane } from './plane-faults.js';
import { repairSteps } from './repair-steps.js';
import { victims } from './stream-steps.js';

const seedsMax = 30;

for (const [seed, step] of repairSteps.entries()) {
  for (const victim of victims) {
    void t.test(`the ${victim} dies at ${step.name}`, async (t) => {
      const witness = seed % 2 === 0;
      const result = await runDrill(scriptedPlan(seed, [{ step, victim }], { ...step.world, witness }));
      t.match(result, { toleratedDeaths: 1, boots: 1 }, `${result.records} records were kept`);
    });
  }
}

/** null: the drill passes. */
function failureOf(seed: number): Promise<string | null> {
  const plan = scriptedPlan(seed, [{ operation: 'load', deaths: 'tolerated' }], { backups: 'active' });
  return runDrill(plan).then(() => null, messageOf);
}

void t.test('a repair that leaves out the pages of the backup is caught', async (t) => {
  for (let seed = 1; seed <= seedsMax; seed++) {
    const takeOut = plantInPlane('ignoresBackupsPages');
    const failure = await failureOf(seed).finally(takeOut);
    if (failure === null) continue;
    t.match(failure, /a torn checkpoint: backup \d differs from checkpoint/, failure);
    t.equal(await failureOf(seed), null, 'the same drill passes without the fault');
    return;
  }
  t.fail(`no checker catches it in ${seedsMax} seeds`);
});
