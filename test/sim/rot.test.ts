/** A scrub finds silent corruption on either server, during writes and failovers. */
import t from 'tap';

import { Comparison } from '../../src/daemon/scrub/comparison.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { exchange } from './exchange.js';
import type { RotEpisode } from './rot.js';
import { deployment } from './settings.js';
import type { WorldOptions } from './world.js';

const known = { isBusy: false, isKnown: true, upset: 'nothing', mustRepair: true } as const;
const active = { backups: 'active' } as const;

const cases: readonly (readonly [string, RotEpisode, Partial<WorldOptions>])[] = [
  [
    "a stored digest shows the backup's damage",
    { ...known, victim: 'backup', upset: 'daemons crash' },
    deployment,
  ],
  ["a stored digest shows the primary's damage", { ...known, victim: 'primary' }, deployment],
  ['the damaged backup becomes primary', { ...known, victim: 'backup', upset: 'transfer' }, deployment],
  ['the damaged primary dies', { ...known, victim: 'primary', upset: 'primary dies' }, deployment],
  [
    'two servers without a digest differ',
    { victim: 'backup', isBusy: true, isKnown: false, upset: 'nothing' },
    deployment,
  ],
  ['a third server decides', { ...known, victim: 'primary', isKnown: false }, active],
];

for (const [seed, [name, episode, layout]] of cases.entries())
  void t.test(name, async (t) => {
    t.hasStrict(await runDrill(scriptedPlan(seed, [{ rot: episode }], layout)), { boots: 1 });
  });

void t.test('planted faults are caught', async (t) => {
  const sound = scriptedPlan(1, Array(3).fill({ operation: 'verify --disks', deaths: 'none' }), deployment);
  const unplant = exchange(DiskGenerations.prototype, 'stampOf', () => () => 0);
  await t.rejects(
    runDrill(sound).finally(unplant),
    /damage on sound disks/,
    "the guest's writes are ignored",
  );
  t.teardown(exchange(Comparison.prototype, 'examine', () => () => Promise.resolve([])));
  await t.rejects(runDrill(scriptedPlan(4, [{ rot: cases[4]![1] }], deployment)), /counts as protected/);
});
