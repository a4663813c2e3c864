/** The metrics, their server, and the rules and the dashboard that are made of them. */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { changesOf } from '../../src/api/config/config-changes.js';
import { parseConfig } from '../../src/api/config/config.js';
import { metricsEndpoint } from '../../src/api/config/metrics-config.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { fleetCounts, Tally } from '../../src/daemon/observe/metrics.js';
import type { FleetState } from '../../src/fleet/state.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { catalog } from '../../src/metrics/catalog.js';
import { renderStandby, standbyMetrics } from '../../src/metrics/standby.js';
import { Exporter } from '../../src/metrics/exporter.js';
import { render } from '../../src/metrics/render.js';
import type { MetricsSample } from '../../src/metrics/sample.js';
import type { TransferRecord } from '../../src/transfer/types.js';
import { temporaryDirectory } from '../support/directory.js';
import { freePorts, occupy } from '../support/ports.js';
import { sampleUsage } from '../support/usage.js';
import { rowsOf, threeHosts } from '../support/verdicts.js';

const read = (path: string): string => readFileSync(join(repositoryRoot, path), 'utf8');

/** Of the primary h1, or the backup h2. */
function sampleOf(node: 0 | 1): MetricsSample {
  const tally = new Tally();
  tally.observe({ type: 'elected', cause: { type: 'timeout', of: 2 }, durationMs: 80 });
  tally.observe({
    type: 'session',
    record: { reason: 'fill', ok: true, bytes: 9, pauseMs: 30 } as TransferRecord,
  });
  const fleet = { hosts: [{ state: 'Fenced' }], vms: [{ lacks: 'room', members: [{ state: 'away' }] }] };
  return {
    status: {
      ...rowsOf({ tolerated: 0, standings: { h3: 'unreachable' } })[node]!,
      cluster: 'db',
      version: '1.0.0',
      usage: node === 0 ? sampleUsage : undefined,
      commitOp: 7,
      lagOps: 0,
      link: { writtenBytes: 1, errors: 0 },
      peers: [
        { name: 'h2', paths: [{ from: '::1', to: '::2', fabric: 'tcp', state: 'down', roundTripMs: 2 }] },
      ],
      backups: { passive: ['h2'], repairs: { count: 2 } },
      schedule: { state: 'overdue', succeededAt: '2026-03-02T01:00:00Z' },
      detection: { leaseMs: 160, configuredLeaseMs: 40, recentElections: 1 },
      lastTakeover: { detectMs: 60, electMs: 10, catchUpMs: 5, gateMs: 1 },
    } as unknown as ReplicaStatus,
    latencies: { commit: { counts: [1, 0, 2, 4], sumNs: 5e8 }, outputHold: { counts: [0, 0], sumNs: 0 } },
    stream: { epochs: 3, pages: 4, bytes: 5, pauseMs: 6 },
    totals: tally.totals,
    resyncs: [{ target: 'h3', elapsedMs: 1500, rounds: 1, sentBytes: 4096, diskRatio: 0.25 }],
    fleet: node === 0 ? fleetCounts(fleet as unknown as FleetState) : null,
  };
}

function promtool(args: readonly string[], input = ''): string {
  const { status, stdout, stderr, error } = spawnSync('promtool', args, { input, encoding: 'utf8' });
  return status === 0 ? 'ok' : (error?.message ?? stdout + stderr);
}

