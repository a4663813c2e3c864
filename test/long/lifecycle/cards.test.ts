/** A VM with two network cards, on networks with jumbo frames: connections on both survive the primary. */
import t from 'tap';

import { LiveCluster } from '../../support/live-cluster.js';
import { run, whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed, served } from '../../support/serving.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
const second = '10.77.2.10';
t.setTimeout(180_000);

t.test('two network cards', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'cards');
  cluster.configure(({ vm }) => ({
    vm: {
      ...vm,
      ready: 'port',
      mtu: 9000,
      append: `falcon.mtu=9000 falcon.ip1=${second}/24`,
      moreCards: [{ mac: '52:54:00:fa:1c:02', tap: 'vm1', address: second }],
    },
  }));
  t.match(await cluster.up(), { status: 0, out: /serves/ });
  // Both write the same keys, so one at a time.
  const first = await cluster.client(61);
  const other = await cluster.client(62, 4, { host: second });
  t.teardown(() => Promise.all([first.stop(), other.stop()]).then(() => undefined));
  await first.say('write', answerMs);
  await expectServed(t, first);
  await expectNothingLost(t, first);
  await other.say('write', answerMs);
  await expectServed(t, other);
  const old = await cluster.primary();
  cluster.signalHost(old, 'SIGKILL');
  await cluster.primary(old.view);
  await expectServed(t, other);
  await expectNothingLost(t, other);
  const netns = `falcon-${cluster.place.config.cluster.slice(-8)}-client`;
  for (const address of ['10.77.1.10', second]) {
    const ping = ['busybox', 'ping', '-s', '8900', '-c', '3', '-W', '2', address];
    t.match(run('ip', 'netns', 'exec', netns, ...ping), { status: 0 }, `8900 bytes to ${address}`);
  }
  await first.say('write', answerMs);
  const { before, after } = await served(first);
  t.ok(after.alive && after.acked > before.acked, 'a connection that rested goes on as well');
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
