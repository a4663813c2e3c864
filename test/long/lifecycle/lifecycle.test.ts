/** The everyday life of a VM with a disk: backups, reboots, a power-off and shutdowns lose no flushed write. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { clientNamespace } from '../../../src/api/directory/cluster.js';
import type { EventRecord } from '../../../src/api/admin/events.js';
import { hasReadyGuest } from '../../../src/api/admin/protection.js';
import { primaryOf } from '../../../src/operations/replicas.js';
import type { Verdict } from '../../../src/guest/verdict.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const patiently = { timeoutMs: 60_000, everyMs: 50 };
const sshOptions = [
  'StrictHostKeyChecking=no',
  'UserKnownHostsFile=/dev/null',
  'IdentityFile=none',
  'IdentityAgent=none',
  // A guest is reachable while it boots, before sshd listens.
  'ConnectionAttempts=60',
];
t.setTimeout(400_000);

/** Runs a shell line on the guest's disk, and returns its output. */
async function inside({ place: { config } }: LiveCluster, line: string): Promise<string> {
  const ssh = [
    'ssh',
    '-F',
    '/dev/null',
    '-T',
    ...sshOptions.map((option) => `-o${option}`),
    `root@${config.vm.address}`,
  ];
  const words = ['netns', 'exec', clientNamespace(config.cluster), ...ssh, `cd /var/lib/service; ${line}`];
  const { status, out, err } = await runLong('ip', words, {}, patiently.timeoutMs);
  if (status !== 0) throw new Error(`${line}: exit ${status}: ${err}`);
  return out.trim();
}

/** Writes and flushes a file with contents that no other guest comes up with. */
function save(cluster: LiveCluster, file: string): Promise<string> {
  return inside(cluster, `cat /proc/sys/kernel/random/uuid >${file} && sync && cat ${file}`);
}

async function until(cluster: LiveCluster, holds: (verdict: Verdict<string>) => boolean): Promise<void> {
  const reached = async (): Promise<boolean> => {
    const verdict = primaryOf(await cluster.replicas())?.protection;
    return verdict != null && holds(verdict);
  };
  if (!(await waitUntil(reached, patiently)))
    throw new Error((await falcon('status', cluster.directory)).out);
}

/** Halts once the SSH session has closed, so that the client is not left waiting. */
async function halt(cluster: LiveCluster, command: 'reboot' | 'poweroff'): Promise<void> {
  await inside(
    cluster,
    `(while pidof dropbear | grep -q ' '; do sleep 0.1; done; ${command} -f) >/dev/null 2>&1 </dev/null &`,
  );
  await until(cluster, ({ serving }) => !serving);
}

const isHealthy = ({ tolerated, members }: Verdict<string>): boolean =>
  tolerated === 1 && members.every(hasReadyGuest);

