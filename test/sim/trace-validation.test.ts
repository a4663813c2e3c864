/** Trace validation rejects a primary that deviates from the model, at the line where it does. */
import t from 'tap';

import { BackupsCore } from '../../src/backups/core.js';
import { recordTraces, type Trace } from './backups-trace.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { exchange } from './exchange.js';
import { findDeviation } from './trace-validation.js';

async function tracesOfDrill(): Promise<Trace[]> {
  const traces: Trace[] = [];
  const stop = recordTraces(traces);
  await runDrill(scriptedPlan(1, [{ operation: 'restart', deaths: 'none' }])).finally(stop);
  return traces;
}

void t.test(
  'a core that does not widen the rule at a capture is rejected, though the drill passes',
  async (t) => {
    t.equal(findDeviation(await tracesOfDrill()), null);
    const awaitsOnlyLoaded = (step: BackupsCore['step']): BackupsCore['step'] =>
      function (this: BackupsCore, event, effects) {
        step.call(this, event, event.type === 'captured' ? [] : effects);
      };
    t.teardown(exchange(BackupsCore.prototype, 'step', awaitsOnlyLoaded));
    t.match(findDeviation(await tracesOfDrill()), /rule \d+$/);
  },
);

const serving = 'primary 0, found 3, serve 0, unlogged 0, has-guest 1, has-guest 2';
const open = `${serving}, inherit 1, propose 3, commit 3, rule 2`;

/** Only the last line of each is wrong. */
const deviations = {
  'a primary outside the set serves': 'primary 2, found 3, serve 2',
  'a backup outside the set is inherited': `${serving}, inherit 2`,
  'a backup is inherited despite unlogged input': `${serving}, unlogged 1, inherit 1`,
  'output leaves before the first commit': `${serving}, inherit 1, propose 3, rule 2`,
  'a backup is excluded before the commit': `${open}, lag 1, propose 1, exclude 1`,
  'the rule narrows before the commit': `${open}, lag 1, propose 1, rule 0`,
  'a proposal replaces one that may be committed': `${open}, lag 1, propose 1, recover 1, propose 3`,
  'a joining backup is not awaited': `${open}, capture 2, awaited 2`,
  'a joining backup is proposed': `${open}, capture 2, propose 7`,
  'a deferred backup is in sync once loaded': `${open}, capture 2, defer 2, load 2, in-sync 2`,
  'a backup rejoins without all output': `${open}, resume 2, expect 2, lacks 2, rejoin 2`,
};

for (const [name, trace] of Object.entries(deviations)) {
  void t.test(name, async (t) => {
    t.equal(findDeviation([trace.split(', ')]), trace);
  });
}
