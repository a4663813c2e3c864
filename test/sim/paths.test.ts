/** Paths fail singly, without an election. The seeded drills have every such fault too. */
import t from 'tap';

import { ReplicaEngine } from '../../src/engine/replica.js';
import { type DrillPlan, runDrill, scriptedPlan } from './drill-run.js';
import { exchange } from './exchange.js';
import type { PathFault } from './path-faults.js';

const twoHosts = { witness: true, lan: 'learn', backups: 'passive' } as const;

function planOf(seed: number, path: PathFault): DrillPlan {
  return scriptedPlan(seed, [{ path, awaitsReturn: true }], twoHosts);
}

for (const [seed, path] of (['the switch', "the primary's NIC, outbound"] as const).entries()) {
  void t.test(`${path} fails, and returns`, async (t) => {
    t.hasStrict(await runDrill(planOf(seed, path)), { boots: 1 });
  });
}

void t.test('a planted fault is caught: elections do not wait for a pair that is moving', async (t) => {
  t.teardown(exchange(ReplicaEngine.prototype, 'onPeerRerouting', () => () => undefined));
  await t.rejects(runDrill(planOf(0, 'the switch')), /has caused an election/);
});
