/** `falcon selftest` on packaged hosts, which have no compiler, beside a VM that it must not touch. */
import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { exitCodes } from '../../../src/lib/errors.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { qemuBinary } from '../../qemu/lab.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { selftestCommand, SelftestRun } from '../../support/selftest.js';

const timeout = 1_800_000;
t.setTimeout(timeout);

const hosts = '--host root@h1 --host root@h2 --witness root@h3';
const inventory = [
  'ls -A /var/lib/falcon /run/falcon /etc/systemd/system/multi-user.target.wants',
  'ls -d /dev/shm/falcon* /var/tmp/falcon*',
  'ip -brief link; ip netns; ip route',
  "systemctl list-units --all --plain --no-legend 'falcond@*'",
  'cat /var/lib/falcon/*/*/falcond.pid',
  "grep -l 'qemu-syste[m]' /proc/[0-9]*/comm",
].join('; ');

await t.test('two servers and a witness', { skip: whyNoMachines() ?? false, timeout }, async (t) => {
  const build = join(repositoryRoot, 'cluster/package/build');
  const deb = execFileSync(build, ['--qemu', qemuBinary()], { encoding: 'utf8' }).trim();
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb });
  t.teardown(() => machines.stop());
  t.not(machines.ssh('h1', 'command -v cc').status, 0);
  const other = 'falcon init shop --host root@h2 --bridge br0 --address 10.88.0.50/24 && falcon up shop';
  t.match(machines.ssh('h2', other), { status: 0 });
  const state = (): string =>
    machines.names.map((name) => machines.ssh(name, inventory).out.replaceAll(/^(.*:)?\n/gm, '')).join('\n');
  const before = state();
  t.match(before, /falcond@falcon-/);

  const ran = machines.ssh('h1', `falcon selftest ${hosts}`);
  t.comment(ran.out);
  t.equal(ran.status, exitCodes.ok, ran.err);
  t.match(ran.out, /^PASS +failover .* each of h1, h2,[^]*^outage[^]*^added latency[^]*^dirty rate/m);
  t.equal(state(), before);

  const fromOperator = ['ip', 'netns', 'exec', machines.operator, ...selftestCommand, ...hosts.split(' ')];
  const interrupted = new SelftestRun(t, fromOperator, machines.environment);
  await interrupted.reaches('measuring latency');
  t.not(state(), before);
  interrupted.signal('SIGINT');
  t.equal(await interrupted.status, exitCodes.interrupted, interrupted.said());
  t.equal(state(), before, 'Ctrl-C leaves nothing');

  const killed = new SelftestRun(t, fromOperator, machines.environment);
  await killed.reaches('measuring latency');
  killed.signal('SIGKILL');
  rmSync(`/var/tmp/falcon-${killed.cluster}`, { recursive: true });
  await waitUntil(() => state() === before, { timeoutMs: 120_000, everyMs: 1000 });
  t.equal(state(), before, 'the hosts clean up after a command that is killed');
});
