/** Connections that the guest opens or forwards have no flow. They survive the primary's death all the same. */
import t from 'tap';
import type { Test } from 'tap';

import { Life } from './life.js';
import type { WorldOptions } from './world.js';

const deaths = 3;
const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
const seedsMax = 10;
t.setTimeout(300_000);

type Modes = readonly [WorldOptions['release'], WorldOptions['backups']];

async function killPrimaries(t: Test, seed: number, [release, backups]: Modes, leaks = false): Promise<Life> {
  const life = new Life(t, seed, release, backups, { routes: true });
  if (leaks) life.world.sim.leakAcks();
  await life.pass(calmMs, true, life.whole);
  life.open();
  for (let count = 0; count < deaths; count++) {
    const { echoed, forwarded } = life.seen;
    const goOn = (): boolean => life.seen.echoed > echoed && life.seen.forwarded > forwarded;
    if (!(await life.pass(answerMs, true, goOn))) break;
    await life.pass(10 + seed);
    await life.pass(calmMs, true, life.whole);
    await life.restart(life.primary()!, 300);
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
