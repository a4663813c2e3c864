/** The guest outlives its daemon: each fault of daemon-faults.ts, and a crash of all daemons at each step of a handover. */
import t from 'tap';

import { daemonFaultNames } from './daemon-faults.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { stepNs } from './world.js';

const twoHosts = { witness: true, lan: 'learn', backups: 'passive' } as const;

for (const [seed, daemons] of daemonFaultNames.entries()) {
  void t.test(daemons, async (t) => {
    const boots = daemons === 'only a stale guest outlives its daemon' ? 2 : 1;
    t.hasStrict(await runDrill(scriptedPlan(seed, [{ daemons }], twoHosts)), { boots });
  });
}

void t.test('all daemons crash at each step of a handover', async (t) => {
  const steps = 24;
  const episodes = Array.from({ length: steps }, (_unused, step) => ({
    crashDuring: 'transfer' as const,
    afterMs: (step * stepNs) / 1e6,
  }));
  const { boots, adoptions } = await runDrill(scriptedPlan(1, episodes, twoHosts));
  t.equal(boots, 1);
  t.equal(adoptions, steps);
});