t.test('the life of a VM', skip, async (t) => {
  const scratch = temporaryDirectory(t);
  const [notified, images] = [join(scratch, 'notified'), join(scratch, 'images')];
  mkdirSync(images);
  const guest = (
    await runLong(join(repositoryRoot, 'cluster/guest/build'), ['--service', 'ssh', '--disk'])
  ).out.trim();
  const files = ['--kernel', join(guest, 'vmlinux'), '--initrd', join(guest, 'initrd')];
  const cluster = await LiveCluster.init(t, '--name', 'life', '--disk', '64M', ...files);
  const { directory } = cluster;
  cluster.configure(({ vm, guard }) => ({
    vm: { ...vm, onPoweroff: 'stop' },
    guard: { ...guard, notify: ['/bin/sh', '-c', 'echo "$FALCON_SOURCE $FALCON_DECISION" >>"$0"', notified] },
  }));
  t.match(await cluster.up(), { status: 0 });
  await until(cluster, isHealthy);

  await t.test('a slow backup of the primary is killed, and the next is complete', async (t) => {
    const { node } = await cluster.primary();
    await inside(cluster, 'dd if=/dev/urandom of=filler bs=1M count=4 && sync');
    const words = ['backup', directory, '--node', node, '--rate', '1M', '--to', join(images, 'killed')];
    const slow = spawn(process.execPath, [join(repositoryRoot, 'dist/src/cli/main.js'), ...words], {
      stdio: 'ignore',
    });
    const exited = once(slow, 'exit');
    t.teardown(() => slow.kill('SIGKILL'));
    const copies = (): boolean =>
      existsSync(join(directory, node, 'backup-undo')) && readdirSync(images).length > 0;
    t.ok(await waitUntil(copies, patiently));
    slow.kill('SIGSTOP');
    const during = await save(cluster, 'during');
    const image = join(images, 'next');
    t.match(await falcon('backup', directory, '--to', image), { status: 8, err: /another backup/ });
    slow.kill('SIGKILL');
    t.same(await exited, [null, 'SIGKILL']);
    t.match(readdirSync(images).join(), /^\.falcon-partial-\w+$/);
    const after = await save(cluster, 'after');

    t.match(await falcon('backup', directory, '--to', image, '--format', 'raw'), { status: 0 });
    const written = readdirSync(images).sort();
    t.same(written, ['next', 'next.initrd', 'next.kernel', 'next.manifest.json']);
    t.notOk(existsSync(join(directory, node, 'backup-undo')));
    for (const name of written) t.equal(statSync(join(images, name)).mode & 0o777, 0o600, name);
    for (const text of [during, after]) t.ok(readFileSync(image).includes(text), 'it has the flushed write');
  });

  for (const hostAway of [false, true]) {
    await t.test(`a reboot keeps a flushed write${hostAway ? ' while a host is stopped' : ''}`, async (t) => {
      await until(cluster, isHealthy);
      if (hostAway) {
        t.match(await falcon('down', directory, '--node', (await cluster.primary()).node), { status: 0 });
        // Backups get time to join the new primary before this is an event, and a halt would preempt it.
        const alerted = (): boolean => readFileSync(notified, 'utf8').endsWith('cluster unprotected\n');
        t.ok(await waitUntil(alerted, patiently), 'the loss of protection is reported');
      }
      const text = await inside(cluster, 'touch /tmp/old; cat /proc/sys/kernel/random/uuid | tee file; sync');
      await halt(cluster, 'reboot');
      await cluster.primary(0, patiently.timeoutMs);
      t.equal(await inside(cluster, 'test ! -e /tmp/old && cat file'), text);
    });
  }

  await t.test('a guest that powers off stays off until falcon up', async (t) => {
    const text = await save(cluster, 'file');
    const away = (await cluster.primary()).peers.find(({ connected }) => !connected)!;
    await halt(cluster, 'poweroff');
    await until(cluster, ({ outage }) => outage === 'stopped');
    t.match(await cluster.up('--node', away.name), { status: 0, out: /is back: the VM is stopped/ });
    t.match(await falcon('restart', directory), { status: 0 });
    t.match((await falcon('status', directory)).out, /^STOPPED: the VM powered itself off/);
    t.match(await cluster.up(), { status: 0 });
    t.equal(await inside(cluster, 'cat file'), text);
  });

  await t.test('events reach the journal and guard.notify', async (t) => {
    const lines = (await falcon('events', directory, '--json')).out.trim().split('\n');
    const events = lines
      .map((line) => JSON.parse(line) as EventRecord)
      .filter(({ source }) => source === 'cluster');
    for (const name of ['boot', 'halt', 'failover', 'unprotected', 'protected']) {
      t.ok(
        events.some(({ decision }) => decision === name),
        name,
      );
      t.match(readFileSync(notified, 'utf8'), `cluster ${name}\n`);
    }
  });

  await t.test('down lets the guest flush, and --force cuts the power', async (t) => {
    await inside(cluster, 'echo unflushed >last');
    t.match(await falcon('down', directory), { status: 0, out: /^the guest has shut down\n/ });
    t.match(await cluster.up(), { status: 0 });
    t.equal(await inside(cluster, 'cat last'), 'unflushed');
    t.match(await falcon('down', directory, '--force'), { status: 0, out: /^cut the VM's power/ });
    t.same(cluster.leftovers(), []);
  });
});
