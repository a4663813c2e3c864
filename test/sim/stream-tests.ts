/** Drills of the checkpoint stream as tests. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { streamSteps, victims } from './stream-steps.js';

/** For the steps whose names match. A drill fails if its step is not reached. */
export function testSteps(names: RegExp, members: number): void {
  for (const [seed, step] of streamSteps.entries()) {
    if (!names.test(step.name) || (step.world.members ?? 0) > members) continue;
    for (const victim of victims) {
      void t.test(`${members} members, the ${victim} dies at ${step.name}`, async (t) => {
        const result = await runDrill(scriptedPlan(seed, [{ step, victim }], { members, ...step.world }));
        t.match(result, { toleratedDeaths: 1, boots: 1 }, `${result.records} records were kept`);
        if (victim === 'primary' && step.world.backups === 'passive')
          t.ok(result.activations > 0, 'an activated backup was compared with its checkpoint');
      });
    }
  }
}