await t.test('the text', async (t) => {
  const text = await render(sampleOf(0));
  const lines = text.replaceAll(/,?vm="db",replica="h1"/g, '').split('\n');
  for (const line of [
    'falcon_health{state="UNPROTECTED"} 1',
    'falcon_health{state="PROTECTED"} 0',
    'falcon_failures_tolerated{} 0',
    'falcon_lease_seconds{} 0.16',
    'falcon_path_state{member="h2",from="::1",to="::2",fabric="tcp",state="down"} 1',
    'falcon_member_standing{member="h3",standing="unreachable"} 1',
    'falcon_elections_won_total{cause="timeout"} 1',
    'falcon_elections_won_total{cause="transfer"} 0',
    'falcon_commit_latency_seconds_bucket{le="0.000002"} 1',
    'falcon_commit_latency_seconds_bucket{le="0.000004"} 3',
    'falcon_commit_latency_seconds_bucket{le="+Inf"} 7',
    'falcon_commit_latency_seconds_sum{} 0.5',
    'falcon_commit_latency_seconds_count{} 7',
    'falcon_resyncs_total{reason="initial",result="completed"} 1',
    'falcon_resync_pause_seconds_total{reason="initial"} 0.03',
    'falcon_resync_disk_ratio{member="h3"} 0.25',
    'falcon_fleet_hosts{state="Fenced"} 1',
    'falcon_fleet_replicas{state="away"} 1',
    'falcon_fleet_blocked_vms{} 1',
    'falcon_backup_schedule{state="overdue"} 1',
    'falcon_backup_last_success_timestamp_seconds{} 1772413200',
  ])
    t.ok(lines.includes(line), line);
  t.equal(text.match(/^# TYPE/gm)?.length, catalog.length, 'the sample has every metric');
  t.equal(promtool(['check', 'metrics'], text), 'ok');
  t.notMatch(await render(sampleOf(1)), /falcon_(health|failures|member|fleet)/, 'a backup knows no verdict');
});

void t.test("a standby's lag is the age of each host's point", async (t) => {
  const hosts = [
    { node: 'h1', pointAt: '2026-03-02T01:00:00.000Z' },
    { node: 'h2', pointAt: null },
  ];
  const text = await renderStandby(
    { cluster: 'dr', hosts, isFailing: true },
    Date.parse('2026-03-02T01:00:42Z'),
  );
  t.match(text, 'falcon_standby_lag_seconds{replica="h1",vm="dr"} 42\n');
  t.match(text, 'falcon_standby_lag_seconds{replica="h2",vm="dr"} +Inf\n');
  t.match(text, 'falcon_standby_failing{vm="dr"} 1\n');
  t.equal(promtool(['check', 'metrics'], text), 'ok');
});

t.test('the alert rules pass their tests, and each has one', (t) => {
  t.equal(promtool(['test', 'rules', join(repositoryRoot, 'test/unit/alerts.test.yml')]), 'ok');
  for (const [, name] of read('cluster/monitoring/alerts.yml').matchAll(/- alert: (\w+)/g)) {
    t.match(read('test/unit/alerts.test.yml'), new RegExp(`${name}\\n.*\\n *exp_alerts:\\n`));
    t.match(read('docs/operating/monitoring.md'), `\`${name}\``);
  }
  t.end();
});

t.test('the queries of the dashboard are valid', (t) => {
  const { panels } = JSON.parse(read('cluster/monitoring/dashboard.json')) as {
    panels: { targets: { expr: string }[] }[];
  };
  const rules = panels
    .flatMap(({ targets }) => targets)
    .map(({ expr }, i) => ({ record: `query${i}`, expr: expr.replaceAll(/\$__\w+/g, '1m') }));
  const file = join(temporaryDirectory(t), 'rules.json');
  writeFileSync(file, JSON.stringify({ groups: [{ name: 'dashboard', rules }] }));
  t.equal(promtool(['check', 'rules', file]), 'ok');
  t.end();
});

t.test('rules, dashboard and manual name only metrics that exist, and the manual names all', (t) => {
  const known = [...catalog, ...Object.values(standbyMetrics)].map(({ name }) => name);
  const namedIn = (path: string): string[] =>
    read(path)
      .match(/\bfalcon_[a-z_]+/g)!
      .map((name) => name.replace(/_bucket$/, ''));
  for (const path of ['cluster/monitoring/alerts.yml', 'cluster/monitoring/dashboard.json'])
    t.same(
      namedIn(path).filter((name) => !known.includes(name)),
      [],
      path,
    );
  t.same([...new Set(namedIn('docs/operating/monitoring.md'))].sort(), known.sort());
  t.end();
});

await t.test('the server', async (t) => {
  const port = await freePorts(1);
  const other = await occupy(port);
  const log: string[] = [];
  let samples = 0;
  const exporter = new Exporter(
    { address: '127.0.0.1', port, maxAgeMs: Infinity, retryMs: 50 },
    {
      sample: () => {
        samples += 1;
        return sampleOf(0);
      },
      log: (_level, text) => log.push(text),
    },
  );
  t.teardown(() => exporter.close());
  const logged = (text: RegExp): Promise<boolean> =>
    waitUntil(() => log.some((line) => text.test(line)), { timeoutMs: 25_000, everyMs: 20 });
  t.ok(await logged(/^METRICS_UNAVAILABLE: .*EADDRINUSE/), 'a port in use is a warning');
  other.server.close();
  t.ok(await logged(/^metrics at /), 'and is tried again');

  const get = async (path: string, method = 'GET'): Promise<[number, string]> => {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, { method });
    return [response.status, await response.text()];
  };
  t.match([await get('/'), await get('/metrics', 'POST')], [[404], [405]]);
  t.equal(samples, 0, 'nothing is sampled before a scrape');
  const expected = [200, await render(sampleOf(0))];
  for (let round = 0; round < 5; round++)
    t.same(await Promise.all([1, 2, 3, 4].map(() => get('/metrics'))), Array(4).fill(expected));
  t.equal(samples, 1, 'scrapes share a sample');
});

await t.test('a sample that fails is a failed scrape', async (t) => {
  const port = await freePorts(1);
  await new Promise((listening) => {
    const sample = (): never => {
      throw new Error('no status');
    };
    const options = { address: '127.0.0.1', port, maxAgeMs: 0, retryMs: 50 };
    const exporter = new Exporter(options, { sample, log: listening });
    t.teardown(() => exporter.close());
  });
  t.equal((await fetch(`http://127.0.0.1:${port}/metrics`)).status, 503);
});

t.test('the configuration', (t) => {
  const endpoints = (more: object): unknown[] => {
    const config = parseConfig({ ...threeHosts, ...more });
    return config.nodes
      .map((node) => metricsEndpoint(config, node))
      .map((at) => at && `${at.address}:${at.port}`);
  };
  const nodes = threeHosts.nodes.map(({ name }, i) => ({ name, address: '127.0.0.1', port: 7401 + i }));
  const local = { nodes, vm: { kind: 'none', tap: null } };
  t.same(endpoints({}), [null, null, null]);
  t.same(endpoints({ metrics: { port: 9464 } }), ['10.0.0.1:9464', '10.0.0.2:9464', '10.0.0.3:9464']);
  t.same(endpoints({ metrics: { port: 9464, address: '0.0.0.0' } }), Array(3).fill('0.0.0.0:9464'));
  t.same(endpoints({ ...local, metrics: { port: 9464 } }), [
    '127.0.0.1:9464',
    '127.0.0.1:9465',
    '127.0.0.1:9466',
  ]);
  t.throws(
    () => endpoints({ ...local, metrics: { port: 7399 } }),
    /metrics.port: collides with port 7401 of h1/,
  );
  t.throws(() => endpoints({ ...local, metrics: { port: 65535 } }), /leaves no port for h2/);
  t.match(changesOf(threeHosts, parseConfig({ ...threeHosts, metrics: { port: 9464 } })), [
    { reach: 'restart' },
  ]);
  t.end();
});
