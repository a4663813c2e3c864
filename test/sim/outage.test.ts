/** How long output waits for a host that has died silently, with two servers, a witness and the default times. */
import t, { type Test } from 'tap';

import { scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import type { WorldOptions } from './world.js';

const leaseMs = 40;

async function start(t: Test, backups: WorldOptions['backups']): Promise<Drill> {
  const drill = new Drill(scriptedPlan(1, [], { witness: true, backups, productionTiming: true }).world);
  const { world } = drill;
  t.teardown(() => world.close());
  for (const node of world.nodes) world.setFsync(node, 0);
  drill.ledger.quiet = true;
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  await drill.recover();
  // The engine rests by then.
  await drill.pass(700);
  return drill;
}

/** The longest that a frame is held until all clients have an answer. */
async function longestHoldMs(drill: Drill): Promise<number> {
  const { world, judge, ledger } = drill;
  ledger.resume();
  const isServed = ledger.probe();
  let longest = 0;
  await drill.until('clients are not served', () => {
    const { server } = judge;
    const heldSince = server?.alive === true ? world.progress(server).heldSince : null;
    if (heldSince !== null) longest = Math.max(longest, world.localNs(server!) / 1e6 - heldSince);
    return isServed();
  });
  return longest;
}

for (const backups of ['passive', 'active'] as const) {
  for (const quietMs of [0, 2000]) {
    void t.test(`${backups}: the first request comes ${quietMs} ms after the primary's death`, async (t) => {
      const drill = await start(t, backups);
      const [primary, backup] = [await drill.primary(), drill.backups[0]!];
      drill.ledger.quiet = quietMs > 0;
      drill.killSilently(primary);
      t.ok(await drill.pass(70, () => backup.engine!.role === 'primary'), 'the backup is elected');
      await drill.pass(quietMs);
      const heldMs = await longestHoldMs(drill);
      t.ok(heldMs < 20, `output is held for ${heldMs} ms`);
      drill.judge.checkRecords(backup);
    });
  }

  void t.test(`${backups}: the backup dies`, async (t) => {
    const drill = await start(t, backups);
    drill.killSilently(drill.backups[0]!);
    const heldMs = await longestHoldMs(drill);
    t.ok(heldMs > leaseMs && heldMs < 120, `output is held for ${heldMs} ms`);
  });
}

void t.test('a backup that was taken for dead lengthens the timeout', async (t) => {
  const drill = await start(t, 'passive');
  const [primary, backup] = [await drill.primary(), drill.backups[0]!];
  const outputRule = drill.checkers.outputRule!;
  const stall = async (ms: number): Promise<number> => {
    const before = outputRule.timesAlone;
    drill.fault();
    drill.isolate(backup, true);
    await drill.pass(ms);
    drill.isolate(backup, false);
    await drill.recover();
    return outputRule.timesAlone - before;
  };
  t.equal(await stall(leaseMs), 0, 'a short stall costs no protection');
  t.equal(await stall(130), 1);
  t.equal(primary.engine!.detection.adaptedLeaseMs, 2 * leaseMs);
  t.equal(await stall(90), 0);
});
