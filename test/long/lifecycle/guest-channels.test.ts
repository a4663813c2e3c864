/** A guest that suspends or floods its channels keeps its primary, and survives a failover. */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { daemonJobs, expectContained, faultyDaemon } from '../../support/job-faults.js';
import { falcon } from '../../support/live-cluster.js';
import { inBackground, soon } from '../../support/network-suite/scenario.js';
import { Site } from '../../support/network-suite/site.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withProtection } from '../../support/steps/bed.js';
import { loadConfig, writeConfig } from '../../../src/api/directory/cluster.js';
import { steadyTiming } from '../../support/timing.js';

const timeout = 900_000;
t.setTimeout(timeout);
process.env['FALCON_DAEMON'] = faultyDaemon;

for (const kind of ['passive', 'active'] as const) {
  void t.test(`with ${kind} backups`, { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
    const site = await Site.start(t, {
      kind,
      disksGiB: [1],
      beforeStart: (directory) => writeConfig(directory, { ...loadConfig(directory), timing: steadyTiming }),
    });
    const { cluster } = site;
    const bootId = (): Promise<string> => site.guest('cat /proc/sys/kernel/random/boot_id');
    const boot = await bootId();
    const { node, view } = await withProtection(cluster);
    await expectContained(t, cluster, [
      ...daemonJobs,
      'console clients',
      'QEMU log',
      'readiness port',
      'serial console',
    ]);

    const suspend =
      'echo deep >/sys/power/mem_sleep && echo mem >/sys/power/state; cat /sys/power/suspend_stats/success';
    t.equal(Number(await site.guest(suspend)), 1, 'it wakes, and keeps the connection');

    await site.guest(`${inBackground('yes >$(ls /dev/vport*)')} ${inBackground('yes >/dev/ttyS0')}`);
    const logged = (): number => statSync(join(cluster.directory, node, 'console.log')).size;
    const before = logged();
    t.ok(await soon(async () => logged() > before + 100_000));
    for (const { name } of cluster.place.config.nodes.filter((one) => one.name !== node))
      t.match(await falcon('sync', cluster.directory, '--node', name), { status: 0 });
    t.equal((await withProtection(cluster)).view, view);

    await site.failOver();
    t.equal(await bootId(), boot);
    t.match(await site.guest('pidof yes && killall yes'), /^\d+ \d+/, 'both floods went on');
    t.equal(Number(await site.guest(suspend)), 2, 'it wakes on the next host too');
  });
}
