/** A scrub finds silent corruption on either server, during writes and failovers. */
import { rmSync } from 'node:fs';
import t, { type Test } from 'tap';

import { noteComparison } from '../../src/daemon/archive/chains.js';
import { Comparison } from '../../src/daemon/scrub/comparison.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { bounds } from '../../src/lib/bounds.js';
import { runDrill, scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import { exchange } from './exchange.js';
import { overwrite, type RotEpisode, scrubNow, scrubSound } from './rot.js';
import { deployment } from './settings.js';
import type { SimNode, WorldOptions } from './world.js';

const known = { isBusy: false, isKnown: true, upset: 'nothing', mustRepair: true } as const;
const active = { backups: 'active' } as const;

const cases: readonly (readonly [string, RotEpisode, Partial<WorldOptions>])[] = [
  [
    "a stored digest shows the backup's damage",
    { ...known, victim: 'backup', upset: 'daemons crash' },
    deployment,
  ],
  ["a stored digest shows the primary's damage", { ...known, victim: 'primary' }, deployment],
  ['the damaged backup becomes primary', { ...known, victim: 'backup', upset: 'transfer' }, deployment],
  ['the damaged primary dies', { ...known, victim: 'primary', upset: 'primary dies' }, deployment],
  [
    'two servers without a digest differ',
    { victim: 'backup', isBusy: true, isKnown: false, upset: 'nothing' },
    deployment,
  ],
  ['a third server decides', { ...known, victim: 'primary', isKnown: false }, active],
];

for (const [seed, [name, episode, layout]] of cases.entries())
  void t.test(name, async (t) => {
    t.hasStrict(await runDrill(scriptedPlan(seed, [{ rot: episode }], layout)), { boots: 1 });
  });

void t.test('planted faults are caught', async (t) => {
  const sound = scriptedPlan(1, Array(3).fill({ operation: 'verify --disks', deaths: 'none' }), deployment);
  const unplant = exchange(DiskGenerations.prototype, 'stampOf', () => () => 0);
  await t.rejects(
    runDrill(sound).finally(unplant),
    /damage on sound disks/,
    "the guest's writes are ignored",
  );
  t.teardown(exchange(Comparison.prototype, 'examine', () => () => Promise.resolve([])));
  await t.rejects(runDrill(scriptedPlan(4, [{ rot: cases[4]![1] }], deployment)), /counts as protected/);
});

async function scrubbedVm(t: Test, layout: Partial<WorldOptions>): Promise<Drill> {
  const drill = new Drill(scriptedPlan(1, [], layout).world);
  t.teardown(() => drill.world.close());
  drill.ledger.quiet = true;
  await drill.until('the VM does not boot', () => drill.tolerated > 0);
  await drill.recover();
  drill.judge.expectProtection(null);
  drill.judge.expectIncremental(null);
  await scrubSound(drill);
  drill.world.hasRot = true;
  return drill;
}

const damage = (node: SimNode): void => overwrite(node, 8192, Buffer.from('rot'));

void t.test("a primary without digests uses the backup's", async (t) => {
  const drill = await scrubbedVm(t, deployment);
  rmSync(`${(await drill.primary()).storage!.places[0]!.beside}.digests`);
  const [backup] = drill.backups;
  damage(backup!);
  t.strictSame((await scrubNow(drill)).repaired, [backup!.id]);
});

void t.test('damage on every server stays reported until an operator has seen it', async (t) => {
  const drill = await scrubbedVm(t, deployment);
  const { scrub } = (await drill.primary()).scrub!;
  drill.hosts.forEach(damage);
  for (const number of [2, 3]) {
    drill.world.skippedMs += bounds.scrubEveryMs;
    await drill.until(
      'no scrub ends',
      () => scrub.state.pass!.number === number && scrub.state.pass!.endedAt !== null,
    );
    t.equal(scrub.state.lost.pages, 1);
  }
  t.equal((await scrubNow(drill)).lost.pages, 1);
  t.equal(scrub.state.lost.pages, 0);
  await scrubSound(drill);
});

void t.test('a pass from before a difference does not clear it', async (t) => {
  const drill = await scrubbedVm(t, deployment);
  const primary = await drill.primary();
  const { scrub } = primary.scrub!;
  scrub.request([drill.backups[0]!.id]);
  await drill.answer('the finding', noteComparison(primary.engine!, drill.backups[0]!.id, 'different'));
  await drill.until('no scrub ends', () => scrub.state.pass!.endedAt !== null);
  t.equal(drill.tolerated, 0);
  await scrubSound(drill);
  t.equal(drill.tolerated, 1);
});

void t.test("an operator's pass that hangs continues in the background", async (t) => {
  const drill = await scrubbedVm(t, deployment);
  const { scrub } = (await drill.primary()).scrub!;
  t.teardown(exchange(bounds, 'scrubAwaitedMs', () => 300));
  drill.backups[0]!.scrub!.scrub.ports.files.open = () => new Promise(() => undefined);
  scrub.request([drill.backups[0]!.id]);
  t.ok(await drill.pass(2000, () => !scrub.state.pass!.isRequested));
});
