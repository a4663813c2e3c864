/** Faults that a seed has found, as scripts. long/simulator/regressions has those that need the seed itself. */
import t from 'tap';

import { randomPlan, runDrill, scriptedPlan } from './drill-run.js';

void t.test('a primary that only sends does not drop its backup while its stretched lease lasts', (t) => {
  const stalls = { mishap: 'busy hosts', deaths: 'none' } as const;
  const fault = { gray: 'replication link does not receive', victim: 'primary' } as const;
  return t.resolves(
    runDrill({ ...scriptedPlan(8420270, [stalls, fault], { witness: true }), drawnShare: 0.3 }),
  );
});

void t.test('a primary that boots without a backup accepts connections', (t) => {
  const episode = { mishap: 'host is lost after a clean stop', deaths: 'none' } as const;
  return t.resolves(runDrill(scriptedPlan(8420051, [episode], { witness: true })));
});

void t.test('a primary whose handover is still open is elected again', (t) =>
  t.resolves(runDrill(randomPlan(8702023))),
);

void t.test('a guest that stands for a checkpoint does not count as serving', (t) =>
  t.resolves(runDrill(randomPlan(8702123))),
);
