/** Each episode of host-shutdowns.ts and lasting-faults.ts in README's deployment. `make sim` draws the other settings. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { hostShutdownNames } from './host-shutdowns.js';
import { lastingFaultNames } from './lasting-faults.js';
import { deployment } from './settings.js';

for (const [seed, shutdown] of hostShutdownNames.entries()) {
  void t.test(shutdown, async (t) => {
    const boots = /^(the last server|all hosts shut down)/.test(shutdown) ? 2 : 1;
    t.hasStrict(await runDrill(scriptedPlan(seed, [{ shutdown }], deployment)), { boots });
  });
}

void t.test('the resyncs of a faulty active backup do not hold up a shutdown', async (t) => {
  const world = { ...deployment, backups: 'active' } as const;
  const plan = scriptedPlan(1, [{ rebootBeside: 'LAN link does not receive' }], world);
  t.hasStrict(await runDrill({ ...plan, drawnShare: 0.3 }), { boots: 1 });
});

for (const [seed, lasting] of lastingFaultNames.entries()) {
  void t.test(lasting, async (t) => {
    const boots = lasting === 'the guest agent is gone' ? 2 : 1;
    t.hasStrict(await runDrill(scriptedPlan(seed, [{ lasting }], deployment)), { boots });
  });
}
