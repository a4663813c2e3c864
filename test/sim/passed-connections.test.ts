/** Connections that the guest opens or forwards have no flow. They survive the primary's death all the same. */
import t, { type Test } from 'tap';

import { Life } from './life.js';
import type { WorldOptions } from './world.js';

const deaths = 3;
const calmMs = 8000;
/** Above the longest retransmission timeout of the simulated TCP. */
const answerMs = 20_000;
/** Within the lease. */
const unheardMs = 30;
const burstBytes = 4000;
const seed = Number(process.env['SEED'] ?? 1);

type Modes = readonly [WorldOptions['release'], WorldOptions['backups']];

/** A burst of the echo server reaches the primary, and no other member. */
async function killUnheard(life: Life): Promise<void> {
  const primary = life.primary()!;
  const cut = (down: boolean): void => {
    for (const { id } of life.world.nodes) if (id !== primary.id) life.world.sim.cut(primary.id, id, down);
  };
  await life.pass(calmMs, true, () => life.seen.echoArrived >= burstBytes);
  cut(true);
  await life.pass(unheardMs);
  const restarted = life.restart(primary, 300);
  cut(false);
  await restarted;
}

async function killPrimaries(t: Test, [release, backups]: Modes, leaks = false): Promise<Life> {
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
    const { seen } = await killPrimaries(t, modes);
    t.same(seen.waiting, [], 'every transfer ends');
    t.same(seen.troubles, [], 'no connection is broken, and no byte wrong');
    t.ok(seen.echoed > 0 && seen.forwarded > 0, `${seen.echoed} bytes echoed, ${seen.forwarded} forwarded`);
  });
}

void t.test('a planted fault is caught: acknowledgements leave before a backup has the data', async (t) => {
  const { seen } = await killPrimaries(t, ['compared', 'passive'], true);
  t.match(seen.waiting, [/ for E since /], 'a download that the guest has opened hangs');
});
