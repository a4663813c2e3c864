/** Every operation and every mishap once, on a VM with a disk. */
import t from 'tap';

import { mishapNames, operationNames, runDrill, scriptedPlan } from './drill-run.js';
import type { Episode } from './drill-run.js';

export function testDrills(backups?: 'active'): void {
  const kind = backups ?? 'default';
  for (const [seed, operation] of operationNames.entries()) {
    void t.test(
      `${kind} backups: ${operation} keeps the VM protected, and survives a host's death`,
      async (t) => {
        const episodes: Episode[] = [
          { operation, deaths: 'none' },
          { operation, deaths: 'tolerated' },
        ];
        const { records, toleratedDeaths, boots } = await runDrill(scriptedPlan(seed, episodes, { backups }));
        t.ok(records > 0, `${records} records were acknowledged and kept`);
        t.same({ toleratedDeaths, boots }, { toleratedDeaths: 1, boots: 1 });
      },
    );
  }

  for (const [seed, mishap] of mishapNames.entries()) {
    void t.test(`${kind} backups: ${mishap}: no acknowledged record is lost`, async (t) => {
      const { records } = await runDrill(scriptedPlan(seed, [{ mishap, deaths: 'none' }], { backups }));
      t.ok(records > 0, `${records} records were acknowledged and kept`);
    });
  }
}
