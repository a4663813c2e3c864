/** Each fault planted in the guest core is caught by an outside checker, in a drill that passes without it. */
import { register } from 'node:module';

import t from 'tap';

import { messageOf } from '../../../src/lib/errors.js';
import { type CoreFault, coreFaults } from '../../sim/core-faults.js';

register('../../sim/core-fault-hooks.js', import.meta.url);
const { runDrill, scriptedPlan } = await import('../../sim/drill-run.js');

/** Most faults show with the first seeds. Searching keeps the test valid when the engine's timing changes. */
const seedsMax = 30;

/** Why the drill fails with this fault; null: it passes. */
function failureOf(
  seed: number,
  { episode, world }: CoreFault,
  fault: number | null,
): Promise<string | null> {
  Object.assign(globalThis, { plantedFault: fault });
  return runDrill(scriptedPlan(seed, [episode], { backups: 'active', ...world })).then(() => null, messageOf);
}

for (const [index, planted] of coreFaults.entries()) {
  const { name, finds } = planted;
  void t.test(name, async (t) => {
    for (let seed = 1; seed <= seedsMax; seed++) {
      const failure = await failureOf(seed, planted, index);
      if (failure === null) continue;
      t.match(failure, finds, failure);
      t.equal(await failureOf(seed, planted, null), null, 'the same drill passes without the fault');
      return;
    }
    t.fail(`no checker catches it in ${seedsMax} seeds`);
  });
}
