/** Seeds that have found a fault, and are beyond those that every run plays. */
import t from 'tap';

import { randomPlan, runDrill } from '../../sim/drill-run.js';
import { runSeed } from '../../sim/run.js';

for (const seed of [976, 996])
  void t.test(`an interrupted initial sync holds up no boot, seed ${seed}`, (t) => t.resolves(runSeed(seed)));

for (const seed of [1665, 1853])
  void t.test(`a checkpoint is loaded long after it arrived, seed ${seed}`, (t) =>
    t.resolves(runDrill(randomPlan(seed))),
  );

void t.test('a dead LAN link is named while resyncs follow each other', (t) =>
  t.resolves(runDrill(randomPlan(1849))),
);

void t.test('a slow backup is resynced for output when the fast one is not ready', (t) => {
  const plan = randomPlan(9130317);
  return t.resolves(runDrill({ ...plan, episodes: plan.episodes.slice(0, 1) }));
});

void t.test('a witness with the newer log does not wait for the member that it refuses', (t) => {
  const plan = randomPlan(9240250);
  return t.resolves(runDrill({ ...plan, episodes: plan.episodes.slice(0, 2) }));
});

for (const seed of [9710061, 9710978])
  void t.test(`a gray fault follows an episode whose own fault lasts, seed ${seed}`, (t) =>
    t.resolves(runDrill(randomPlan(seed))),
  );

void t.test('a client that repeats its request causes no failover', (t) =>
  t.resolves(runDrill(randomPlan(9711362))),
);

void t.test('a hung volume is named before the tolerated hosts die', (t) =>
  t.resolves(runDrill(randomPlan(9710549))),
);

void t.test('a log reports the same damage at two starts', (t) => t.resolves(runSeed(9241956)));
void t.test('a primary without backups is partitioned after an answer', (t) => t.resolves(runSeed(9350276)));
void t.test('two changes of the lease have one count', (t) => t.resolves(runSeed(9501612)));
void t.test('an operator gives up answers that were never committed', (t) => t.resolves(runSeed(8620280)));
void t.test('the primary releases an in-sync entry at once', (t) => t.resolves(runSeed(8620744)));

void t.test('held output resumes when the only backup can load a checkpoint again', (t) =>
  t.resolves(runDrill(randomPlan(9300307))),
);
