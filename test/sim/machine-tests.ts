/** Changes of the machine as tests: each member crashes at each step, also while another one is away. */
import t from 'tap';

import { type Coverage, variantsOf } from './combinations.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { changeNames, crashKinds, type MachineEpisode } from './machine-changes.js';
import { deployment } from './settings.js';
import type { WorldOptions } from './world.js';

const layouts: readonly { name: string; world: Partial<WorldOptions>; away?: number }[] = [
  { name: 'two hosts and a witness', world: deployment },
  { name: 'active backups', world: { backups: 'active' } },
  { name: 'one of three hosts away', world: { backups: 'passive' }, away: 2 },
  { name: 'the only backup away', world: deployment, away: 1 },
  { name: 'output is held', world: { backups: 'passive', whenUnprotected: 'hold' } },
];

const crashes = [0, 1, 2].flatMap((member) => crashKinds.map((kind) => ({ member, kind })));

export function testMachineChanges(coverage: Coverage): void {
  for (const change of changeNames) {
    for (const [seed, { name, world, away }] of layouts.entries()) {
      void t.test(`${change}, ${name}`, async (t) => {
        const run = (more: Partial<MachineEpisode>): ReturnType<typeof runDrill> =>
          runDrill(scriptedPlan(seed, [{ machine: { change, ...(away && { away }), ...more } }], world));
        let steps = 0;
        t.match(await run({ onSteps: (count) => (steps = count) }), { boots: 1 });
        t.ok(steps >= 5, `it has ${steps} steps`);
        for (let step = 0; step < steps; step += coverage === 'all' ? 1 : 2) {
          if (!variantsOf(layouts, step, coverage).includes(layouts[seed]!)) continue;
          for (const crash of variantsOf(crashes, step, coverage))
            if (crash.member !== away)
              await t.resolves(
                run({ crash: { step, ...crash } }),
                `${crash.kind} ${crash.member} at step ${step}`,
              );
        }
      });
    }
  }
}
