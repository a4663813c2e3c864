/** A VM with a disk grows from one host to five, shrinks to one, and is recovered from a lost majority. One connection lasts through it all. */
import t from 'tap';

import { openCluster } from '../../../src/hosts/open-cluster.js';
import { noteMembership } from '../../../src/operations/members/membership.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const answerMs = 40_000;
t.setTimeout(590_000);

void t.test('a running VM changes its members', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const options = [
    '--nodes',
    '1',
    '--release',
    'compared',
    '--disk',
    '64M',
    '--fabric',
    'tcp',
    '--lan',
    'learn',
  ];
  const cluster = await LiveCluster.init(t, ...options);
  const must = async (verb: string, ...more: string[]): Promise<void> => {
    const { status, err } = await falcon(...verb.split(' '), cluster.directory, ...more);
    cluster.reread();
    t.equal(status, 0, `${verb} ${more.join(' ')} ${err}`);
    await expectServed(t, client);
  };
  const tolerates = async (count: number): Promise<void> => {
    const { node } = await cluster.primary();
    t.ok(await cluster.becomes(node, ({ protection }) => protection?.tolerated === count, answerMs));
  };
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(34);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);

  for (let added = 0; added < 4; added++) await must('member add');
  await tolerates(2);

  const founder = await cluster.primary();
  cluster.signalHost(founder, 'SIGKILL');
  await cluster.primary(founder.view);
  await must('member remove', '--node', founder.node);
  for (let left = 4; left > 1; left--) await must('member remove', '--node', (await cluster.primary()).node);
  t.equal(cluster.place.config.nodes.length, 1);

  for (let added = 0; added < 2; added++) await must('member add');
  await tolerates(1);
  const { protection, node: primary } = await cluster.primary();
  const survivor = protection!.members.find(
    ({ node, standing }) => node !== primary && standing === 'in-sync',
  )!;
  const lost = (await cluster.replicas()).filter(({ node }) => node !== survivor.node);
  for (const replica of lost) cluster.signalHost(replica, 'SIGKILL');
  await cluster.becomes(survivor.node, ({ peers }) => !peers.some(({ connected }) => connected));
  await must('recover', '--from', survivor.node, '--yes');

  await expectNothingLost(t, client);
  await client.stop();
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

void t.test(
  'destroy stops a member whose removal was interrupted',
  { skip: whyNoNamespaces() ?? false },
  async (t) => {
    const cluster = await LiveCluster.init(t, '--nodes', '3', '--fabric', 'tcp', '--lan', 'learn');
    t.match(await cluster.up(), { status: 0 });
    const { node: primary } = await cluster.primary();
    const { name } = cluster.place.config.nodes.find(({ name }) => name !== primary)!;
    // The command would now stop the member's daemon.
    const membership = await openCluster(cluster.directory)
      .host(primary)
      .ask('member-remove', { node: name }, { timeoutMs: answerMs });
    noteMembership(cluster.directory, membership);

    t.match(await falcon('destroy', cluster.directory, '--yes'), { status: 0 });
    t.same(cluster.processes(), []);
  },
);
