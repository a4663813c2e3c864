/**
 * Trouble is told, and something is done about it, under a client that writes over one connection: a host that is not to be trusted, a
 * service that hangs in one guest, a kernel that panics in one guest and in all.
 */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import {
  hangsAt,
  hangService,
  panicGuest,
  panicsOnNmi,
  slowLogDisk,
} from '../../../cluster/demo/troubles.js';
import { nodePaths } from '../../../src/api/directory/cluster.js';
import type { EventRecord } from '../../../src/api/admin/events.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { redisCli } from '../../support/passive.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
t.setTimeout(590_000);

/** As gdb finds it in the core, where the kernel has noted its variables. */
function kernelRelease(core: string): string {
  const bytes = readFileSync(core);
  const mark = 'SYMBOL(init_uts_ns)=';
  const at = bytes.indexOf(mark) + mark.length;
  const variable = BigInt(`0x${/^[0-9a-f]+/.exec(bytes.toString('latin1', at, at + 16))![0]}`);
  // Behind the names of the system and of the node, each of 65 bytes.
  const release = `x/s 0x${(variable + 130n).toString(16)}`;
  const words = ['-nx', '-batch', '-ex', 'set architecture i386:x86-64', '-core', core, '-ex', release];
  const said = execFileSync('gdb', words, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] });
  return /0x[0-9a-f]+:\s+"(.*)"/.exec(said)?.[1] ?? said;
}

function guestRelease(): string {
  const image = execFileSync(join(repositoryRoot, 'cluster/guest/build'), { encoding: 'utf8' }).trim();
  const manifest = JSON.parse(readFileSync(join(image, 'manifest.json'), 'utf8')) as {
    kernelVersion: string;
  };
  return manifest.kernelVersion;
}

