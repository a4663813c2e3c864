/** Debian's Prometheus scrapes a cluster with the shipped rules, and alerts when a host dies. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { temporaryDirectory } from '../../support/directory.js';
import { LiveCluster } from '../../support/live-cluster.js';
import { freePorts } from '../../support/ports.js';

t.setTimeout(600_000);
const ports = await freePorts(4);
const targets = [0, 1, 2].map((i) => `127.0.0.1:${ports + i}`);
const server = `127.0.0.1:${ports + 3}`;

const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
cluster.configure(() => ({ metrics: { port: ports } }));
t.match(await cluster.up(), { status: 0 });

const folder = temporaryDirectory(t);
writeFileSync(
  join(folder, 'prometheus.yml'),
  JSON.stringify({
    global: { scrape_interval: '1s', evaluation_interval: '1s' },
    rule_files: [join(repositoryRoot, 'cluster/monitoring/alerts.yml')],
    scrape_configs: [{ job_name: 'falcon', static_configs: [{ targets }] }],
  }),
);
const prometheus = spawn(
  'prometheus',
  [
    `--config.file=${folder}/prometheus.yml`,
    `--storage.tsdb.path=${folder}/data`,
    `--web.listen-address=${server}`,
    '--log.level=warn',
  ],
  { stdio: ['ignore', 'ignore', 'inherit'] },
);
t.teardown(async () => {
  if (prometheus.kill('SIGKILL')) await once(prometheus, 'close');
});

/** Waits until the query has a result. */
function holds(query: string): Promise<boolean> {
  const ask = async (): Promise<boolean> => {
    const response = await fetch(`http://${server}/api/v1/query?query=${encodeURIComponent(query)}`);
    return ((await response.json()) as { data: { result: unknown[] } }).data.result.length > 0;
  };
  return waitUntil(() => ask().catch(() => false), { timeoutMs: 120_000, everyMs: 500 });
}

await t.test('a healthy cluster raises no alert', async (t) => {
  t.ok(await holds('sum(up) == 3 and on () falcon_health{state="PROTECTED"} == 1 unless on () ALERTS'));
  t.ok(await holds('sum(falcon_resyncs_total{reason="initial",result="completed"}) >= 2'));
});

await t.test('the primary keeps its lease while it is scraped without a pause', async (t) => {
  const { index, view } = await cluster.primary();
  const scrape = async (): Promise<void> => {
    for (let i = 0; i < 500; i++) {
      const text = await (await fetch(`http://${targets[index]}/metrics`)).text();
      if (!/^falcon_serving\S* 1$/m.test(text)) throw new Error(text);
    }
  };
  await Promise.all([1, 2, 3, 4].map(scrape));
  t.match(await cluster.primary(), { index, view });
});

await t.test('the death of a host fires the alert, and its return resolves it', async (t) => {
  const victim = await cluster.primary();
  cluster.signalHost(victim, 'SIGKILL');
  const alert = `ALERTS{alertname="FalconUnprotected",vm="${victim.cluster}"}`;
  t.ok(await holds(`${alert} and {alertstate="firing"}`));
  t.ok(await holds(`falcon_member_standing{member="${victim.node}",standing="unreachable"} == 1`));
  t.ok(
    await holds('sum(falcon_failovers_total) > 0 and sum(falcon_elections_won_total{cause="timeout"}) > 0'),
  );
  t.ok(await holds('absent(ALERTS{alertname="FalconVMDown",alertstate="firing"})'));
  t.match(await cluster.up('--node', victim.node), { status: 0 });
  t.ok(await holds('sum(up) == 3 unless on () ALERTS'));
});
