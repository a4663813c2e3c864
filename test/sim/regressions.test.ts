/** Faults that a seed has found. Each test requires that its situation occurs. long/simulator/regressions has more. */
import t from 'tap';

import { runDrill, scriptedPlan } from './drill-run.js';
import { runUntil } from './events.js';
import * as events from './regression-events.js';
import * as scripts from './regression-scripts.js';

void t.test('a primary that only sends does not drop its backup while its stretched lease lasts', (t) => {
  const stalls = { mishap: 'busy hosts', deaths: 'none' } as const;
  const fault = { gray: 'replication link does not receive', victim: 'primary' } as const;
  return runUntil(t, events.leadsWithoutReceiving, 8420270, (seed) =>
    runDrill({ ...scriptedPlan(seed, [stalls, fault], { witness: true }), drawnShare: 0.3 }),
  );
});

void t.test('a primary that boots without a backup accepts connections', (t) =>
  runUntil(t, events.holdsOnlyAcknowledgements, 1, scripts.bootsWithoutBackup),
);

void t.test('a primary whose handover is still open is elected again', (t) =>
  runUntil(t, events.electedDuringOwnHandover, 1, scripts.handoverTargetGetsNoVotes),
);

void t.test('a guest that stands for a checkpoint does not count as serving', (t) =>
  runUntil(t, events.checkpointBlocksService, 1, scripts.checkpointsHangWhileIdle),
);

void t.test('a guest that a resync has paused does not count as silent', async (t) => {
  for (const seed of [1, 2, 3]) await t.resolves(scripts.resyncStallsWithOpenRequest(seed));
});
