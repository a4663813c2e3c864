/** Serial input with active backups, and a console that follows a host's silent death. */
import t from 'tap';

import { expectInputSurvives, untilProtected } from '../../support/console-cases.js';
import { startConsole } from '../../support/consoles.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const skip = whyNoNamespaces() ?? false;
t.setTimeout(600_000);

for (const release of ['compared', 'synchronised', 'immediate']) {
  void t.test(`active backups, ${release} output`, { skip }, async (t) => {
    const cluster = await LiveCluster.init(
      t,
      '--accelerator',
      'tcg',
      '--backups',
      'active',
      '--release',
      release,
    );
    t.match(await cluster.up(), { status: 0 });
    const serial = startConsole(t, cluster.directory);
    await serial.err.expect(/attached to/);
    await expectInputSurvives(t, cluster, serial);
  });
}

void t.test('a silent primary, and a guest that stays off after a power-off', { skip }, async (t) => {
  const cluster = await LiveCluster.init(t, '--accelerator', 'tcg');
  cluster.configure(({ vm }) => ({ vm: { ...vm, onPoweroff: 'stop' } }));
  t.match(await cluster.up(), { status: 0 });
  t.match(await falcon('reboot', cluster.directory), { status: 0 }, 'a reboot starts it again');
  await untilProtected(cluster);
  const serial = startConsole(t, cluster.directory);
  await serial.err.expect(/attached to/);
  const old = await cluster.primary();
  cluster.signalHost(old, 'SIGSTOP');
  const next = await cluster.primary(old.view);
  await serial.err.expect(new RegExp(`attached to ${next.node}`));
  serial.input.write('still-there');
  t.ok(await serial.out.expect(/still-there/));
  cluster.signalHost(old, 'SIGKILL');
});
