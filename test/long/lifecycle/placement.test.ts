/** Leader placement and metrics with real guests, under a client. */
import t from 'tap';

import { waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const patienceMs = 120_000;
t.setTimeout(600_000);

void t.test(
  'the preferred host leads again after its death',
  { skip: whyNoNamespaces() ?? false },
  async (t) => {
    const cluster = await LiveCluster.init(t, '--fabric', 'tcp', '--lan', 'learn');
    cluster.configure(({ nodes }) => ({
      nodes: nodes.map((node) => (node.name === 'h3' ? { ...node, priority: 1 } : node)),
      placement: { sustainMs: 2000, cooldownMs: 2000 },
      metrics: { port: 9464, address: '127.0.0.1' },
    }));
    const preferredServes = (): Promise<boolean> =>
      cluster.becomes('h3', ({ protection }) => protection?.tolerated === 1, patienceMs);
    t.match(await cluster.up(), { status: 0 });
    const client = await cluster.client(35);
    t.teardown(() => client.stop());
    await client.say('write', patienceMs);
    t.ok(await preferredServes());

    cluster.signalHost(await cluster.replica('h3'), 'SIGKILL');
    await expectServed(t, client);
    t.match(await cluster.up('--node', 'h3'), { status: 0 });
    t.ok(await preferredServes());
    await expectServed(t, client);
    const { out } = await falcon('events', cluster.directory);
    t.match(out, /placement +transfer +\d+ m?s +leadership transfer to h3 completed/);
    t.comment(out);

    const scrape = "fetch('http://127.0.0.1:9464/metrics').then((r) => r.text()).then(console.log)";
    const inH3 = ['netns', 'exec', cluster.place.config.nodes[2]!.netns!, process.execPath, '-e', scrape];
    const counted = async (): Promise<boolean> => {
      const text = (await runLong('ip', inH3)).out;
      return ['commit_latency', 'output_hold'].every((name) =>
        new RegExp(`^falcon_${name}_seconds_count\\S* [1-9]`, 'm').test(text),
      );
    };
    t.ok(await waitUntil(counted, { timeoutMs: patienceMs, everyMs: 500 }), 'both latencies are measured');
    await expectNothingLost(t, client);
  },
);
