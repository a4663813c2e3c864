/** Guests get input before its commit. A primary that is cut off with such input breaks no connection, and loses no answer. */
import t, { type Test } from 'tap';

import { contradictions } from '../../cluster/demo/registers.js';
import { bounds } from '../../src/lib/bounds.js';
import { allRounds } from '../support/rounds.js';
import { isPrimary, syncOpOf } from './engine.js';
import { Life } from './life.js';
import { plantInPlane } from './plane-faults.js';
import type { SimNode, WorldOptions } from './world.js';

const rounds = 4;
const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
const seedsMax = 10;

type Modes = readonly [WorldOptions['release'], WorldOptions['backups']];

function isolate({ world }: Life, node: SimNode, on: boolean): void {
  for (const { id } of world.nodes) if (id !== node.id) world.cut(node.id, id, on);
}

/** In turn the primary dies within its lease, and comes back with its guest after an election. */
async function isolatePrimaries(t: Test, seed: number, [release, backups]: Modes): Promise<Life> {
  // With `flood` a new primary would find the lost frames on its own tap.
  const life = new Life(t, seed, release, backups, { lan: 'learn' });
  await life.pass(calmMs, true, life.whole);
  life.open();
  for (let round = 0; round < rounds; round++) {
    await life.pass(300);
    await life.pass(calmMs, true, life.whole);
    await life.pass(
      calmMs,
      true,
      () => life.seen.waiting.some((one) => one.includes(' for U ')) && life.whole(),
    );
    const primary = life.primary()!;
    isolate(life, primary, true);
    await life.pass(round % 2 === 0 ? 30 : 400);
    if (round % 2 === 0) await life.restart(primary, 300);
    isolate(life, primary, false);
  }
  await life.pass(answerMs, false, () => life.seen.waiting.length === 0);
  return life;
}

for (const modes of [
  ['compared', 'passive'],
  ['compared', 'active'],
  ['compared', 'auto'],
  ['synchronised', 'auto'],
] satisfies Modes[]) {
  if (!allRounds && modes[1] === 'auto') continue;
  void t.test(`${modes[0]}, ${modes[1]} backups`, async (t) => {
    const life = await isolatePrimaries(t, Number(process.env['SEED'] ?? 1), modes);
    t.ok(life.world.forkedBoots.size > 0, 'a guest had input that was cut from its log');
    t.same(life.seen.waiting, [], 'every client has its answer');
    t.same(life.seen.troubles, [], 'no connection is broken, and no byte wrong');
    t.same(contradictions(life.operations()), [], 'reads and writes are linearizable');
  });
}

void t.test(
  'a primary whose input was cut relies only on its own checkpoints when it leads again',
  async (t) => {
    const life = new Life(t, 1, 'compared', 'active', { lan: 'learn' });
    const { world } = life;
    const setOf = (node: SimNode) => node.engine!.vm.roster.inSync.current;
    const until = async (what: string, reached: () => boolean): Promise<void> =>
      void t.ok(await life.pass(calmMs, false, reached), what);
    const inSync = (): boolean => life.whole() && setOf(life.primary()!)?.members.length === 3;
    await until('all are in sync', inSync);
    // A new primary never inherits the guest that has booted.
    void life.primary()!.engine!.transferLeadership(null);
    await until(
      'and again under another primary',
      () => inSync() && syncOpOf(life.primary()!) > 0 && setOf(life.primary()!)!.view > 1,
    );
    const first = life.primary()!;
    isolate(life, first, true);
    const { promisedView: view } = world.progress(first);
    await until('the others elect', () =>
      world.nodes.every((node) => node === first || world.progress(node).promisedView > view),
    );
    isolate(life, first, false);
    await until('its log is cut', () => world.forkedBoots.size > 0 && setOf(first)!.view > view);
    const [second, guest] = [life.primary()!, syncOpOf(first)];
    await until('it follows', () => world.progress(second).acked[first.id] !== null);
    await life.pass(bounds.tickMs);
    void second.engine!.transferLeadership(first.id);
    await until('it leads again', () => isPrimary(first));
    t.equal(syncOpOf(first), guest, 'with the guest that it had');

    const { lastOp, promisedView } = world.progress(first);
    await until('it commits a set', () => setOf(first)?.view === promisedView);
    const backups = setOf(first)!.members.filter((id) => id !== first.id);
    t.ok(
      backups.length > 0 && backups.every((id) => syncOpOf(world.nodes[id]!) > lastOp),
      'of resynced backups',
    );
  },
);

void t.test('a planted fault is caught: input is acknowledged before it is safe', async (t) => {
  const hanging = async (seed: number): Promise<readonly string[]> =>
    (await isolatePrimaries(t, seed, ['compared', 'active'])).seen.waiting;
  for (let seed = 1; seed <= seedsMax; seed++) {
    const takeOut = plantInPlane('trustsInput');
    const waiting = await hanging(seed).finally(takeOut);
    if (waiting.length === 0) continue;
    t.pass(`a client waits for ever: ${waiting[0]}`);
    t.same(await hanging(seed), [], 'not without the fault');
    return;
  }
  t.fail(`nothing hangs in ${seedsMax} seeds`);
});
