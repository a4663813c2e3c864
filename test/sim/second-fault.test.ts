/** A fault is detected in time although a backup has another one. */
import t, { type Test } from 'tap';

import { scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import { suffer } from './gray-faults.js';
import { replaceMember } from './operations.js';

async function protectedVm(t: Test): Promise<Drill> {
  const drill = new Drill(scriptedPlan(1, [], { backups: 'active', lan: 'learn' }).world);
  t.teardown(() => drill.world.close());
  drill.ledger.quiet = true;
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  await drill.recover();
  return drill;
}

for (const first of ['QEMU hangs', 'image volume is full', 'image volume hangs'] as const) {
  void t.test(`the primary's LAN link fails while a backup's ${first}`, async (t) => {
    const drill = await protectedVm(t);
    const primary = await drill.primary();
    const [faulty, healthy] = drill.backups;
    await suffer(drill, first, faulty!);
    await suffer(drill, 'LAN link does not transmit', primary);
    t.equal(drill.judge.server?.id, healthy!.id);
  });
}

void t.test('the event loop of a backup with slow storage hangs', async (t) => {
  const drill = await protectedVm(t);
  const { latency } = (await drill.primary()).engine!;
  const backup = drill.backups[0]!;
  drill.fault();
  drill.world.setFsync(backup, 700);
  await drill.until('slow storage is not reported', () => latency.slowestMs >= 700);
  await suffer(drill, 'event loop hangs', backup);
  t.equal(drill.tolerated, 0);
});

void t.test('a replaced witness counts only once a power cut would leave it its vote', async (t) => {
  const drill = new Drill(scriptedPlan(1, [], { witness: true, lan: 'learn' }).world);
  t.teardown(() => drill.world.close());
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  const witness = drill.world.nodes[2]!;
  drill.killSilently(witness);
  await drill.until('the death is not noticed', () => drill.tolerated === 0);
  await replaceMember(drill, witness);
  // A report leaves while the hard state is being written.
  drill.world.setFsync(witness, 80);
  drill.start(witness);
  await drill.until('protection does not return', () => drill.tolerated > 0);
  t.equal(witness.hard.recovering, false);
});
