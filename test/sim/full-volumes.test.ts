/** Storage that refuses writes on several hosts at once. The guest is the same afterwards, and has lost nothing. */
import { mkdirSync, rmdirSync, rmSync } from 'node:fs';

import t, { type Test } from 'tap';

import { Drill } from './drill.js';
import { scriptedPlan } from './drill-run.js';
import { verdictOf } from './engine.js';
import { requestFrame } from './run.js';
import { stream } from './settings.js';
import type { SimNode } from './world.js';

async function protectedVm(t: Test, members = 3): Promise<Drill> {
  const drill = new Drill(scriptedPlan(1, [], { backups: 'passive', lan: 'learn', members }).world);
  t.teardown(() => drill.world.close());
  drill.ledger.quiet = true;
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  await drill.recover();
  return drill;
}

function guestsAndDisks({ hosts }: Drill): unknown[] {
  return hosts.map(({ guest, engine }) => [guest?.ramPath, engine?.vm.admin.status.diskNote?.content]);
}

/** No file can be made at the path until the repair that is returned. */
function block(path: string): () => void {
  rmSync(path, { force: true });
  mkdirSync(path);
  return () => rmdirSync(path);
}

void t.test('every log fails, which the verdict names', async (t) => {
  const drill = await protectedVm(t);
  const [primary, before] = [await drill.primary(), guestsAndDisks(drill)];
  drill.fault();
  for (const node of drill.alive) drill.world.setFaults(node, { logVolume: 'failed' });
  await drill.pass(500);
  t.same(
    verdictOf(primary)?.members.map(({ reason }) => reason?.code),
    Array(3).fill('LOG_VOLUME_FAILED'),
  );
  for (const node of drill.alive) drill.world.setFaults(node, { logVolume: null });
  await drill.recover();
  t.same(guestsAndDisks(drill), before);
});

void t.test('a primary whose log fails is replaced', async (t) => {
  const drill = await protectedVm(t);
  const primary = await drill.primary();
  drill.fault();
  drill.world.setFaults(primary, { logVolume: 'failed' });
  await drill.until('it is not replaced', () => (drill.judge.server ?? primary) !== primary);
  await drill.served();
  drill.world.setFaults(primary, { logVolume: null });
  await drill.recover();
  t.equal(drill.judge.boots, 1);
});

for (const [file, suffix] of [
  ['staging file', ''],
  ['journal', '.journal'],
]) {
  void t.test(
    `a backup that cannot write its ${file} keeps its disks, and its guest meanwhile`,
    async (t) => {
      const drill = await protectedVm(t);
      const [primary, before] = [await drill.primary(), guestsAndDisks(drill)];
      const backup = drill.backups[0]!;
      drill.fault();
      const repair = block(`${backup.guest!.disks[0]!.beside}${suffix}`);
      void primary.engine!.vm.sync(backup.id);
      const standing = (): unknown => verdictOf(primary)?.members[backup.id]?.standing;
      await drill.until('it does not report the fault', () => standing() === 'faulty');
      await drill.pass(200);
      t.same(guestsAndDisks(drill), before);
      const { ramPath } = backup.guest!;
      repair();
      await drill.until('it does not return', () => standing() === 'in-sync');
      await drill.recover();
      t.equal(
        backup.guest!.ramPath !== ramPath,
        file === 'journal',
        'a QEMU that may fail its flushes is replaced',
      );
    },
  );
}

const stuckMs = stream.streamStuckNs / 1e6;

/** Kills hosts until output needs every backup that is left, and returns them. */
async function loseSpareBackups(drill: Drill): Promise<SimNode[]> {
  const dead = drill.backups.slice(0, drill.backups.length / 2);
  for (const node of dead) drill.killSilently(node);
  await drill.served();
  drill.ledger.quiet = true;
  await drill.pass(stuckMs / 4);
  return dead;
}

void t.test('output stops waiting for a backup that cannot write, once another has joined', async (t) => {
  const drill = await protectedVm(t);
  const primary = await drill.primary();
  const returning = (await loseSpareBackups(drill))[0]!;
  const failed = drill.backups[0]!;
  drill.world.setFaults(failed, { planeWritesFail: true });
  const answered = drill.ledger.probe();
  t.notOk(await drill.pass(stuckMs / 10, answered), 'output waits for the only backup');
  drill.start(returning);
  t.ok(await drill.pass(stuckMs / 2, answered), 'and leaves before the checkpoint stream gives up on it');
  t.same(primary.engine!.vm.roster.inSync.current?.members.toSorted(), [primary.id, returning.id].toSorted());
  drill.world.setFaults(failed, { planeWritesFail: false });
  await drill.recover();
});

void t.test('a backup that receives checkpoints and stores none is given up in time', async (t) => {
  // The other backup keeps the checkpoints coming, and is not enough to call this one slow.
  const drill = await protectedVm(t, 5);
  const primary = await drill.primary();
  await loseSpareBackups(drill);
  const failed = drill.backups[0]!;
  drill.world.setFaults(failed, { planeWritesFail: true });
  const answered = drill.ledger.probe();
  let served = false;
  for (let tenth = 1; tenth <= 12 && !served; tenth++) {
    drill.world.sim.inject(primary.id, requestFrame(tenth, 100));
    served = await drill.pass(stuckMs / 10, answered);
  }
  t.ok(served);
  drill.world.setFaults(failed, { planeWritesFail: false });
  await drill.recover();
});
