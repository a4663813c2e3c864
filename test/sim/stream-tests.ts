/** Drills of the checkpoint stream as tests. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { scripts } from './scripted-drills.js';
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

/** Every operation and every mishap, with passive and with switching backups. */
export function testScripts(members: number): void {
  for (const backups of ['passive', 'auto'] as const) {
    void t.test(`${members} members, ${backups} backups`, async (t) => {
      let activations = 0;
      for (const [seed, { name, episodes }] of scripts.entries()) {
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
