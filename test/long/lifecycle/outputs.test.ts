/**
 * Outputs of three real guests, compared: mixed traffic raises no alarm, and a guest that answers otherwise is
 * found, whatever the difference. One node's guest is given other input than the others (cluster/demo/faulty-daemon.ts).
 */
import { join } from 'node:path';
import t from 'tap';

import { withFaultyInput } from '../../../cluster/demo/troubles.js';
import type { DivergenceReport } from '../../../src/api/admin/status.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster, runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { trafficMs } from '../../support/traffic-time.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const faulty = 'h3';
/** Of mixed traffic; MINUTES=60 makes it last so long. */
const mixedMs = trafficMs(12_000);
t.setTimeout(590_000 + mixedMs);

/** What a client sends, and what the faulty guest gets instead. Lengths are the same. */
const faults = {
  'a byte is another': ['ECHO flip-a\r\n', 'ECHO flip-b\r\n'],
  'replies are missing': ['ECHO missing-once\r\n', 'CLIENT REPLY SKIP\r\n'],
  'a reply too much': ['ECHO extra-reply1\r\n', 'PING\r\nECHO extra1\r\n'],
  'replies in another order': ['ECHO one\r\nECHO two\r\n', 'ECHO two\r\nECHO one\r\n'],
} as const;

t.test('outputs are compared', skip, async (t) => {
  for (const [from, to] of Object.values(faults)) t.equal(from.length, to.length);
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'outputs', '--release', 'immediate');
  Object.assign(process.env, withFaultyInput({ node: faulty, replace: Object.values(faults) }));
  t.teardown(() => delete process.env['FALCON_DAEMON']);
  t.match(await cluster.up(), { status: 0 });
  const { vm, cluster: name } = cluster.place.config;
  if (vm.kind !== 'qemu') throw new Error('a guest is needed');
  const first = await cluster.primary();
  if (first.node === faulty) {
    t.match(await falcon('transfer-leader', cluster.directory), { status: 0 });
    await cluster.primary(first.view);
  }

  const load = async (...args: string[]): Promise<Record<string, unknown>> => {
    const program = join(repositoryRoot, 'dist/test/support/redis-load.js');
    const netns = `falcon-${name.slice(-8)}-client`;
    const node = [process.execPath, program, vm.address, String(vm.port), ...args];
    const ran = await runLong('ip', ['netns', 'exec', netns, ...node], {}, mixedMs + 240_000);
    if (ran.status !== 0) throw new Error(ran.err);
    return JSON.parse(ran.out) as Record<string, unknown>;
  };
  const reports = async (): Promise<DivergenceReport[]> =>
    JSON.parse((await falcon('divergence', cluster.directory, '--json')).out) as DivergenceReport[];
  /** Connections that are over, whoever ended them. */
  const over = (one: DivergenceReport['applications'][number] | undefined): number =>
    (one?.flowsEnded ?? 0) + (one?.flowsCut ?? 0);
  const redis = (report: DivergenceReport): DivergenceReport['applications'][number] | undefined =>
    report.applications.find(({ port }) => port === vm.port);

  await t.test('mixed traffic raises no alarm', async (t) => {
    const done = await load('mixed', String(mixedMs / 1000));
    t.comment(JSON.stringify(done));
    for (const key of ['piped', 'large', 'short', 'published']) t.ok((done[key] as number) > 5, key);
    const settled = await waitUntil(
      async () => {
        const all = (await reports()).map(redis);
        return all.length === 3 && all.every((one) => one !== undefined && over(one) === over(all[0]));
      },
      { timeoutMs: 60_000, everyMs: 500 },
    );
    const all = await reports();
    for (const report of all) {
      t.comment(`${report.node} ${report.role} ${JSON.stringify(redis(report))}`);
      t.same(report.divergences, [], `${report.node} knows of no divergence`);
      t.equal(redis(report)?.diverged, 0);
      if (report.role === 'backup') t.ok((redis(report)?.agreed ?? 0) > 20, `${report.node} has compared`);
    }
    t.ok(settled, 'for all guests as many connections are over');
    // One that its client resets has ended before or not, depending on how fast the guest was (one of 75 000 did).
    const ended = all.map((one) => redis(one)?.flowsEnded ?? 0);
    const [least, most] = [Math.min(...ended), Math.max(...ended)];
    t.ok(most - least <= 1 + most / 1000, `${ended.join(', ')} connections have ended`);
    if (least === most)
      t.equal(new Set(all.map((one) => redis(one)?.summary)).size, 1, 'and all have said the same on them');
    else
      t.comment('not the same connections have ended, so what was said on them is not compared as a whole');
  });

  const ofPrimary = async (): Promise<DivergenceReport | undefined> =>
    (await reports()).find(({ role }) => role === 'primary');
  /** Sessions that made the faulty guest a copy because it had diverged. */
  const heals = async (): Promise<number> => {
    const source = (await cluster.replicas()).find(({ role }) => role === 'primary');
    const records = source?.sync.last ?? [];
    return records.filter(({ ok, target, reason }) => ok && target === faulty && reason === 'diverged')
      .length;
  };

  for (const [what, [from]] of Object.entries(faults)) {
    await t.test(`${what}: it is found, and the guest is healed`, async (t) => {
      const before = await heals();
      const line = from.replaceAll('\r', '\\r').replaceAll('\n', '\\n');
      const { ports } = (await load('lines', line)) as { ports: number[] };
      const seen = async (): Promise<DivergenceReport['divergences'][number] | undefined> =>
        (await ofPrimary())?.divergences.find(({ client }) => client.endsWith(`:${ports[0]}`));
      await waitUntil(async () => (await seen()) !== undefined, { timeoutMs: 30_000, everyMs: 100 });
      const one = await seen();
      t.match(one, {
        member: faulty,
        port: vm.port,
        expected: /^[0-9a-f]{2,}$/,
        found: /^[0-9a-f]{2,}$/,
      });
      t.not(one?.firstDifferent ?? null, null, `first at byte ${one?.firstDifferent}`);
      const healed = await waitUntil(async () => (await heals()) > before, {
        timeoutMs: 30_000,
        everyMs: 100,
      });
      t.ok(healed, 'the guest is made a copy');
    });
  }

  await t.test('nobody else is blamed, and operators can read of it', async (t) => {
    const divergences = (await ofPrimary())?.divergences ?? [];
    t.ok(
      divergences.every(({ member }) => member === faulty),
      'nobody else is said to have diverged',
    );
    const text = await falcon('divergence', cluster.directory);
    t.match(text, { status: 0, out: /h3 diverged on port 6379/ });
    t.comment(text.out);
    t.match(await falcon('status', cluster.directory, '--verbose'), { out: /PORT +BYTES +ENDED +AGREED/ });
  });
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
