/** A revert that is struck at any step leaves the old disks or the new ones, and a second one finishes it. */
import t from 'tap';

import { DiskUpdate } from '../../src/adapters/disks/disk-update.js';
import type { DiskPlace } from '../../src/lib/disks.js';
import { replayWrites } from '../../src/adapters/disks/disk-journal.js';
import { allRounds } from '../support/rounds.js';
import { Drill } from './drill.js';
import { scriptedPlan } from './drill-run.js';
import { exchange } from './exchange.js';
import { checkIncrement, type Fault, type Point, revert, takePoint } from './revert-drill.js';
import { SeedFailure } from './run.js';
import { deployment } from './settings.js';
import type { WorldOptions } from './world.js';

t.setTimeout(1_800_000);

async function withPoint<Result>(
  seed: number,
  layout: Partial<WorldOptions>,
  script: (drill: Drill, point: Point) => Promise<Result>,
): Promise<Result> {
  const drill = new Drill(scriptedPlan(seed, [], layout).world);
  try {
    drill.ledger.quiet = true;
    await drill.until('the VM does not boot', () => drill.tolerated > 0);
    await drill.recover();
    const point = await takePoint(drill);
    await drill.pass(100);
    return await script(drill, point);
  } catch (error) {
    throw new SeedFailure(seed, error, drill.world.trace);
  } finally {
    drill.world.close();
  }
}

for (const [name, layout] of Object.entries({ "README's deployment": deployment, 'three servers': {} })) {
  void t.test(`${name}: a revert is undone, and backups stay incremental`, (t) =>
    withPoint(1, layout, async (drill, point) => {
      const { disks, undo } = await revert(drill, point);
      t.equal(disks, 'new');
      t.notOk(undo.image.equals(point.image));
      const next = await takePoint(drill);
      for (const base of [undo, point]) checkIncrement(base, next);
      t.equal((await revert(drill, undo)).disks, 'new', 'the VM has all that it had before');
      checkIncrement(next, await takePoint(drill));
    }),
  );
}

/** Steps of a file are counted until the revert ends before its fault. The others are times. */
const faults: readonly (readonly [Fault['kind'], steps: number, stride: number])[] = [
  ['command', Infinity, 5],
  ['host', Infinity, 9],
  ['all hosts', Infinity, 7],
  ['daemon', 48, 24],
  ['shutdown', 48, 24],
  ['boot', 240, 120],
];

for (const [kind, steps, stride] of faults) {
  void t.test(`fault at each step: ${kind}`, async (t) => {
    const seen: string[] = [];
    const everyStep = steps === Infinity ? 1 : steps / 24;
    for (let step = 0, struck = true; struck && step <= steps; step += allRounds ? everyStep : stride) {
      await withPoint(step, step % 4 === 3 ? {} : deployment, async (drill, point) => {
        const first = await revert(drill, point, { kind, step });
        ({ struck } = first);
        seen.push(first.disks);
        if (first.disks === 'old')
          t.equal((await revert(drill, point)).disks, 'new', `step ${step} is finished`);
      });
    }
    t.same([...new Set(seen)].sort(), steps === Infinity ? ['new', 'old'] : ['new'], seen.join(' '));
  });
}

void t.test('an update without a redo log is caught', async (t) => {
  t.teardown(
    exchange(
      DiskUpdate.prototype,
      'write',
      () =>
        function (this: DiskUpdate, _disk, writes) {
          replayWrites(
            (this as unknown as { disks: DiskPlace[] }).disks[0]!,
            writes.slice(1),
            () => undefined,
          );
        },
    ),
  );
  await t.rejects(
    withPoint(1, deployment, (drill, point) => revert(drill, point)),
    /a mix of the old disks and the new/,
  );
});