t.test('a VM whose hosts and guests have trouble', skip, async (t) => {
  Object.assign(process.env, hangsAt('h2'));
  t.teardown(() => delete process.env['FALCON_DAEMON']);
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--backups', 'active', ...panicsOnNmi);
  cluster.configure(({ guard }) => ({ guard: { ...guard, silentMs: 3000 } }));
  const up = await cluster.up();
  t.match(up, { status: 0 }, up.err);
  const client = await cluster.client(22, 1);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  const run = (verb: string, ...more: string[]): ReturnType<typeof falcon> =>
    falcon(verb, cluster.directory, ...more);
  const events = async (): Promise<EventRecord[]> =>
    (await run('events', '--json')).out
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as EventRecord);
  /** Those in the replicas' directories. */
  const cores = (): string[] =>
    cluster.place.config.nodes
      .flatMap(({ name }) => readdirSync(nodePaths(cluster.directory, name).directory))
      .filter((name) => name.startsWith('core-'));
  const whole = (): Promise<boolean> =>
    waitUntil(
      async () =>
        (await cluster.replicas()).some(
          ({ role, release }) => role === 'primary' && release.inSync?.length === 3,
        ),
      {
        timeoutMs: answerMs,
        everyMs: 200,
      },
    );
  t.ok(await whole(), 'all have a copy');

  await t.test(
    'the memory of a host fails: its guest is frozen, can be examined, and is filled again',
    async (t) => {
      const primary = await cluster.primary();
      const { node } = primary;
      const detail = 'DIMM 3 has lost a row';
      const told = await run(
        'report',
        '--node',
        node,
        '--severity',
        'fatal',
        '--source',
        'smartd',
        '--detail',
        detail,
      );
      t.match(told, { status: 0 }, told.err);
      const next = await cluster.primary(primary.view);
      t.not(next.node, node);
      await expectServed(t, client);
      t.match((await cluster.replica(node)).guest, { state: 'frozen', frozen: { reason: /DIMM 3/ } });
      t.match(await run('status'), { out: new RegExp(`${node}'s guest is frozen since .*DIMM 3`) });
      const [event] = (await events()).filter(({ decision }) => decision === 'freeze');
      t.match(event, { node, source: 'smartd', scope: 'host', detail });
      t.match(await run('transfer-leader', '--to', node), { status: 8 }, 'it takes over no more');

      const core = join(temporaryDirectory(t), 'core');
      const dumped = await run('dump', '--node', node, '--to', core, '--paged');
      t.match(dumped, { status: 0 }, dumped.err);
      t.equal(kernelRelease(core), guestRelease(), 'the core tells which kernel ran');
      t.match(await run('discard', '--node', node), { status: 0 });
      t.match(await run('discard', '--node', node), { status: 8 });
      t.ok(await whole(), 'it is a copy again');
      await expectServed(t, client);
    },
  );

  await t.test('the disk of the log turns slow', async (t) => {
    const primary = await cluster.primary();
    const mend = slowLogDisk(await cluster.replica(primary.node), 3000);
    const next = await cluster.primary(primary.view);
    await mend();
    t.not(next.node, primary.node);
    await expectServed(t, client);
    const [event] = (await events()).filter(({ decision }) => decision === 'leave');
    t.match(event, { node: primary.node, source: 'log disk', scope: 'host', severity: 'recoverable' });
    t.match(await run('transfer-leader', '--to', primary.node), { status: 8, err: /has had a fault/ });
    t.match(await run('report', '--node', primary.node, '--severity', 'mended'), { status: 0 });
  });

  await t.test('the service hangs in one guest', async (t) => {
    const moved = await run('transfer-leader', '--to', 'h2');
    t.match(moved, { status: 0 }, moved.err);
    // Otherwise Redis answers BUSY after 5 s, and the guard does not count the time in which QEMU lacks a CPU.
    t.match(await redisCli(cluster, 'CONFIG', 'SET', 'lua-time-limit', '600000'), 'OK');
    t.ok(await whole(), 'no resync is running that would copy the hang');
    const { view } = await cluster.primary();
    hangService(cluster.place);
    const next = await cluster.primary(view);
    t.not(next.node, 'h2');
    await expectServed(t, client);
    const [event] = (await events()).filter(({ decision }) => decision === 'heal');
    t.match(event, { node: 'h2', source: 'replies', scope: 'service' });
    t.ok(await whole(), 'it was made a copy of one that answers');
  });

  await t.test('the kernel of one guest panics', async (t) => {
    const primary = await cluster.primary();
    const before = cores();
    t.equal(
      readFileSync(`/proc/${primary.guest.pid}/coredump_filter`, 'utf8'),
      '00000000\n',
      "QEMU's own core",
    );
    await panicGuest(cluster.place, primary.node);
    const panicked = await cluster.becomes(
      primary.node,
      ({ guest }) => guest.state === 'frozen' && /panicked/.test(guest.frozen?.reason ?? ''),
    );
    t.ok(panicked, 'it is frozen');
    t.not((await cluster.primary(primary.view)).node, primary.node);
    await expectServed(t, client);
    t.match(await run('down', '--node', primary.node), { status: 0 });
    t.same(cores(), before, 'nobody has asked for its memory');
    t.match(await run('up', '--node', primary.node), { status: 0 });
    t.ok(await whole());
  });
  await expectNothingLost(t, client);

  await t.test('the kernels of all guests panic: the VM reboots, and no memory is written', async (t) => {
    const boots = async (): Promise<number> =>
      (await cluster.replicas()).reduce((sum, { guest }) => sum + guest.epoch, 0);
    const [before, kept] = [await boots(), cores()];
    await Promise.all(cluster.place.config.nodes.map(({ name }) => panicGuest(cluster.place, name)));
    t.ok(
      await waitUntil(async () => (await boots()) > before, { timeoutMs: answerMs, everyMs: 200 }),
      'one is booted',
    );
    t.ok(await whole(), 'all have a guest again');
    t.same(cores(), kept);
    await (await cluster.client(23)).stop();
  });
  t.match(await cluster.down(), { status: 0 });
});
