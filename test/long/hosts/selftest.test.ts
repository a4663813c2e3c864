/** `falcon selftest` on this machine: it passes, it finds planted faults, and it leaves nothing behind. */
import { closeSync, openSync, readdirSync, readFileSync, readlinkSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { openCluster, statusOf } from '../../../src/hosts/open-cluster.js';
import { mebibyte } from '../../../src/lib/disks.js';
import { exitCodes } from '../../../src/lib/errors.js';
import { commandLine } from '../../../src/lib/processes.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { qemuBinary } from '../../qemu/lab.js';
import { whyNoNamespaces } from '../../support/network.js';
import { failuresOf, selftestCommand, SelftestRun, settingsOption } from '../../support/selftest.js';
import { steadyTiming } from '../../support/timing.js';
import { findProcesses } from '../../support/processes.js';

const options = { skip: whyNoNamespaces() ?? false, timeout: 700_000 };
t.setTimeout(3 * options.timeout);

function start(t: Test, more: readonly string[] = [], env: NodeJS.ProcessEnv = {}): SelftestRun {
  const settings = settingsOption(t, { timing: steadyTiming });
  return new SelftestRun(
    t,
    [...selftestCommand, '--qemu', qemuBinary(), '--dirty-rate', '64M', ...settings, ...more],
    env,
  );
}

function directoryOf({ cluster }: SelftestRun): string {
  return `/var/tmp/falcon-${cluster}`;
}

function leftovers({ cluster }: SelftestRun): unknown[] {
  const files = ['/var/tmp', '/dev/shm', '/run/netns'].flatMap((directory) => readdirSync(directory));
  return [...files.filter((name) => name.includes(cluster.slice(-8))), ...findProcesses('', cluster)];
}

async function ramFileOf(run: SelftestRun, node: string): Promise<string> {
  const { guest } = await statusOf(openCluster(directoryOf(run)), node);
  return readlinkSync(
    /mem-path=([^,]+)/.exec(commandLine(guest.pid!)!.join(' '))![1]!.replace('self', String(guest.pid)),
  );
}

function overwrite(path: string, position: number, bytes: Buffer): void {
  const file = openSync(path, 'r+');
  writeSync(file, bytes, 0, bytes.length, position);
  closeSync(file);
}

await t.test('it passes, and its report has measurements and no secret', options, async (t) => {
  const run = start(t);
  await run.reaches('measuring latency');
  const secret = readFileSync(join(directoryOf(run), 'secret'), 'utf8').trim();
  t.not(leftovers(run).length, 0);
  const report = await run.report();
  t.same(failuresOf(report), {});
  t.equal(await run.status, exitCodes.ok);
  t.same(
    report.failovers.map(({ from }) => from),
    ['h1', 'h2', 'h3'],
  );
  t.ok(
    report.failovers.every(({ outageMs }) => outageMs > steadyTiming.leaseMs / 2),
    'each outage includes the wait for a lease',
  );
  t.ok(report.latency!.protected.replyMs > 0);
  t.ok(report.dirtyRate!.steps[0]!.bytesPerSecond > 0);
  t.notOk(JSON.stringify(report).includes(secret));
  t.same(leftovers(run), []);
});

await t.test('missed pages fail it', options, async (t) => {
  const run = start(t);
  await run.reaches('h1: auditing');
  const ram = await ramFileOf(run, 'h1');
  // No dirty log sees this write, and the guest does not use the page.
  const writer = setInterval(() => overwrite(ram, 192 * mebibyte, Buffer.from(String(Date.now()))), 10);
  await run.reaches('h1: killing').finally(() => clearInterval(writer));
  // As if these writes had never reached the backups. The guest rewrites at most one of the two pages before the failover.
  for (const node of ['h2', 'h3']) {
    for (const MiB of [8, 40]) overwrite(await ramFileOf(run, node), MiB * mebibyte, Buffer.alloc(4096));
    overwrite(join(directoryOf(run), node, 'disks/disk0.raw'), 0, Buffer.alloc(4096));
  }
  t.matchOnly(failuresOf(await run.report()), {
    audit: /h1 missed RAM page 0xc000$/,
    memory: /pages with wrong contents/,
    disk: /sectors with wrong contents/,
  });
  t.equal(await run.status, exitCodes.failure);
  t.same(leftovers(run), []);
});

await t.test('an early release fails it', options, async (t) => {
  const run = start(t, [], {
    FALCON_DAEMON: join(repositoryRoot, 'dist/test/support/early-release-daemon.js'),
  });
  t.match(failuresOf(await run.report()), { writes: /acknowledged writes are lost/ });
  t.equal(await run.status, exitCodes.failure);
});

for (const step of ['starting', 'h1: killing']) {
  await t.test(`Ctrl-C at "${step}" leaves nothing, however often it is pressed`, options, async (t) => {
    const run = start(t);
    await run.reaches(step);
    const isFrozen = (pid: number): boolean =>
      /^State:\s+T/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
    const isDue = (): boolean =>
      findProcesses('node', run.cluster).some((pid) => step === 'starting' || isFrozen(pid));
    t.ok(await waitUntil(isDue, { timeoutMs: 120_000, everyMs: 50 }));
    const press = (): boolean => {
      if (leftovers(run).length <= 1) return true;
      run.signal('SIGINT');
      return false;
    };
    await waitUntil(press, { timeoutMs: 120_000, everyMs: 200 });
    t.equal(await run.status, exitCodes.interrupted, run.said());
    t.same(leftovers(run), []);
  });
}

await t.test('a command that is killed leaves nothing', options, async (t) => {
  const run = start(t);
  await run.reaches('measuring latency');
  run.signal('SIGKILL');
  await waitUntil(() => leftovers(run).length === 0, { timeoutMs: 120_000, everyMs: 200 });
  t.same(leftovers(run), []);
});

await t.test('the time limit fails it', options, async (t) => {
  const report = await start(t, ['--timeout', '2']).report();
  t.notOk(report.ok);
  t.match(Object.values(failuresOf(report)).join(), /--timeout has run out/);
  t.has(report.checks.at(-1), { name: 'cleanup', result: 'pass' });
});
