/** What the services benchmark selects, in which order it runs, and what it derives. */
import t from 'tap';

import type { Outage, Run } from '../../bench/services/measure.js';
import { parseOptions } from '../../bench/services/options.js';
import { summarize, summarizeOutages } from '../../bench/services/results.js';
import { schedule } from '../../bench/services/schedule.js';
import { watchCluster } from '../../bench/services/watch.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';

void t.test('loads select their services, and lists multiply', async (t) => {
  const options = parseOptions({ LOADS: 'set-1,oltp-8', MEMORY: '512 5120', FABRICS: '' });
  const loads = options.services.map(({ name, loads }) => `${name} ${loads.length}`);
  t.same(loads, ['redis 1', 'mariadb 1']);
  t.same(
    options.machines.map(({ cpus, memoryMiB }) => `${cpus}/${memoryMiB}`),
    ['1/512', '1/5120', '2/512', '2/5120'],
  );
  t.same(
    options.replications.map(({ fabric }) => fabric),
    ['shm', 'tcp'],
  );
});

void t.test('a bad option is named', async (t) => {
  const cases = [
    { SERVICES: 'mysql' },
    { LOADS: 'set-1', SERVICES: 'nginx' },
    { MEMORY: '5G' },
    { RUNS: '1 2' },
    { RUNS: '0', KILLS: '0' },
    { IDLE: '1000', SERVICES: 'postgres' },
    { AGAINST: '/dev/null' },
    { COLO: '1' },
  ];
  for (const env of cases)
    t.throws(() => parseOptions(env), { code: 'USAGE', message: new RegExp(`${Object.keys(env)[0]}: `) });
});

void t.test('both builds get as many runs and boots', async (t) => {
  const order = (fresh: boolean): string =>
    schedule(['A', 'B'], 3, fresh)
      .map(({ build, runs }) => build.repeat(runs))
      .join(' ');
  t.equal(order(false), 'A BB AA B');
  t.equal(order(true), 'A B A B A B');
});

void t.test('share and ratio compare medians', async (t) => {
  const rest = { requests: 1, errors: 0, cpuMicrosPerRequest: null, cluster: null };
  const at = (p50Ms: number, rates: number[]): Run[] =>
    rates.map((perSecond) => ({ ...rest, perSecond, p50Ms }));
  const runs = {
    plain: at(1, [100, 300]),
    this: at(4, [90, 0, 50]),
    other: at(9, [20, 500, 10]),
    colo: at(2, [70]),
  };
  const summary = summarize({ service: 'redis', load: 'set-1', runs });
  t.has(summary, { share: 0.25, ratio: 2.5, addedP50Ms: 3, coloPerSecond: 70 });
  t.ok(Number.isNaN(summary.addedP99Ms), 'what was not measured is not zero');
});

void t.test('each outage loses its own detection time', async (t) => {
  const kill = (outageMs: number, detectMs: number): Outage => ({
    outageMs,
    backupDeathMs: outageMs / 2,
    transferMs: detectMs / 2,
    takeover: { view: 2, at: '', detectMs, electMs: 8, catchUpMs: 4, gateMs: 1 },
  });
  const kills = [kill(100, 80), kill(140, 60), kill(150, 120)];
  t.same(summarizeOutages({ service: 'redis', build: 'this', lan: 'flood', kills }), {
    outagesMs: [100, 140, 150],
    medianMs: 140,
    detectionMs: 80,
    afterDetectionMs: 30,
    takeoverMs: 13,
    backupDeathMs: 70,
    transferMs: 40,
  });
});

void t.test('only what happens during a load is charged to it', async (t) => {
  const resync = (op: number): object => ({ ok: true, op, pages: 110, bytes: 1100, pauseMs: 22 });
  const primary = (second: number, mode: string, tolerated: number, last: object[]): ReplicaStatus => {
    const epochs = 9 * second;
    const stream = { epochs, pages: 10 * epochs, bytes: 100 * epochs, pauseMs: 2 * epochs };
    return {
      node: 'h1',
      role: 'primary',
      uptimeMs: 1000 * second,
      lastOp: 10 * second,
      link: { writtenBytes: 500 * second },
      protection: { tolerated },
      sync: { last },
      backups: { mode, stream },
    } as unknown as ReplicaStatus;
  };
  let now = primary(1, 'active', 1, [resync(5)]);
  let events = ['earlier'];
  const cluster = { replicas: async () => [now], status: async () => now, unprotectedEvents: () => events };
  const [, figures] = await watchCluster(cluster, async () => {
    now = primary(2, 'passive', 0, [resync(5), resync(15)]);
    events = [...events, 'later'];
  });
  t.has(figures, { fabricBytes: 500, unprotectedEvents: 1, modes: ['active', 'passive'] });
  t.same(figures.checkpoints, { perSecond: 10, pauseMs: 4, bytes: 200, pages: 20 });
  t.ok(figures.unprotectedMs > 0);
});
