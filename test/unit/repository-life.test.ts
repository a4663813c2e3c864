/** A repository through kills, damage and a full target. long/disks/repository-life runs more seeds. */
import { cpSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { Catalog } from '../../src/operations/archive/catalog.js';
import { removePoints } from '../../src/operations/archive/point-commands.js';
import { roomUsed, withFaults } from '../support/repository/faulty-files.js';
import { events, Life } from '../support/repository/life.js';
import { day, quiet, start } from '../support/repository/model-vm.js';
import { SmallVm } from '../support/repository/small-vm.js';

t.setTimeout(300_000);
const retention = { keepDaily: 1, keepWeekly: 0 };

async function withDays(t: Test, days: number, clusters: number): Promise<SmallVm> {
  const vm = new SmallVm(t);
  for (const disk of vm.disks) disk.fill(0, disk.length / 4);
  for (let index = 0; index < days; index++) {
    for (const disk of [0, 1]) vm.write(disk, index, clusters);
    await vm.backUp(start + index * day);
  }
  return vm;
}

void t.test('two years of faults', async (t) => {
  const life = new Life(new SmallVm(t), 1);
  await life.run(2);
  t.same([...life.seen].sort(), events.toSorted());
});

void t.test(
  'a backup and its pruning are killed at each step, and the next one leaves nothing of them',
  async (t) => {
    const vm = await withDays(t, 3, 1);
    const saved = `${vm.repository}.saved`;
    renameSync(vm.repository, saved);
    const left = new Set<string>();
    let steps = 0;
    for (let killed = true; killed; steps++) {
      rmSync(vm.repository, { recursive: true, force: true });
      cpSync(saved, vm.repository, { recursive: true });
      ({ killed } = await withFaults(vm.repository, { steps }, () =>
        vm.backUp(start + 3 * day, { retention }),
      ));
      vm.check();
      const { incremental, damaged } = await vm.backUp(start + 4 * day, { retention });
      await removePoints(vm.repository, { which: { retention }, dryRun: false }, quiet);
      vm.check();
      const names = readdirSync(vm.repository, { recursive: true, encoding: 'utf8' });
      const others = names.filter((name) => !/^20260306|lock$|^\.falcon-partial-\w+$/.test(name));
      left.add(`${incremental} ${damaged} ${others.join()}`);
    }
    t.same([...left], ['true 0 repository.json']);
    t.ok(steps > 50, `${steps} steps`);
  },
);

void t.test('a single chain that fills its target to the last byte is freed', async (t) => {
  for (const command of ['prune', 'backup']) {
    const vm = await withDays(t, 5, 24);
    const capacity = roomUsed(vm.repository);
    const { result } = await withFaults<unknown>(vm.repository, { capacity }, () =>
      command === 'prune'
        ? removePoints(vm.repository, { which: { retention }, dryRun: false }, quiet)
        : vm.backUp(start + 5 * day, { retention }),
    );
    t.notOk(result instanceof Error, command);
    t.ok(roomUsed(vm.repository) < capacity / 3);
    t.same(
      vm.points.map(({ problem }) => problem),
      [null],
    );
    vm.check();
  }
});

void t.test('a trimmed point is never taken for a good one', async (t) => {
  const vm = await withDays(t, 2, 2);
  const [first] = vm.points;
  await withFaults(vm.repository, { capacity: roomUsed(vm.repository) }, () =>
    removePoints(vm.repository, { which: { retention }, dryRun: false }, quiet),
  );
  rmSync(`${first!.file}.expired`);
  t.match(vm.points, [{ problem: /pruning has removed/ }, { problem: null }]);
  vm.check();
});

void t.test('while all files of a point are away, the expired point below it stays', async (t) => {
  const vm = new SmallVm(t);
  for (const index of [0, 1, 2])
    await vm.backUp(start + index * day, { retention: { keepDaily: 2, keepWeekly: 0 } });
  t.match(new Catalog(vm.repository).all, [{ expired: true }, { expired: false }, { expired: false }]);
  const names = readdirSync(vm.repository).filter((name) => name.startsWith('20260303'));
  for (const name of names) renameSync(join(vm.repository, name), join(vm.repository, '..', name));
  t.match(await vm.backUp(start + 3 * day, { retention: { keepDaily: 9, keepWeekly: 0 } }), {
    incremental: false,
    damaged: 1,
  });
  for (const name of names) renameSync(join(vm.repository, '..', name), join(vm.repository, name));
  t.same(
    vm.points.map(({ problem }) => problem),
    [null, null, null],
  );
});

void t.test('repository.json is rebuilt from the points', async (t) => {
  const vm = await withDays(t, 1, 1);
  const path = join(vm.repository, 'repository.json');
  const text = readFileSync(path, 'utf8');
  for (const damaged of [null, '', text.replace('shop', 'shoq')]) {
    if (damaged === null) rmSync(path);
    else writeFileSync(path, damaged);
    t.match(await vm.backUp(start + day), { incremental: true });
    t.equal(readFileSync(path, 'utf8'), text);
  }
});

void t.test(
  'the backing files of the only point stay while that is unreadable, or without a retention',
  async (t) => {
    for (const [away, order] of [
      [/(qcow2|1|manifest.json)$/, { retention }],
      [/./, {}],
    ] as const) {
      const vm = new SmallVm(t);
      for (const at of [start, start + day]) await vm.backUp(at, { retention });
      const { name: point, file } = vm.points[0]!;
      const names = readdirSync(vm.repository).filter((name) => name.startsWith(point) && away.test(name));
      for (const name of names) renameSync(join(vm.repository, name), join(vm.repository, '..', name));
      if ('retention' in order) writeFileSync(`${file}.manifest.json`, '');
      await vm.backUp(start + 2 * day, order);
      for (const name of names) renameSync(join(vm.repository, '..', name), join(vm.repository, name));
      t.same(
        vm.points.map(({ problem }) => problem),
        [null, null],
      );
    }
  },
);

void t.test('a foreign file with the name of a later point is not the newest point', async (t) => {
  const vm = await withDays(t, 1, 1);
  writeFileSync(join(vm.repository, '20260302T020000Z.qcow2'), 'foreign');
  t.equal(new Catalog(vm.repository).choose().at, start);
  t.match(await vm.backUp(start + day), { incremental: true });
});
