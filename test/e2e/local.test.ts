/** Clusters of plain processes around the built-in service: what an operator can do to them without a guest. */
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { nodePaths } from '../../src/api/directory/cluster.js';
import { signal } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { longTest } from '../support/long-test.js';
import { steadyTiming } from '../support/timing.js';

const local = ['--vm', 'none', '--hosts', 'local'];
t.setTimeout(300_000);

t.test('up, status, transfer-leader, down', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0, out: /serves: h\d is primary/ });
  t.match(await cluster.up(), { status: 5, err: /^falcon: ALREADY_RUNNING: / });
  const first = await cluster.primary();
  t.match(readFileSync(`/proc/${first.pid}/cmdline`, 'utf8'), '--single-threaded-gc');
  t.equal(readFileSync(`/proc/${first.pid}/coredump_filter`, 'utf8'), '00000000\n', 'no core has its memory');
  const { log } = nodePaths(cluster.directory, first.node);
  t.notMatch(readFileSync(log, 'utf8'), /started without/);

  const status = await falcon('status', cluster.directory, '--json');
  t.equal(status.status, 0);
  const rows = JSON.parse(status.out) as Record<string, unknown>[];
  t.equal(rows.length, 3);
  t.match(rows[0], {
    view: Number,
    commitOp: Number,
    lagOps: Number,
    lease: { held: Boolean },
    durability: 'disk',
    guest: { state: String },
  });

  t.match(await falcon('transfer-leader', cluster.directory, '--to', first.node), {
    status: 0,
    out: /primary already/,
  });
  t.match(await falcon('transfer-leader', cluster.directory, '--to', 'h9'), { status: 2, err: /USAGE/ });
  const to = first.node === 'h3' ? 'h2' : 'h3';
  t.match(await falcon('transfer-leader', cluster.directory, '--to', to), { status: 0 });
  const second = await cluster.primary(first.view);
  t.equal(second.node, to);

  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
  t.match(await falcon('status', cluster.directory), { status: 4, err: /DAEMON_UNREACHABLE/ });
});

longTest('a backup answers for a primary that the command cannot reach', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const primary = await cluster.primary();
  const socket = nodePaths(cluster.directory, primary.node).adminSocket;
  const says = (line: RegExp): Promise<boolean> =>
    waitUntil(async () => line.test((await falcon('health', cluster.directory)).out), {
      timeoutMs: 30_000,
      everyMs: 100,
    });
  t.ok(await says(/^PROTECTED/));
  renameSync(socket, `${socket}.away`);
  t.match(await falcon('health', cluster.directory), { status: 0, out: /^PROTECTED/ });
  t.match(await falcon('status', cluster.directory), {
    out: new RegExp(`${primary.node} +DAEMON_UNREACHABLE +yes +yes`),
  });
  renameSync(`${socket}.away`, socket);
  const backup = (await cluster.replicas()).find(({ role }) => role === 'backup')!;
  renameSync(socket, `${socket}.away`);
  signal(backup.pid, 'SIGKILL');
  t.ok(
    await says(new RegExp(`^UNPROTECTED: the \\w+ serves on h\\d; ${backup.node} is unreachable`)),
    'the verdict is current',
  );
  renameSync(`${socket}.away`, socket);
});

