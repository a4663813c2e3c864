/** Input that the guests of all active backups have been given is safe without a commit. */
import t from 'tap';

import { contradictions } from '../../cluster/demo/registers.js';
import { Life } from './life.js';
import type { SimNode } from './world.js';

const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
const rounds = 4;
t.setTimeout(300_000);

/** No member's fsync ends meanwhile. Returns how many frames the primary has released. */
async function withoutFsync(life: Life, forMs: number, end = (): void => undefined): Promise<number> {
  const { world, checkers } = life;
  const speeds = world.nodes.map((node) => node.diskSpeed);
  for (const node of world.nodes) node.diskSpeed = 0;
  // What was on its way is committed first.
  await life.pass(5);
  const before = checkers.outputs;
  await life.pass(forMs);
  const released = checkers.outputs - before;
  end();
  for (const node of world.nodes) node.diskSpeed = speeds[node.id]!;
  return released;
}

async function settle(life: Life): Promise<SimNode> {
  await life.pass(300);
  if (!(await life.pass(calmMs, true, life.whole))) throw new Error('the VM is not protected');
  return life.primary()!;
}

for (const witness of [false, true]) {
  void t.test(`responses wait for no fsync, ${witness ? 'with' : 'without'} a witness`, async (t) => {
    const life = new Life(t, 1, 'compared', 'active', { witness });
    await settle(life);
    await life.pass(2000);
    // One request every 20 ms.
    t.ok((await withoutFsync(life, 100)) >= 4);
  });
}

void t.test('a witness gets the log in batches', async (t) => {
  const life = new Life(t, 1, 'compared', 'active', { witness: true });
  await settle(life);
  await life.pass(2000);
  const { world } = life;
  const [backup, witness] = world.nodes.filter((node) => node !== life.primary());
  const ends = [new Set<number>(), new Set<number>()] as const;
  life.stepOwnClients = () => {
    ends[0].add(world.progress(backup!).lastOp);
    ends[1].add(world.progress(witness!).lastOp);
  };
  await life.pass(1000);
  t.ok(ends[0].size >= 50, `the backup's log grows with each request: ${ends[0].size} times`);
  t.ok(ends[1].size <= 26, `the witness's every 40 ms: ${ends[1].size} times`);
});

void t.test('acknowledged input survives in a guest when it is cut from every log', async (t) => {
  // With `flood` a new primary would find the lost frames on its own tap.
  const life = new Life(t, Number(process.env['SEED'] ?? 1), 'compared', 'active', {
    witness: true,
    lan: 'learn',
  });
  const { world } = life;
  await settle(life);
  life.open();
  let cuts = 0;
  for (let round = 0; round < rounds; round++) {
    const primary = await settle(life);
    const [backup, witness] = world.nodes.filter((node) => node !== primary) as [SimNode, SimNode];
    const isolateBackup = (on: boolean): void => {
      for (const { id } of [primary, witness]) world.cut(backup.id, id, on);
    };
    world.cut(primary.id, witness.id, true);
    const released = await withoutFsync(life, 25, () => world.kill(primary, true));
    const { lastOp, promisedView } = world.progress(backup);
    isolateBackup(true);
    world.cut(primary.id, witness.id, false);
    life.checkers.restarted(primary);
    world.start(primary);
    const leader = (): SimNode | undefined =>
      [primary, witness].find((node) => node.engine?.role === 'primary');
    t.ok(await life.pass(calmMs, true, () => leader() !== undefined), 'the two without a guest elect');
    const kept = world.sim.entries(leader()!.id, lastOp, lastOp + 1)[0];
    if (released > 0 && kept?.view !== promisedView) cuts++;
    isolateBackup(false);
  }
  await life.pass(answerMs, false, () => life.seen.waiting.length === 0);
  t.ok(cuts > 0, `output had left while the log was not committed, and then it was cut: ${cuts} times`);
  t.same(life.seen.waiting, [], 'every client has its answer');
  t.same(life.seen.troubles, [], 'no connection is broken, and no byte wrong');
  t.same(contradictions(life.operations()), [], 'reads and writes are linearizable');
});
