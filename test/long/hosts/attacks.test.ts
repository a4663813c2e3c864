/** What people without rights try, and what comes of it. The table is in SECURITY.md. */
import { chownSync, existsSync, mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { shmDirectory } from '../../../src/api/directory/cluster.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { run, whyNoNamespaces } from '../../support/network.js';
import { temporaryDirectory } from '../../support/directory.js';

const local = ['--vm', 'none', '--hosts', 'local'];
const somebody = 65534;
const crowd = Number(process.env['CROWD'] ?? 600);
const connectionsMax = Math.ceil(crowd * 1.1);
const isRoot = process.geteuid?.() === 0;
const asRoot = isRoot ? {} : { skip: 'only root can act as another user' };
const cannot = whyNoNamespaces();
const withHosts = cannot === null ? {} : { skip: cannot };
t.setTimeout(400_000);

t.test('a local user has made the folder for shared memory first', asRoot, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--fabric', 'tcp', ...local);
  const shared = shmDirectory(cluster.place.config.cluster);
  t.teardown(() => rmSync(shared, { recursive: true, force: true }));
  mkdirSync(shared);
  chownSync(shared, somebody, somebody);
  t.match(await cluster.up(), { status: 3, err: new RegExp(`NOT_PRIVATE: .*belongs to user ${somebody}`) });
  rmSync(shared, { recursive: true });

  const victim = temporaryDirectory(t);
  writeFileSync(join(victim, 'precious'), '');
  symlinkSync(victim, shared);
  t.match(await cluster.up(), { status: 3, err: /NOT_PRIVATE: .* is no folder/ });
  t.match(await cluster.down(), { status: 0, err: /NOT_PRIVATE/ }, 'which leaves the link alone');
  t.same(readdirSync(victim), ['precious']);
});

t.test('a local user offers a cluster directory of his own', asRoot, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', ...local);
  const trap = join(cluster.directory, 'ran');
  cluster.configure(() => ({ vm: { kind: 'qemu', qemu: '/usr/bin/touch', append: trap } }));
  chownSync(cluster.directory, somebody, somebody);
  for (const command of ['up', 'status', 'down'])
    t.match(await falcon(command, cluster.directory), { status: 3, err: /NOT_PRIVATE/ }, command);
  t.notOk(existsSync(trap));
  const theirs = join(cluster.directory, 'new');
  t.match(await falcon('init', theirs, ...local), { status: 3, err: /NOT_PRIVATE/ });
  t.notOk(existsSync(theirs), 'and nothing is left of it');
  chownSync(cluster.directory, 0, 0);
});

t.test('a client comes in a crowd, and then takes all connections', withHosts, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'siege', '--release', 'immediate');
  cluster.configure(({ vm }) => ({ vm: { ...vm, connectionsMax } }));
  t.match(await cluster.up(), { status: 0 });
  const { vm, cluster: name } = cluster.place.config;
  const other = '10.77.1.3';
  const client = `falcon-${name.slice(-8)}-client`;
  run('ip', 'netns', 'exec', client, 'ip', 'addr', 'add', `${other}/24`, 'dev', 'cl0');
  const before = await cluster.primary();
  for (const { name: node } of cluster.place.config.nodes)
    t.ok(await cluster.becomes(node, ({ guest }) => guest.state === 'ready', 60_000), `${node} is whole`);
  const siege = [vm.address, '6379', String(crowd), String(connectionsMax), other];
  t.match(await cluster.load('siege.js', siege), { answered: crowd, answer: '+PONG' });
  for (const { node, counters } of await cluster.replicas())
    t.equal(counters['flows.diverged'], 0, `${node} has lost no connection`);
  t.match(await cluster.primary(), { node: before.node, view: before.view }, 'and nobody leadership');
  t.match(await cluster.down(), { status: 0 });
});
