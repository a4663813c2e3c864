/**
 * Hosts lose their power at any step of a load, and with it some unsynced writes. They compare only what their write intents name,
 * and a checker compares the whole disks after each resync.
 */
import { readFileSync, writeFileSync } from 'node:fs';

import t from 'tap';

import { CrashRecordFile } from '../../../src/adapters/disks/crash-record.js';
import { intentsOf } from '../../../src/adapters/disks/write-intents.js';
import type { DiskPlace } from '../../../src/lib/disks.js';
import { messageOf } from '../../../src/lib/errors.js';
import { Drill } from '../../sim/drill.js';
import { type DrillResult, runDrill, scriptedPlan } from '../../sim/drill-run.js';
import { exchange } from '../../sim/exchange.js';
import { scratchSlot, slotsAPage } from '../../sim/host-storage.js';

const powerCuts = [
  { operation: 'load', deaths: 'any' },
  { mishap: 'deaths in a row', deaths: 'none' },
] as const;

// A guest is in the middle of writing when its power fails, so no checkpoint names these pages.
t.teardown(
  exchange(
    Drill.prototype,
    'killSilently',
    (kill) =>
      function (this: Drill, node) {
        const { random, ledger, world } = this;
        for (let left = node.guest?.running === true ? 4 : 0; left > 0; left--) {
          const slot = scratchSlot(1 + random.below(ledger.diskMiB - 1), random.below(slotsAPage));
          world.sim.writeUnflushed(node.id, slot, random.uint32());
        }
        kill.call(this, node);
      },
  ),
);

function drill(seed: number, backups: 'passive' | 'active'): Promise<DrillResult> {
  return runDrill(scriptedPlan(seed, powerCuts, { backups }));
}

/** The first region with an intent loses it. */
function plantMissingBit(): () => void {
  return exchange(
    CrashRecordFile.prototype,
    'recover',
    (recover) =>
      function (this: CrashRecordFile, ...words: Parameters<typeof recover>) {
        for (const path of (this as unknown as { disks: DiskPlace[] }).disks.map(intentsOf)) {
          const slots = new BigUint64Array(new Uint8Array(readFileSync(path)).buffer);
          slots[slots.findIndex((until) => until > 0n)] = 0n;
          writeFileSync(path, slots);
        }
        recover.apply(this, words);
      },
  );
}

for (const backups of ['passive', 'active'] as const) {
  void t.test(`the disks are equal after power cuts, with ${backups} backups`, async (t) => {
    let [recovered, lost] = [0, 0];
    for (let seed = 1; seed <= 4; seed++) {
      const result = await drill(seed, backups);
      recovered += result.recoveredHistories;
      lost += result.unflushedLost;
    }
    t.ok(recovered >= 4, `${recovered} starts compared only their intents`);
    t.ok(lost > 0, `${lost} unsynced writes were dropped`);
  });
}

void t.test('a missing bit is caught', async (t) => {
  for (let seed = 1; seed <= 30; seed++) {
    const takeOut = plantMissingBit();
    const failure = await drill(seed, 'active')
      .then(() => null, messageOf)
      .finally(takeOut);
    if (failure === null) continue;
    t.match(failure, /disk/, failure);
    await t.resolves(drill(seed, 'active'), 'the same drill passes without the fault');
    return;
  }
  t.fail('no checker catches it in 30 seeds');
});
