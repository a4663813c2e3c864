/** The one list of a VM's points, with the real operations on a stopped cluster. */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { parseTarget } from '../../src/api/archive/target.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import { emptyRecord } from '../../src/guest/record.js';
import { formerAfter, type Schedule, type ScheduleOrder } from '../../src/guest/schedule.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { ownerOf } from '../../src/operations/archive/repository-directory.js';
import { storePoint, takeSnapshot } from '../../src/operations/archive/snapshot.js';
import { forgetRepository } from '../../src/operations/archive/vm-point-commands.js';
import { locatePoint, readVmPoints } from '../../src/operations/archive/vm-points.js';
import { nodeFile } from '../../src/state/node-files.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon } from '../support/live-cluster.js';
import { refusal } from '../support/refusal.js';
import { ModelVm, quiet, start } from '../support/repository/model-vm.js';

t.setTimeout(300_000);

function scheduleOf(target: string, repository: string): Schedule {
  return { target, repository, everyMs: 3_600_000, keepDaily: 7, keepWeekly: 4 };
}

function after(before: ScheduleOrder | undefined, schedule: Schedule | null): ScheduleOrder {
  return { view: 1, count: 1, since: 0, schedule, former: formerAfter(before, schedule, Date.now()) };
}

void t.test('a repository is a former one until it has a schedule again', async (t) => {
  let order: ScheduleOrder | undefined;
  const change = (schedule: Schedule | null): string =>
    (order = after(order, schedule)).former!.map(({ target }) => target).join();
  t.equal(change(scheduleOf('/a', 'A')), '');
  t.equal(change(scheduleOf('/a', 'A')), '');
  t.equal(change(scheduleOf('/b', 'B')), '/a');
  t.equal(change(null), '/a,/b');
  t.equal(change(scheduleOf('/a', 'A')), '/b');
  t.equal(change(scheduleOf('/moved', 'A')), '/b');
});

void t.test('names are unique across repositories, and one that is away is an error', async (t) => {
  const base = temporaryDirectory(t);
  const directory = join(base, 'shop');
  await new ModelVm(join(base, 'origin'), [Buffer.from('data')]).backUp(start);
  t.has(await falcon('restore', directory, join(base, 'origin'), '--nodes', '1', '--accelerator', 'tcg'), {
    status: 0,
  });
  const place = openCluster(directory);
  let order: ScheduleOrder | undefined;
  const schedule = async (name: string, label?: string): Promise<string> => {
    const target = join(base, name);
    mkdirSync(target, { mode: 0o700 });
    await storePoint(
      place,
      { target: parseTarget(target), host: null },
      { name: label, retention: null },
      quiet,
    );
    order = after(order, scheduleOf(target, ownerOf(target).id!));
    writeFileSync(
      nodeFile(nodePaths(directory, 'h1').directory, 'record'),
      JSON.stringify({ ...emptyRecord, schedule: order }),
    );
    return target;
  };
  const snapshot = (name: string): Promise<unknown> => takeSnapshot(place, { name }, quiet);
  const whereIs = async (choice: string | number): Promise<string> =>
    (await locatePoint(place, choice, quiet)).repository.target.directory;
  const labels = async (): Promise<string> =>
    (await readVmPoints(place)).points.map(({ report }) => report.label).join();

  await snapshot('own');
  await snapshot('twice');
  const first = await schedule('first', 'twice');
  await snapshot('old');
  const second = await schedule('second', 'new');
  t.equal(await labels(), 'own,twice,twice,old,new');
  t.strictSame([await whereIs('own'), await whereIs('old')], [join(directory, 'snapshots'), first]);
  for (const name of ['own', 'old', 'new'])
    t.match(await refusal(snapshot(name)), /^BACKUP_REFUSED .* is named/);
  t.match(await falcon('backup', directory, '--repository', second, '--name', 'own'), {
    err: /is named own/,
  });
  t.match(await refusal(whereIs('twice')), /^USAGE .* are all called twice/);
  t.match(await refusal(whereIs('other')), /^USAGE .*has no point other/);

  renameSync(first, `${first}~`);
  for (const attempt of [() => whereIs('twice'), () => whereIs('old'), () => snapshot('other')])
    t.match(await refusal(attempt()), /^BACKUP_FAILED .*former repository \S+first could not be read/);
  const { name } = (await readVmPoints(place)).points[0]!.report;
  t.equal(await whereIs(name), join(directory, 'snapshots'), 'a file name is no matter of doubt');
  t.match(await falcon('points', 'list', directory), {
    status: 1,
    out: / own [^]* new /,
    err: /first could not be read/,
  });
  await forgetRepository(place, parseTarget(first));
  await snapshot('other');
  t.equal(await whereIs(Date.now() + 60_000), second);

  t.has(await falcon('points', 'remove', directory, 'own', 'new'), { status: 0 });
  t.equal(await labels(), 'twice,other');
  renameSync(second, `${second}~`);
  t.match(
    await refusal(whereIs('twice')),
    /^BACKUP_FAILED .*schedule's repository \S+second could not be read/,
  );
});
