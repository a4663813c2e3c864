/** Connections that the guest opens or forwards have no flow. They survive the primary's death all the same. */
import t from 'tap';
import type { Test } from 'tap';

import { Life } from './life.js';
import type { WorldOptions } from './world.js';

const deaths = 3;
const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
/** Within the lease. */
const unheardMs = 30;
const burstFrames = 8;
const seedsMax = 10;

type Modes = readonly [WorldOptions['release'], WorldOptions['backups']];

/** The answers to its last burst of output reach the primary, and no other member. */
async function killUnheard(life: Life): Promise<void> {
  const primary = life.primary()!;
  const cut = (down: boolean): void => {
    for (const { id } of life.world.nodes) if (id !== primary.id) life.world.sim.cut(primary.id, id, down);
  };
  let frames = Infinity;
  const hasReleased = (): boolean => {
    const before = frames;
    ({ frames } = life.world.progress(primary).left);
    const isFresh = life.seen.waiting.some((one) => / for E since 1?\d ms/.test(one));
    return isFresh && frames - before >= burstFrames;
  };
  await life.pass(calmMs, true, hasReleased);
  cut(true);
  await life.pass(unheardMs);
  const restarted = life.restart(primary, 300);
  cut(false);
  await restarted;
}

async function killPrimaries(t: Test, seed: number, [release, backups]: Modes, leaks = false): Promise<Life> {
  // With `flood`, backups would have heard that input themselves.
  const life = new Life(t, seed, release, backups, { routes: true, lan: 'learn' });
  if (leaks) life.world.sim.leakAcks();
  await life.pass(calmMs, true, life.whole);
  life.open();
  for (let count = 0; count < deaths; count++) {
    const { echoed, forwarded } = life.seen;
    const goOn = (): boolean => life.seen.echoed > echoed && life.seen.forwarded > forwarded;
    if (!(await life.pass(answerMs, true, goOn))) break;
    await life.pass(10 + seed);
    await life.pass(calmMs, true, life.whole);
    await killUnheard(life);
  }
  await life.pass(answerMs, false, () => life.seen.waiting.length === 0);
  return life;
}

for (const modes of [
  ['compared', 'auto'],
  ['compared', 'passive'],
  ['compared', 'active'],
  ['synchronised', 'passive'],
] as const satisfies Modes[]) {
  void t.test(`${modes[0]}, ${modes[1]} backups`, async (t) => {
    const { seen } = await killPrimaries(t, Number(process.env['SEED'] ?? 1), modes);
    t.same(seen.waiting, [], 'every transfer ends');
    t.same(seen.troubles, [], 'no connection is broken, and no byte wrong');
    t.ok(seen.echoed > 0 && seen.forwarded > 0, `${seen.echoed} bytes echoed, ${seen.forwarded} forwarded`);
  });
}

void t.test('a planted fault is caught: acknowledgements leave before a backup has the data', async (t) => {
  for (let seed = 1; seed <= seedsMax; seed++) {
    const { seen } = await killPrimaries(t, seed, ['compared', 'passive'], true);
    if (seen.waiting.length === 0) continue;
    t.match(seen.waiting, [/ for E since /], 'a download that the guest has opened hangs');
    t.same((await killPrimaries(t, seed, ['compared', 'passive'])).seen.waiting, [], 'not without the fault');
    return;
  }
  t.fail(`nothing hangs in ${seedsMax} seeds`);
});
