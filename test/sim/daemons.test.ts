/** The guest outlives its daemon: each fault of daemon-faults.ts, and a crash of all daemons at each step of a handover. */
import t from 'tap';

import { daemonFaultNames } from './daemon-faults.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { deployment } from './settings.js';
import { stepNs } from './world.js';

const booting: readonly string[] = [
  'only a stale guest outlives its daemon',
  'an adoption while output is held',
  'an image is edited beside its paused guest',
  'the guest that is waited for exits',
  'the guest that is waited for is given up',
];

for (const [seed, daemons] of daemonFaultNames.entries()) {
  void t.test(daemons, async (t) => {
    const whenUnprotected = daemons === 'an adoption while output is held' ? 'hold' : 'serve';
    const plan = scriptedPlan(seed, [{ daemons }], { ...deployment, whenUnprotected });
    t.hasStrict(await runDrill(plan), { boots: booting.includes(daemons) ? 2 : 1 });
  });
}

void t.test('a guest that is given up is not waited for by the member that boots', async (t) => {
  // With this seed, the primary hands over to the member whose disks boot.
  const episodes = [{ daemons: 'the guest that is waited for is given up' }] as const;
  t.hasStrict(await runDrill(scriptedPlan(6, episodes, { members: 5, backups: 'passive' })), { boots: 2 });
});

void t.test('all daemons crash at each step of a handover', async (t) => {
  const steps = 24;
  const episodes = Array.from({ length: steps }, (_unused, step) => ({
    crashDuring: 'transfer' as const,
    afterMs: (step * stepNs) / 1e6,
  }));
  const { boots, adoptions } = await runDrill(scriptedPlan(1, episodes, deployment));
  t.equal(boots, 1);
  t.equal(adoptions, steps);
});
