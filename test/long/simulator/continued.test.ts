/** Backups that hold the same epoch as a new primary continue the stream. The checkers compare each guest that is activated. */
import t from 'tap';

import { scriptedPlan } from '../../sim/drill-run.js';
import { Drill } from '../../sim/drill.js';
import { killAtStep, streamSteps } from '../../sim/stream-steps.js';

const seeds = 10;

const heldByAll = streamSteps.find(({ name }) => name === 'epoch: held by all')!;

/** Returns how many of the failovers needed no resync. */
async function failOver(seed: number, members: number, times: number): Promise<number> {
  const plan = scriptedPlan(seed, [], { backups: 'passive', members });
  const drill = new Drill(plan.world);
  let continued = 0;
  try {
    drill.ledger.drawnShare = plan.drawnShare;
    drill.ledger.quiet = true;
    await drill.until('the VM does not boot', () => drill.tolerated > 0);
    await drill.recover();
    for (let time = 0; time < times; time++) {
      drill.judge.expectProtection(heldByAll.name);
      const resyncs = drill.checkers.copies;
      await killAtStep(drill, heldByAll, 'primary');
      if (drill.checkers.copies === resyncs) continued++;
    }
    await drill.recover();
    return continued;
  } finally {
    drill.world.close();
  }
}

for (const [members, times] of [
  [3, 1],
  [5, 2],
] as const) {
  void t.test(`${members} members: clients are served without a resync`, async (t) => {
    let continued = 0;
    for (let seed = 1; seed <= seeds; seed++) continued += await failOver(seed, members, times);
    // The next epoch may be on its way when the primary dies, and reach only some.
    t.ok(continued >= 0.8 * seeds * times, `after ${continued} of ${seeds * times} failovers`);
  });
}
