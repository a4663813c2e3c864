/** Scheduled backups of two servers and a witness, from inside the packaged unit, while a host loses its power. */
import { execFileSync } from 'node:child_process';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { ScheduleStatus } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';

const timeout = 1_200_000;
t.setTimeout(timeout);

void t.test('a schedule on packaged hosts', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const deb = execFileSync(join(repositoryRoot, 'cluster/package/build'), { encoding: 'utf8' }).trim();
  const [folder, shared] = [temporaryDirectory(t), temporaryDirectory(t)];
  chmodSync(shared, 0o755);
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb, shared });
  t.teardown(() => machines.stop());
  const directory = join(folder, 'shop');
  const falcon = (verb: string, ...more: string[]) => machines.falcon(...verb.split(' '), directory, ...more);
  const schedule = (): ScheduleStatus | null =>
    JSON.parse(falcon('schedule', '--json').out || 'null') as ScheduleStatus | null;
  const stored = (detail: RegExp): Promise<boolean> =>
    waitUntil(() => detail.test(schedule()?.last?.detail ?? ''), { timeoutMs: 180_000, everyMs: 1000 });

  const hosts = ['--host', 'root@h1', '--host', 'root@h2', '--witness', 'root@h3', '--bridge', 'br0'];
  const guest = [writeBootCounter(join(folder, 'disk.raw')), '--memory', '32M', '--address', '10.88.0.50/24'];
  t.match(falcon('import', ...guest, ...hosts), { status: 0, out: /^shop: 3 nodes/m });
  t.match(falcon('up'), { status: 0, out: /^PROTECTED/m });
  t.match(falcon('status').out, /^h3 +witness +- +yes/m);

  t.match(falcon('schedule', '--to', '/srv/shop'), {
    status: 8,
    err: /h1 cannot write.*only below .var.lib.falcon-shared/,
  });
  t.match(falcon('schedule', '--to', '/dev/shm/shop'), {
    status: 8,
    err: /not the same directory on h1 and h2/,
  });
  t.match(falcon('schedule', '--to', '/var/lib/falcon-shared/shop'), { status: 0, out: /every 1 d/ });
  t.ok(await stored(/^.var.lib.falcon-shared.* full backup/), 'to shared storage');
  t.match(falcon('points verify'), { status: 0, out: /full +crash/ });

  const user =
    'useradd --create-home keeper && cp -r /root/.ssh /home/keeper && chown -R keeper: /home/keeper';
  t.match(machines.ssh('h3', user), { status: 0 });
  t.match(falcon('schedule', '--to', 'keeper@h3:/home/keeper/shop', '--every', '1m'), { status: 0 });
  t.ok(await stored(/^keeper@h3:.* full backup.* from h1$/), 'to an ordinary user of another machine');
  await machines.kill('h1');
  t.ok(await stored(/incremental backup.* from h2$/), 'and from the next primary');
  t.match(falcon('points list').out, /full .*\n.*incremental /);
  t.match(machines.ssh('h3', 'falcon restore /home/keeper/shop --check'), { status: 0, out: /is intact/ });
});
