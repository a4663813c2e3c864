/** Clients that reach the VM by other ways than over a LAN with IPv4: their connections survive its host as well. */
import t from 'tap';

import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { sleep } from '../../../src/lib/time.js';
import { LiveCluster } from '../../support/live-cluster.js';
import { run, whyNoNamespaces } from '../../support/network.js';
import { expectServed } from '../../support/serving.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
const loadS = 16;
const connectionsMax = 64;
t.setTimeout(400_000);

const netnsOf = (cluster: LiveCluster, name: string): string =>
  `falcon-${cluster.place.config.cluster.slice(-8)}-${name}`;

/** A shell script in a namespace of the cluster. */
function inside(cluster: LiveCluster, name: 'client' | 'lan', script: string): void {
  const ran = run('ip', 'netns', 'exec', netnsOf(cluster, name), 'sh', '-ec', script);
  if (ran.status !== 0) throw new Error(`${name}: ${ran.err}`);
}

/** Its daemon and its guest die at once; returns who takes over. */
async function killPrimary(t: Test, cluster: LiveCluster): Promise<ReplicaStatus> {
  const first = await cluster.primary();
  cluster.signalHost(first, 'SIGKILL');
  const next = await cluster.primary(first.view);
  t.not(next.node, first.node, `${next.node} takes over from ${first.node}`);
  return next;
}

t.test('over IPv6', skip, async (t) => {
  const append = 'ipv6.disable=0 falcon.ip6=fd00:77::10/64';
  const options = ['--nodes', '3', '--name', 'six', '--backups', 'active', '--append', append];
  const cluster = await LiveCluster.init(t, ...options);
  cluster.configure(({ vm }) => ({ vm: { ...vm, connectionsMax } }));
  t.match(await cluster.up(), { status: 0 });
  inside(
    cluster,
    'client',
    'echo 0 >/proc/sys/net/ipv6/conf/cl0/disable_ipv6; ip addr add fd00:77::1/64 dev cl0 nodad',
  );
  const client = await cluster.client(31, 4, { host: 'fd00:77::10' });
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  await expectServed(t, client);
  await t.test('a connection beyond the table is served, and ends no idle one', async (t) => {
    const crowd = ['fd00:77::10', '6379', String(connectionsMax - 1), '11000'];
    t.same(await cluster.load('crowd.js', crowd), { ended: 0, answer: '+PONG' });
    for (const { node, counters } of await cluster.replicas()) {
      t.equal(counters['flows.evictedIdle'], 0, node);
      t.equal(counters['flows.diverged'], 0);
    }
  });
  await killPrimary(t, cluster);
  await expectServed(t, client);
  await client.say('rest', answerMs);
  t.match(await client.say('verify', answerMs), { wrong: 0, lost: 0, alive: true });
  t.match(await cluster.down(), { status: 0 });
});

t.test('behind a narrow link, which cuts their segments into fragments', skip, async (t) => {
  const cluster = await LiveCluster.init(
    t,
    '--nodes',
    '3',
    '--name',
    'narrow',
    '--append',
    'falcon.gw=10.77.1.1',
  );
  t.match(await cluster.up(), { status: 0 });
  const { vm } = cluster.place.config;
  if (vm.kind !== 'qemu') throw new Error('there is no guest');
  // The switch's namespace is the router, and the way on to the VM is the narrow part.
  const client = `/run/netns/${netnsOf(cluster, 'client')}`;
  inside(
    cluster,
    'lan',
    `ip link add far type veth peer name near netns ${client}
     ip addr add 10.77.1.1/24 dev lan0; ip addr add 10.99.0.1/24 dev far; ip link set far up
     echo 1 >/proc/sys/net/ipv4/ip_forward
     ip route change 10.77.1.0/24 dev lan0 proto kernel scope link src 10.77.1.1 mtu lock 1000`,
  );
  // Without path MTU discovery, as many small devices send.
  inside(
    cluster,
    'client',
    `ip addr add 10.99.0.2/24 dev near; ip link set near up
     ip route add ${vm.address}/32 via 10.99.0.1 dev near src 10.99.0.2
     echo 1 >/proc/sys/net/ipv4/ip_no_pmtu_disc`,
  );
  const load = [vm.address, String(vm.port), 'mixed', String(loadS)];
  const traffic = cluster.load('redis-load.js', load, answerMs + loadS * 1000);
  traffic.catch(() => undefined); // looked at below
  await sleep((loadS / 2) * 1000);
  const next = await killPrimary(t, cluster);
  t.comment(JSON.stringify(await traffic));
  const after = (await cluster.replicas()).find((one) => one.node === next.node);
  t.ok((after?.counters['flows.reassembled'] ?? 0) > 0, 'segments came as fragments');
  t.equal(after?.counters['flows.diverged'], 0);
  t.match(await cluster.down(), { status: 0 });
});
