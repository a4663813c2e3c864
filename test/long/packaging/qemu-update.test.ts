/** A QEMU fix reaches a serving VM: two packages that differ only in QEMU's source version, and `restart --outdated`. */
import { execFileSync } from 'node:child_process';
import { copyFileSync, cpSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import t from 'tap';

import { RemoteClient } from '../../../cluster/demo/remote-client.js';
import type { ReplicaStatus, StatusRow } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { answered } from '../../../src/operations/replicas.js';
import { qemuBinary } from '../../qemu/lab.js';
import { temporaryDirectory } from '../../support/directory.js';
import { Machines, whyNoMachines } from '../../support/machines.js';
import { expectServed } from '../../support/serving.js';

const cannot = whyNoMachines();
const limitMs = 1_200_000;
const answerMs = 30_000;
t.setTimeout(limitMs);

const fieldOf = (deb: string, name: string): string =>
  execFileSync('dpkg-deb', ['--field', deb, name], { encoding: 'utf8' }).trim();

function packageWith(qemu: string, env = {}): string {
  const build = join(repositoryRoot, 'cluster/package/build');
  return execFileSync(build, ['--qemu', qemu], { encoding: 'utf8', env: { ...process.env, ...env } }).trim();
}

/** The time of the sources in a package's version, in seconds since 1970. */
function timeOf(deb: string): number {
  const stamp = /\+(\d{14})\+/.exec(fieldOf(deb, 'Version'))![1]!;
  return Date.parse(stamp.replace(/(....)(..)(..)(..)(..)(..)/, '$1-$2-$3T$4:$5:$6Z')) / 1000;
}

t.test('a QEMU update', cannot === null ? { timeout: limitMs } : { skip: cannot }, async (t) => {
  const folder = temporaryDirectory(t);
  const binary = qemuBinary();
  const before = readFileSync(join(dirname(binary), 'source-version'), 'utf8').trim();
  const after = `${before}+fix1`;
  cpSync(dirname(binary), join(folder, 'qemu'), { recursive: true });
  writeFileSync(join(folder, 'qemu/source-version'), `${after}\n`);

  const old = packageWith(binary);
  const fixed = packageWith(join(folder, 'qemu', basename(binary)), {
    SOURCE_DATE_EPOCH: String(timeOf(old)),
  });
  const versions = [old, fixed].map((deb) => fieldOf(deb, 'Version')) as [string, string];
  t.ok(versions[0].endsWith(`+qemu${before}`), versions[0]);
  t.equal(versions[1], versions[0].replace(before, after));
  t.doesNotThrow(() => execFileSync('dpkg', ['--compare-versions', versions[0], 'lt', versions[1]]));
  const [, newerSeries] = versions[1].split('+qemu');
  t.equal(fieldOf(fixed, 'Built-Using'), `qemu (= 1:${after}), qemu (= 1:${newerSeries!})`);

  const machines = await Machines.start({ names: ['h1', 'h2', 'h3'], deb: old });
  t.teardown(() => machines.stop());
  const directory = join(folder, 'vm');
  const falcon = (command: string, ...words: string[]): string => {
    const { status, out, err } = machines.falcon(command, directory, ...words);
    t.equal(status, 0, `falcon ${command}: ${err}`);
    return out;
  };
  const hosts = machines.names.flatMap((name) => ['--host', `root@${name}`]);
  falcon('init', ...hosts, '--bridge', 'br0', '--address', '10.88.0.50/24');
  falcon('up');
  const replicas = (): ReplicaStatus[] => answered(JSON.parse(falcon('status', '--json')) as StatusRow[]);
  const running = (): unknown[] => replicas().map(({ qemuVersion }) => qemuVersion);
  t.same(running(), [before, before, before]);
  t.match(falcon('restart', '--outdated'), /all replicas run what is installed/);

  const client = await RemoteClient.start({
    netns: machines.operator,
    host: '10.88.0.50',
    port: 6379,
    seed: 52,
    depth: 4,
  });
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  for (const name of machines.names) {
    copyFileSync(fixed, join(machines.root(name), 'root/falcon.deb'));
    t.match(machines.ssh(name, 'dpkg -i /root/falcon.deb'), { status: 0, out: /restart DIR --outdated/ });
  }
  t.equal(
    falcon('doctor').split(`built from Debian's ${after}`).length - 1,
    3,
    'doctor names it on each host',
  );

  falcon('restart', '--outdated');
  t.same(running(), [after, after, after]);
  for (const { node, guest } of replicas()) {
    const program = machines.ssh(node, `readlink /proc/${guest.pid}/exe`).out;
    t.equal(program, '/usr/lib/falcon/qemu/qemu-system-x86_64\n', `${node} runs no deleted binary`);
  }
  await expectServed(t, client);
  t.match(falcon('restart', '--outdated'), /all replicas run what is installed/);
});
