/** Input is safe without a commit once every backup holds it: given to its guest, or kept for the replay. */
import t, { type Test } from 'tap';

import { contradictions } from '../../cluster/demo/registers.js';
import { allRounds } from '../support/rounds.js';
import { Life } from './life.js';
import { plantInPlane } from './plane-faults.js';
import type { SimNode } from './world.js';

const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
const rounds = 4;
const seedsMax = 10;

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

void t.test('while a backup stalls, acknowledgements do not wait for the deferred commit', async (t) => {
  const life = new Life(t, 1, 'compared', 'auto');
  const { world } = life;
  const primary = await settle(life);
  const { vm } = primary.engine!;
  // `auto` keeps switching, so this waits for the start of a passive period.
  await life.pass(calmMs, true, () => vm.admin.passiveMembers.length === 0);
  const arePassive = (): boolean =>
    vm.admin.passiveMembers.length === 2 && vm.roster.inSync.current?.members.length === 3;
  await life.pass(calmMs, true, arePassive);
  await life.pass(50);
  t.equal(vm.admin.passiveMembers.length, 2, 'the backups are passive');
  world.nodes.find((node) => node !== primary)!.paused = true;
  // Their SYNs are the next input. After 20 ms the backup would leave the in-sync set.
  life.open();
  const { lastOp } = world.progress(primary);
  t.ok(await life.pass(15, true, () => world.progress(primary).commitOp > lastOp), 'a majority commits');
});

/** Returns how often output had left while the log was not committed, and the log was then cut. */
async function cutFromEveryLog(
  t: Test,
  seed: number,
  backups: 'active' | 'auto',
): Promise<{ life: Life; cuts: number }> {
  // With `flood` a new primary would find the lost frames on its own tap.
  const life = new Life(t, seed, 'compared', backups, { witness: true, lan: 'learn' });
  const { world } = life;
  await settle(life);
  life.open();
  let cuts = 0;
  // Whether a round meets that moment depends on the seed.
  for (let round = 0; round < (cuts === 0 ? 4 * rounds : rounds); round++) {
    const primary = await settle(life);
    await life.pass(calmMs, true, () => life.seen.waiting.some((one) => one.includes(' for U ')));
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
  return { life, cuts };
}

// With `passive` no acknowledgement leaves before its epoch. `auto` begins with passive backups.
for (const backups of allRounds ? (['active', 'auto'] as const) : (['auto'] as const)) {
  void t.test(`acknowledged input survives a cut from every log, with ${backups} backups`, async (t) => {
    const first = Number(process.env['SEED'] ?? 1);
    let cuts = 0;
    // With some seeds, no round meets that moment.
    for (let seed = first; cuts === 0 && seed < first + seedsMax; seed++) {
      const { life, ...run } = await cutFromEveryLog(t, seed, backups);
      cuts = run.cuts;
      t.same(life.seen.waiting, [], 'every client has its answer');
      t.same(life.seen.troubles, [], 'no connection is broken, and no byte wrong');
      t.same(contradictions(life.operations()), [], 'reads and writes are linearizable');
    }
    t.ok(cuts > 0, `output had left while the log was not committed, and then it was cut: ${cuts} times`);
  });
}

void t.test(
  'a planted fault is caught: a passive backup replays only what is still in its log',
  async (t) => {
    const hanging = async (seed: number): Promise<readonly string[]> =>
      (await cutFromEveryLog(t, seed, 'auto')).life.seen.waiting;
    for (let seed = 1; seed <= seedsMax; seed++) {
      const takeOut = plantInPlane('dropsCutInput');
      const waiting = await hanging(seed).finally(takeOut);
      if (waiting.length === 0) continue;
      t.pass(`a client waits for ever with seed ${seed}: ${waiting[0]}`);
      t.same(await hanging(seed), [], 'not without the fault');
      return;
    }
    t.fail(`nothing hangs in ${seedsMax} seeds`);
  },
);
