/** `vm.backups` changes between `auto` and `passive` under open connections, so input enters and leaves the log. */
import t, { type Test } from 'tap';

import { contradictions } from '../../cluster/demo/registers.js';
import { resolveBackups } from '../../src/api/config/backups.js';
import { assert } from '../../src/lib/assert.js';
import { entryKinds } from '../../src/ports/data-plane.js';
import { Life } from './life.js';
import { plantInPlane } from './plane-faults.js';

const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
const seedsMax = 5;

/** Host by host, as `falcon reload --restart` does it. Each primary dies during an upload. */
async function change(life: Life, backups: 'auto' | 'passive'): Promise<void> {
  const { world } = life;
  const differs = resolveBackups(world.config).kind !== backups;
  Object.assign(world.config.vm, { backups });
  const outdated = new Set(world.nodes);
  for (let deaths = 0; outdated.size > 0 || deaths < 3; deaths++) {
    await life.pass(calmMs, true, life.whole);
    await life.pass(100);
    await life.pass(1000, true, () => life.seen.waiting.some((one) => one.includes(' for U ')));
    await life.pass(calmMs, true, life.whole);
    const node = (deaths % 2 === 0 ? life.primary() : [...outdated][0]) ?? life.primary()!;
    if (differs && outdated.size % world.nodes.length > 0)
      assert(await logsFrames(life), 'a member still expects the log');
    outdated.delete(node);
    await life.restart(node, 200);
  }
  await life.pass(calmMs, true, life.whole);
}

async function logsFrames(life: Life): Promise<boolean> {
  const primary = life.primary()!;
  const { lastOp } = life.world.progress(primary);
  await life.pass(200);
  return life.world.sim
    .entries(primary.id, lastOp + 1, lastOp + 100)
    .some(({ kind }) => kind === entryKinds.frame);
}

async function translated(t: Test, seed: number): Promise<Life> {
  const life = new Life(t, seed, 'compared', 'auto', { lan: 'learn' });
  await life.pass(calmMs, true, life.whole);
  life.open();
  return life;
}

void t.test('connections survive both changes, and the deaths between them', async (t) => {
  const life = await translated(t, Number(process.env['SEED'] ?? 1));
  await change(life, 'passive');
  t.notOk(await logsFrames(life), 'passive: no frame is logged');
  await change(life, 'auto');
  t.ok(await logsFrames(life), 'auto: frames are');
  await life.pass(answerMs, false, () => life.seen.waiting.length === 0);
  t.same(life.seen.waiting, [], 'every client has its answer');
  t.same(life.seen.troubles, [], 'no connection is broken, and no byte wrong');
  t.same(contradictions(life.operations()), [], 'reads and writes are linearizable');
});

void t.test('a planted fault is caught: unlogged input is acknowledged before its checkpoint', async (t) => {
  t.teardown(plantInPlane('trustsInput'));
  for (let seed = 1; seed <= seedsMax; seed++) {
    const life = await translated(t, seed);
    Object.assign(life.world.config.vm, { backups: 'passive' });
    // Transfers and restarts of backups lose nothing, so only a death under `passive` can show the fault.
    for (const node of life.world.nodes) {
      if (node === life.primary()) void node.engine!.plannedTransfer(null);
      await life.pass(calmMs, true, () => life.whole() && node !== life.primary());
      await life.restart(node, 200);
      await life.pass(calmMs, true, life.whole);
    }
    await change(life, 'passive');
    if (!(await life.pass(calmMs, false, () => life.seen.waiting.length === 0)))
      return t.pass(`a client waits for ever with seed ${seed}: ${life.seen.waiting[0]}`);
  }
  t.fail(`nothing hangs in ${seedsMax} seeds`);
});
