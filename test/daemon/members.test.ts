/** Who may be a member, and what a cluster does when the network over which its members meet fails. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { nodePaths } from '../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { openCluster } from '../../src/hosts/open-cluster.js';
import { signal } from '../../src/lib/processes.js';
import { sleep, waitUntil } from '../../src/lib/time.js';
import { changeMembers, noteMembership } from '../../src/operations/members/membership.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { longTest } from '../support/long-test.js';
import { type Ran, run, whyNoNamespaces } from '../support/network.js';
import { hasEnded } from '../support/processes.js';
import { steadyTiming } from '../support/timing.js';

t.setTimeout(300_000);

/** The primary knows that the node is gone. */
async function isMissed(cluster: LiveCluster, node: string): Promise<void> {
  const missing = ({ peers }: ReplicaStatus): boolean =>
    peers.some(({ name, connected }) => name === node && !connected);
  const noticed = async (): Promise<boolean> =>
    (await cluster.replicas()).some((one) => one.role === 'primary' && missing(one));
  await waitUntil(noticed, { timeoutMs: 60_000, everyMs: 50 });
}

longTest('a node with another lease is refused until it has the same, and status says so', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const primary = await cluster.primary();
  const victim = (await cluster.replicas()).find(({ node }) => node !== primary.node)!;
  await cluster.kill(victim);
  const right = cluster.place.config.timing;
  cluster.configure(({ timing }) => ({ timing: { ...timing, leaseMs: 30 } }));
  t.match(await cluster.launch(victim.node), { status: 0 });
  const reason = (of: string, about: string): Promise<boolean> =>
    cluster.becomes(of, ({ peers }) => {
      const refused = peers.find(({ name }) => name === about)?.refused;
      return refused?.code === 'SETTINGS_DIFFER' && /timing\.leaseMs is \d+ on/.test(refused.detail);
    });
  t.ok(await reason(primary.node, victim.node), 'the primary says whom it refuses, and why');
  t.ok(await reason(victim.node, primary.node), 'and so does who is refused');
  t.match(await cluster.primary(), { node: primary.node, view: primary.view });
  await cluster.kill(await cluster.replica(victim.node));
  cluster.configure(() => ({ timing: right }));
  t.match(await cluster.launch(victim.node), { status: 0 });
  t.ok(await cluster.becomes(victim.node, ({ commitOp }) => commitOp >= primary.commitOp), 'it follows');
  t.match(await cluster.down(), { status: 0 });
});

longTest('lease times change while all serve, and not while one is away', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const before = await cluster.primary();
  const change = (timing: object): void =>
    cluster.configure((now) => ({ timing: { ...now.timing, ...timing } }));
  const reload = (): Promise<Ran> => falcon('reload', cluster.directory);
  t.match(await reload(), { status: 0, out: /all hosts have this configuration/ });
  change({ leaseMs: 1000, electionTimeoutMinMs: 1600, electionTimeoutMaxMs: 2100 });
  t.match(await reload(), { status: 0, out: /changed: timing.leaseMs, timing.electionTimeoutMinMs/ });
  t.match(await cluster.primary(), { node: before.node, view: before.view }, 'nobody had to lead anew');
  t.match(await reload(), { status: 0, out: /all hosts have this configuration/ });

  signal(before.pid, 'SIGKILL');
  const next = await cluster.primary(before.view);
  t.ok(
    (next.lastTakeover?.detectMs ?? 0) > 700,
    `the others wait for the longer lease: ${next.lastTakeover?.detectMs} ms`,
  );
  const { timing } = cluster.place.config;
  await isMissed(cluster, before.node);
  change({ leaseMs: 40 });
  t.match(await reload(), { status: 8, err: new RegExp(`CHANGE_REFUSED.*${before.node} cannot be reached`) });
  cluster.configure(() => ({ timing }));
  t.match(await cluster.launch(before.node), { status: 0 });
  t.ok(
    await cluster.becomes(before.node, ({ commitOp }) => commitOp >= next.commitOp),
    'it comes back with them',
  );
  change({ leaseMs: 20, electionTimeoutMinMs: 60, electionTimeoutMaxMs: 120 });
  t.match(await reload(), { status: 0, out: /changed: timing.leaseMs/ });
  signal((await cluster.primary()).pid, 'SIGKILL');
  t.ok((await cluster.primary(next.view)).view > next.view);
  t.match(await cluster.down(), { status: 0 });
});

