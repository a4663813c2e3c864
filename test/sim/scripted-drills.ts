/** Every operation and every mishap, on a VM with a disk. */
import t from 'tap';

import type { BackupSetting } from '../../src/lib/release-mode.js';
import { type Coverage, variantsOf } from './combinations.js';
import { type Episode, mishapNames, operationNames, runDrill, scriptedPlan } from './drill-run.js';

export const scripts: readonly { name: string; seed: number; episodes: Episode[]; expected: object }[] = [
  ...operationNames.map((operation, seed) => ({
    name: `${operation} keeps the VM protected, and survives a host's death`,
    seed,
    episodes: (['none', 'tolerated'] as const).map((deaths) => ({ operation, deaths })),
    expected: { toleratedDeaths: 1, boots: 1 },
  })),
  ...mishapNames.map((mishap, seed) => ({
    name: `${mishap}: no acknowledged record is lost`,
    seed,
    episodes: [{ mishap, deaths: 'none' as const }],
    expected: {},
  })),
];

/** A kind of `undefined` stands for the defaults of a new cluster. `share`: how many of the scripts, evenly spread. */
export function testDrills(
  kinds: readonly (BackupSetting | undefined)[],
  coverage: Coverage,
  share = scripts.length,
): void {
  for (const [index, { name, seed, episodes, expected }] of scripts.entries()) {
    if ((index * share) % scripts.length >= share) continue;
    for (const backups of variantsOf(kinds, index, coverage)) {
      void t.test(`${backups ?? 'default'} backups: ${name}`, async (t) => {
        const result = await runDrill(scriptedPlan(seed, episodes, { backups }));
        t.ok(result.records > 0, `${result.records} records were acknowledged and kept`);
        t.hasStrict(result, expected);
      });
    }
  }
}