t.test('what was committed is there after all were killed', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  t.match(await cluster.up(), { status: 0 });
  const before = await cluster.primary();
  for (const { pid } of await cluster.replicas()) signal(pid, 'SIGKILL');
  t.match(await cluster.up(), { status: 0 }, 'a start after an unclean stop');
  const after = await cluster.primary();
  t.ok(after.view > before.view, `view ${after.view} after ${before.view}`);
  t.ok(after.commitOp > before.commitOp, `op ${after.commitOp} after ${before.commitOp}`);
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

longTest('a minority makes no progress, a majority does, and who comes back follows', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  t.match(await cluster.up(), { status: 0 });
  const first = await cluster.primary();
  signal(first.pid, 'SIGKILL');
  const second = await cluster.primary(first.view);
  t.match(await cluster.up(), { status: 5, err: new RegExp(`${first.node} not: .*--node ${first.node}\n`) });
  signal(second.pid, 'SIGKILL');
  const last = (await cluster.replicas())[0]!;
  t.notOk(
    await cluster.becomes(last.node, ({ gate, role }) => gate === 'open' || role === 'primary', 1500),
    'one of three does not serve',
  );
  t.match(await cluster.launch(first.node), { status: 0 });
  const third = await cluster.primary(second.view);
  t.match(await cluster.launch(second.node), { status: 0 });
  t.ok(
    await cluster.becomes(second.node, (one) => one.view >= third.view && one.commitOp >= third.commitOp),
    'it follows',
  );
  t.match(await cluster.launch(second.node), { status: 5, err: /ALREADY_RUNNING/ });
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

longTest('a damaged log is reported, and fetched from the peers', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  t.match(await cluster.up(), { status: 0 });
  const primary = await cluster.primary();
  const victim = (await cluster.replicas()).find(({ node }) => node !== primary.node)!;
  await cluster.kill(victim);
  const paths = nodePaths(cluster.directory, victim.node);
  const segment = readdirSync(paths.wal).find((file) => file.endsWith('.seg')) ?? '';
  const bytes = readFileSync(join(paths.wal, segment));
  // The first entries, below what the file itself knows to be durable.
  const at = bytes.indexOf(0) >= 0 ? 4096 + 20 : 20;
  bytes[at] = (bytes[at] ?? 0) ^ 0xff;
  writeFileSync(join(paths.wal, segment), bytes);
  t.match(await cluster.launch(victim.node), { status: 0 });
  t.ok(
    await cluster.becomes(victim.node, (one) => one.commitOp >= primary.commitOp && !one.recovering),
    'it has fetched what it lost and may vote again',
  );
  t.match(readFileSync(paths.log, 'utf8'), /LOG_DAMAGED/);
  t.match(await cluster.down(), { status: 0 });
});

t.test(
  'a replica does not vote before it has fetched a lost log, nor start without its vote file',
  async (t) => {
    const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
    t.match(await cluster.up(), { status: 0 });
    t.match(await cluster.down(), { status: 0 });
    rmSync(join(cluster.directory, 'h1', 'wal'), { recursive: true });
    t.match(await cluster.launch('h1'), { status: 0 });
    t.match(await cluster.replica('h1'), { recovering: true });
    t.match(await cluster.launch('h2'), { status: 0 });
    t.notOk(
      await cluster.becomes('h2', ({ role }) => role === 'primary', 1500),
      'an empty log elects nobody',
    );
    t.match(await cluster.launch('h3'), { status: 0 });
    const primary = await cluster.primary();
    t.ok(
      await cluster.becomes('h1', ({ recovering, commitOp }) => !recovering && commitOp >= primary.commitOp),
    );
    t.match(readFileSync(nodePaths(cluster.directory, 'h1').log, 'utf8'), /LOG_DAMAGED/);
    t.match(await cluster.down(), { status: 0 });

    rmSync(join(cluster.directory, 'h1', 'hard-state'));
    const lost = await cluster.up();
    t.match(lost, { status: 1, err: /HARD_STATE_LOST/ });
    t.same(cluster.leftovers(), [], 'a failed start leaves nothing');
  },
);

longTest('over TCP: transfer, death, return', async (t) => {
  const cluster = await LiveCluster.init(
    t,
    '--nodes',
    '3',
    '--vm',
    'none',
    '--hosts',
    'local',
    '--fabric',
    'tcp',
  );
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const first = await cluster.primary();
  t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
  const second = await cluster.primary(first.view);
  t.not(second.node, first.node);
  signal(second.pid, 'SIGKILL');
  const third = await cluster.primary(second.view);
  t.match(await cluster.launch(second.node), { status: 0 });
  t.ok(
    await cluster.becomes(second.node, (one) => one.view >= third.view && one.commitOp >= third.commitOp),
    'who comes back follows',
  );
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