longTest('durability changes while all serve, and a crash behind that loses nothing', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const change = async (durability: 'disk' | 'memory'): Promise<void> => {
    cluster.configure(() => ({ durability }));
    t.match(await falcon('reload', cluster.directory), { status: 0, out: /changed: durability/ });
    for (const row of await cluster.replicas()) t.equal(row.durability, durability, row.node);
  };
  const word = (node: string): string =>
    readFileSync(join(nodePaths(cluster.directory, node).wal, 'forced'), 'utf8').trim();
  const { node, view } = await cluster.primary();
  await change('memory');
  t.equal(word(node), 'written');
  await change('disk');
  const isForced = (): Promise<boolean> => Promise.resolve(word(node) === 'forced');
  t.ok(await waitUntil(isForced, { timeoutMs: 60_000, everyMs: 20 }), 'the log says that it is on disk');
  t.match(await cluster.primary(), { node, view }, 'nobody had to lead anew');
  for (const { pid } of await cluster.replicas()) signal(pid, 'SIGKILL');
  for (const { name } of cluster.place.config.nodes)
    t.match(await cluster.launch(name), { status: 0 }, `${name} starts`);
  t.ok(
    (await cluster.primary(view)).view > view,
    'all had crashed, and nobody has to ask the others for its log',
  );
  t.match(await cluster.down(), { status: 0 });
});

t.test('what commands have changed is no change for reload', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  t.match(await cluster.up(), { status: 0 });
  const lost = (await cluster.replicas()).find(({ role }) => role !== 'primary')!;
  signal(lost.pid, 'SIGKILL');
  await isMissed(cluster, lost.node);
  t.match(await falcon('member', 'replace', cluster.directory, '--node', lost.node), { status: 0 });
  t.match(await falcon('reload', cluster.directory), { status: 0, out: /all hosts have this configuration/ });
  t.match(await cluster.down(), { status: 0 });
});

longTest('down also stops a member whose removal was interrupted', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  t.match(await cluster.up(), { status: 0 });
  const { node, pid } = (await cluster.replicas()).find(({ role }) => role !== 'primary')!;
  const silent = { out: () => undefined, say: () => undefined };
  const left = await changeMembers(openCluster(cluster.directory), 'member-remove', { node }, silent);
  noteMembership(cluster.directory, left);
  t.match(await cluster.down(), { status: 0, out: new RegExp(`${node} is stopped; its data is kept`) });
  t.ok(hasEnded(pid));
});

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };

t.test('the network of the bootstrap fails, that of the log does not: service goes on', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none');
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const before = await cluster.primary();
  const lostLinks = (): number => {
    const { directory, config } = cluster.place;
    const logs = config.nodes
      .map(({ name }) => readFileSync(nodePaths(directory, name).log, 'utf8'))
      .join('');
    return logs.split('bootstrap connection ended').length - logs.split('peer met again').length;
  };
  const lostBefore = lostLinks();
  const hosts = cluster.place.config.nodes.map(({ netns }) => netns ?? '');
  for (const host of hosts) {
    t.match(run('ip', '-n', host, 'link', 'set', 'st0', 'down'), { status: 0 });
    // What a host does after some minutes without an answer.
    t.match(run('ip', 'netns', 'exec', host, 'ss', '-K', 'dst', '10.77.0.0/24'), { status: 0 });
  }
  for (let look = 0; look < 10; look++) {
    await sleep(200);
    t.match(await cluster.primary(), { node: before.node, view: before.view });
  }
  const connected = ({ peers }: { peers: readonly { connected: boolean }[] }): boolean =>
    peers.every((peer) => peer.connected);
  t.ok((await cluster.replicas()).every(connected), 'nobody is taken for dead');
  for (const host of hosts) t.match(run('ip', '-n', host, 'link', 'set', 'st0', 'up'), { status: 0 });
  t.ok(await waitUntil(() => lostLinks() <= lostBefore, { timeoutMs: 60_000, everyMs: 50 }), 'all reconnect');
  const after = await cluster.replicas();
  t.ok(after.every(connected) && after.every(({ view }) => view === before.view), 'nor when it is back');
  t.ok(
    after.every(({ peers }) => peers.every(({ breaks }) => breaks === 0)),
    'no connection was made anew',
  );
  signal(before.pid, 'SIGKILL');
  const next = await cluster.primary(before.view);
  const { detectMs } = next.lastTakeover ?? { detectMs: Infinity };
  t.comment(`the death of the primary was noticed in ${detectMs} ms`);
  t.match(await cluster.down(), { status: 0 });
});
