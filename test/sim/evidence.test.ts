/** Each fault of evidence-faults.ts on two hosts and a witness, with the defaults of real hosts. `make sim` draws the other modes. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { evidenceNames } from './evidence-faults.js';

for (const [seed, evidence] of evidenceNames.entries()) {
  void t.test(evidence, async (t) => {
    const plan = scriptedPlan(seed, [{ evidence }], { witness: true, lan: 'learn' });
    t.hasStrict(await runDrill(plan), { boots: 1 });
  });
}
