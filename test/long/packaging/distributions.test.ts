/** One build serves three kinds of hosts in one cluster: the RPM on glibc 2.34, and the same .deb on Debian 12 and 13. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { StatusRow } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { primaryOf } from '../../../src/operations/replicas.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectServed } from '../../support/serving.js';

const skip = whyNoMachines() ?? false;
const timeout = 3_600_000;
const answerMs = 30_000;
const own = '/usr/lib/falcon';
t.setTimeout(timeout);

const run = (program: string, ...words: string[]): string =>
  execFileSync(program, words, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'], timeout }).trim();
const built = (script: string, ...words: string[]): string => run(join(repositoryRoot, script), ...words);

/** Debian's own programs need its glibc, so only those of the package get the older one. */
function useOldGlibc(root: string, prefix: string): void {
  const create = ['create', '--quiet', '--yes', '--no-rc', '--override-channels', '--channel', 'conda-forge'];
  run('micromamba', ...create, '--prefix', prefix, 'sysroot_linux-64=2.34');
  const glibc = join(prefix, 'x86_64-conda-linux-gnu/sysroot/lib64');
  const libraries = join(root, own, 'node/lib');
  for (const name of readdirSync(glibc).filter((one) => /\.so\.\d$/.test(one)))
    copyFileSync(join(glibc, name), join(libraries, name));
  const programs = [
    'node/bin/node',
    'qemu/qemu-system-x86_64',
    'qemu-10.0/qemu-system-x86_64',
    'swtpm/swtpm',
  ];
  for (const program of programs)
    run('patchelf', '--set-interpreter', `${own}/node/lib/ld-linux-x86-64.so.2`, join(root, own, program));
}

void t.test('each of the hosts serves, and dies', { skip, timeout }, async (t) => {
  const deb = built('cluster/package/build');
  const others = { trixie: { h3: deb }, rpm: { h1: built('cluster/package/rpm', deb) } };
  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb, ...others });
  t.teardown(() => machines.stop());
  const place = temporaryDirectory(t);
  useOldGlibc(machines.root('h1'), join(place, 'sysroot'));
  t.match(machines.ssh('h1', 'rpm --query falcon').out, /^falcon-\d/);
  t.match(machines.ssh('h3', 'cat /etc/debian_version').out, /^13/);
  const programs = `cd ${own}; qemu-10.0/qemu-system-x86_64 -device help | grep -c qxl-vga; swtpm/swtpm --version; sha256sum ovmf/* qemu*/share/*.{bin,rom}`;
  const [first, ...rest] = machines.names.map((name) => machines.ssh(name, programs).out);
  t.match(first, /^1\nTPM emulator/);
  t.same(rest, [first, first], 'all have the same firmware');

  const directory = join(place, 'vm');
  const falcon = (command: string, ...words: string[]): ReturnType<Machines['falcon']> =>
    machines.falcon(command, directory, ...words);
  const hosts = machines.names.flatMap((name) => ['--host', `root@${name}`]);
  t.match(falcon('init', ...hosts, '--bridge', 'br0', '--address', '10.88.0.50/24'), { status: 0 });
  t.match(falcon('up'), { status: 0, out: /serves/ });
  const mapped = `for process in /proc/[0-9]*; do readlink $process/exe | grep -q ^${own} && grep -o '/.*/libc.so.6' $process/maps; done | sort -u`;
  t.equal(machines.ssh('h1', mapped).out, `${own}/node/lib/libc.so.6\n`, 'h1 runs on glibc 2.34 alone');

  const where = { netns: machines.operator, host: '10.88.0.50', port: 6379 };
  const client = await RemoteClient.start({ ...where, seed: 13, depth: 4 });
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  const primary = (): string | undefined =>
    primaryOf(JSON.parse(falcon('status', '--json').out) as StatusRow[])?.node;
  const patience = { timeoutMs: 4 * answerMs, everyMs: 500 };
  const awaitProtection = async (): Promise<unknown> =>
    t.ok(await waitUntil(() => falcon('health').status === 0, patience), 'the VM is protected');
  for (const name of machines.names) {
    await awaitProtection();
    if (primary() !== name) t.match(falcon('transfer-leader', '--to', name), { status: 0, err: /^$/ });
    await awaitProtection();
    await machines.kill(name);
    t.ok(await waitUntil(() => (primary() ?? name) !== name, patience), `another host follows ${name}`);
    await expectServed(t, client);
    await machines.boot(name);
  }
});
