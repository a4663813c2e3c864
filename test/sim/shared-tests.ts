/** Every fault on all members at once, with the defaults of a new cluster. `make sim` draws the other modes. */
import t from 'tap';

import { type Coverage, variantsOf } from './combinations.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { sharedDurationsMs, sharedNames } from './shared-faults.js';

const shapes = [
  { members: 3, witness: false },
  { members: 3, witness: true },
];

export function testSharedFaults(
  coverage: Coverage,
  durationsMs: readonly number[] = sharedDurationsMs,
): void {
  for (const [seed, shared] of sharedNames.entries()) {
    for (const shape of variantsOf(shapes, seed, coverage)) {
      void t.test(`${shape.witness ? 'two hosts and a witness' : 'three hosts'}: ${shared}`, async (t) => {
        const episodes = durationsMs.map((forMs) => ({ shared, forMs }));
        t.hasStrict(await runDrill(scriptedPlan(seed, episodes, { ...shape, lan: 'learn' })), { boots: 1 });
      });
    }
  }
}
