/** Daemons without a guest lose one path of replication after the other, and paths are added and removed while they run. */
import t from 'tap';

import { cutOneWay, failSwitch } from '../faults/gray-faults.js';
import type { NodeConfig } from '../../src/api/config/config.js';
import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { longTest } from '../support/long-test.js';
import { run, whyNoNamespaces } from '../support/network.js';
import { steadyTiming } from '../support/timing.js';

t.setTimeout(300_000);

/** Every member says so of its paths to every other. */
function pathsBecome(cluster: LiveCluster, states: string): Promise<boolean> {
  const holds = async (): Promise<boolean> => {
    const peers = (await cluster.replicas()).flatMap((one) => one.peers);
    return (
      peers.length === 6 &&
      peers.every(({ paths = [] }) => paths.map(({ state }) => state).join(' ') === states)
    );
  };
  return waitUntil(holds, { timeoutMs: 60_000, everyMs: 100 });
}

function editNodes(cluster: LiveCluster, change: (node: NodeConfig, index: number) => object): void {
  cluster.configure(({ nodes }) => ({
    nodes: nodes.map((node, index) => ({ ...node, ...change(node, index) })),
  }));
}

void t.test('the replication network fails', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--fabric', 'tcp');
  cluster.configure(() => ({ timing: steadyTiming, tcp: { encrypt: false } }));
  const { directory, config } = cluster.place;
  const clusterId = config.cluster.slice(-8);
  const restoreFallbacks = (): void =>
    editNodes(cluster, (_node, i) => ({ fallbacks: config.nodes[i]!.fallbacks }));
  editNodes(cluster, () => ({ fallbacks: [] }));
  t.match(await cluster.up(), { status: 0 });
  t.match((await falcon('doctor', directory)).out, /warn +paths +.*without a fallback on h1, h2, h3/);
  const { view, node } = await cluster.primary();
  const pids = (await cluster.replicas()).map(({ pid }) => pid);

  restoreFallbacks();
  t.match(await falcon('reload', directory), { status: 0, out: /changed: nodes\[0\].fallbacks/ });
  t.ok(await pathsBecome(cluster, 'active standby'), 'reload adds them');
  t.notMatch((await falcon('doctor', directory)).out, /without a fallback/);

  const repair = failSwitch(clusterId);
  t.ok(await pathsBecome(cluster, 'down active'), 'all pairs fall back');
  t.match(await falcon('health', directory), {
    status: 0,
    out: /the path from h2 \(10.77.0.2\) to h1 \(10.77.0.1\) is down/,
  });
  t.match((await falcon('status', directory)).out, /^h2-h1 +10.77.254.2 +10.77.254.1 +tcp +active/m);
  const sockets = run(
    'ip',
    'netns',
    'exec',
    `falcon-${clusterId}-h1`,
    'ss',
    '-Htin',
    'dst',
    '10.77.254.2:7400',
  );
  t.match(sockets.out, /pacing_rate \S+\/5(000000000|G)bps/, "a fallback takes half of its NIC's speed");
  editNodes(cluster, () => ({ fallbacks: [] }));
  t.match(await falcon('reload', directory), { status: 8, err: /removes the last working path/ });
  restoreFallbacks();
  repair();
  t.ok(await pathsBecome(cluster, 'active standby'), 'and return');

  cutOneWay({ clusterId, node, network: 'rep0' }, 'out');
  t.ok(
    await cluster.becomes(node, ({ peers }) => peers.every(({ paths }) => paths?.[1]?.state === 'active')),
    'one way is enough',
  );
  t.match(await cluster.primary(), { node, view }, 'nobody was elected');
  t.same(
    (await cluster.replicas()).map(({ pid }) => pid),
    pids,
    'nor restarted',
  );

  editNodes(cluster, ({ port }) => ({ port: port + 100 }));
  t.match(await falcon('reload', directory, '--restart'), { status: 0 }, 'ports change over a fallback');
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

longTest('IPv6, and a preferred address that the host lacks', async (t) => {
  const cluster = await LiveCluster.init(
    t,
    '--nodes',
    '3',
    '--vm',
    'none',
    '--fabric',
    'tcp',
    '--hosts',
    'local',
  );
  cluster.configure(() => ({ timing: steadyTiming }));
  // No connection leaves from a source address that the host does not have.
  editNodes(cluster, () => ({ address: '192.0.2.1', fallbacks: ['::1'] }));
  t.match(await cluster.up(), { status: 0 });
  t.ok(await pathsBecome(cluster, 'down active'));
  editNodes(cluster, () => ({ fallbacks: ['127.0.0.2', '::1'] }));
  t.match(await falcon('reload', cluster.directory), { status: 0 });
  t.ok(await pathsBecome(cluster, 'down active standby'));
  editNodes(cluster, () => ({ fallbacks: ['::1'] }));
  t.match(await falcon('reload', cluster.directory), { status: 0 });
  t.ok(await pathsBecome(cluster, 'down active'), 'the path in use is removed');
  t.match(await cluster.down(), { status: 0 });
});
