/** The serial console, reboot and reset, on the defaults of a new cluster. test/long/lifecycle/console.test.ts has the other kinds of backups. */
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { expectInputSurvives } from '../../support/console-cases.js';
import { startConsole } from '../../support/consoles.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { withPassive } from '../../support/passive.js';

t.setTimeout(300_000);

void t.test('the console with passive backups', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(t, '--accelerator', 'tcg', '--backups', 'passive');
  const { directory } = cluster;
  t.match(await falcon('console', directory), { status: 4, err: /DAEMON_UNREACHABLE/ });
  t.match(await cluster.up(), { status: 0 });
  const { node } = await withPassive(cluster, 2);
  const serial = startConsole(t, directory);
  t.ok(await serial.out.expect(/falcon-guest: \S+ ready/), 'it shows the last output');
  t.equal(statSync(join(directory, node, 'tty.sock')).mode & 0o777, 0o600);
  for (const command of [
    ['console', directory, '--vnc'],
    ['screenshot', directory, join(directory, 'png')],
  ])
    t.match(await falcon(...command), { status: 8, err: /NO_DISPLAY/ });

  await expectInputSurvives(t, cluster, serial);
  t.match(readFileSync(join(directory, node, 'console.log'), 'utf8'), /typed-on-the-first-primary/);
  t.match(await cluster.up('--node', node), { status: 0 });

  t.match(await falcon('reboot', directory), { status: 0, out: 'the VM is booting' });
  await serial.out.expect(/power button: shutting down/);
  t.ok(await serial.out.expect(/falcon-guest: \S+ init/), 'the console follows a reboot');
  t.match(await falcon('reset', directory), { status: 0, out: 'the VM is booting' });
  t.notMatch(await serial.out.expect(/^([^]*?)falcon-guest: \S+ init/), /power button/);
  await cluster.primary();

  serial.input.write('\x1d');
  t.equal(await serial.status, 0, 'Ctrl-] detaches');
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
