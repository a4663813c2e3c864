/** `falcon ui` and its monitor against fake daemons. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { fetchAll } from '../../src/operations/replicas.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { overview } from '../../src/ui/schemas.js';
import { VmMonitor } from '../../src/ui/vm-monitor.js';
import { temporaryDirectory } from '../support/directory.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { callApi, startUi } from '../support/ui.js';

t.setTimeout(300_000);
process.env['FALCON_DAEMON'] = join(repositoryRoot, 'dist/test/support/fake-daemon.js');
process.env['FALCON_REGISTRY'] = temporaryDirectory(t);
const cluster = await LiveCluster.init(t, '--hosts', 'local', '--name', 'db');
const { directory } = cluster;
const id = cluster.place.config.cluster;
t.match(await cluster.up(), { status: 0 });

t.test('wrong usage', async (t) => {
  for (const port of ['65536', '0x50', ''])
    t.match(await falcon('ui', directory, `--port=${port}`), { status: 2, err: /--port must be a number/ });
  t.match(await falcon('ui', join(directory, 'missing')), { status: 6 });
});

t.test('it is read-only by default, and a signal stops it cleanly', async (t) => {
  const ui = await startUi(t, [directory]);
  t.equal(ui.url, `${ui.origin}/#token=${ui.token}`);
  const { body } = await callApi(ui, '/vms');
  t.strictSame(overview.parse(body), body);
  t.match(body, {
    writable: false,
    vms: [{ id, name: 'db', primary: 'h1', health: { state: /^PROTECTED$/ } }],
  });
  t.match(await callApi(ui, `/vms/${id}/transfer-leader`, { to: 'h2' }), { status: 403 });
  ui.child.kill('SIGINT');
  t.same(await once(ui.child, 'exit'), [0, null]);
});

t.test('--allow-writes', async (t) => {
  const ui = await startUi(t, [directory, '--allow-writes']);
  const transfer = (to: string): Promise<unknown> => callApi(ui, `/vms/${id}/transfer-leader`, { to });
  t.same(await transfer('h2'), { status: 200, body: { from: 'h1', transferred: true } });
  t.same(await transfer('h1'), { status: 200, body: { from: 'h1', transferred: false } });
  t.match(await transfer('h9'), { status: 400, body: { error: { code: 'USAGE' } } });
});

t.test('without DIR it shows the known VMs, also those that are created later', async (t) => {
  const ui = await startUi(t, []);
  const states = async (): Promise<string[]> =>
    overview.parse((await callApi(ui, '/vms')).body).vms.map(({ name, health }) => `${name} ${health.state}`);
  t.ok((await states()).includes('db PROTECTED'));
  t.match(await falcon('init', join(temporaryDirectory(t), 'c'), '--hosts', 'local', '--name', 'web'), {
    status: 0,
  });
  t.ok(
    await waitUntil(async () => (await states()).includes('web DOWN'), { timeoutMs: 60_000, everyMs: 100 }),
  );
});

t.test('what the monitor does not know is UNKNOWN', async (t) => {
  let now = 0;
  const monitor = new VmMonitor({ id, cluster: id, name: 'db', directory }, () => now);
  const facts = (): unknown[] => {
    const { health, primary, failures, hosts } = monitor.view();
    return [
      health.state,
      primary,
      failures?.tolerated ?? null,
      ...new Set(hosts.map(({ standing }) => standing)),
    ];
  };
  t.same(facts(), ['UNKNOWN', null, null], 'before the first poll');
  await monitor.poll();
  t.same(facts(), ['PROTECTED', 'h1', 0, 'in-sync'], 'one machine tolerates no host failure');
  now += bounds.uiStaleMs + 1;
  t.same(facts(), ['UNKNOWN', null, null, null], 'after too long without a poll');
  await monitor.poll();
  t.equal(monitor.view().health.state, 'PROTECTED');
  t.match(monitor.latency(), { error: { code: 'METHOD_UNKNOWN' } }, 'a daemon of an older release');

  const path = join(directory, 'falcon.json');
  const original = readFileSync(path, 'utf8');
  for (const text of ['{', original.replace(id, 'other-00000000')]) {
    writeFileSync(path, text);
    await monitor.poll();
    writeFileSync(path, original);
    t.same(facts(), ['UNKNOWN', null, null, null], monitor.view().health.reason);
  }
});

t.test('a poll does not wait for a host beyond its deadline', async (t) => {
  const frozen = await cluster.replicas();
  for (const replica of frozen) cluster.signalHost(replica, 'SIGSTOP');
  const rows = await fetchAll(withHosts(cluster.place), null, 1);
  for (const replica of frozen) cluster.signalHost(replica, 'SIGCONT');
  t.match(
    rows,
    frozen.map(({ node }) => ({ node, error: { code: 'HOST_UNREACHABLE' } })),
  );
});
