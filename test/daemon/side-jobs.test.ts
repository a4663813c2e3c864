/** Faults in the side jobs of real daemons. long/lifecycle/guest-channels adds those that need a guest. */
import t from 'tap';

import { callDaemon } from '../../src/api/admin/client.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import { endOfDaemon } from '../../src/api/host/last-words.js';
import { commandLine } from '../../src/lib/processes.js';
import { waitUntil } from '../../src/lib/time.js';
import { daemonJobs, expectContained, faultyDaemon, inject } from '../support/job-faults.js';
import { LiveCluster } from '../support/live-cluster.js';
import { freePorts } from '../support/ports.js';
import { steadyTiming } from '../support/timing.js';

const timeout = 300_000;
const soon = { timeoutMs: 60_000, everyMs: 20 };
t.setTimeout(timeout);
process.env['FALCON_DAEMON'] = faultyDaemon;

void t.test('a side job cannot stop the replica, but a broken engine does', { timeout }, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  const port = await freePorts(3);
  cluster.configure(() => ({ timing: steadyTiming, metrics: { port }, placement: {} }));
  t.match(await cluster.up(), { status: 0 });
  await expectContained(t, cluster, daemonJobs);

  const { node, index } = await cluster.primary();
  const scrapes = async (): Promise<boolean> =>
    (await fetch(`http://127.0.0.1:${port + index}/metrics`).catch(() => null))?.ok === true;
  t.ok(await waitUntil(scrapes, soon), 'metrics are served again');

  const { adminSocket } = nodePaths(cluster.directory, node);
  const repository = '0e2f6c1a-3b7d-4c58-9a10-5d6e7f8a9b0c';
  const good = { everyMs: 3_600_000, target: cluster.directory, repository, keepDaily: 7, keepWeekly: 4 };
  const target = `${good.target}\0`;
  const refused = { code: 'REQUEST_INVALID' };
  await t.rejects(callDaemon(adminSocket, 'backup-target', { target }, soon), refused);
  for (const bad of [{ target }, { everyMs: Number.MAX_SAFE_INTEGER }])
    await t.rejects(
      callDaemon(adminSocket, 'backup-schedule', { schedule: { ...good, ...bad } }, soon),
      refused,
    );

  const replicas = (await cluster.replicas()).sort(
    (a, b) => Number(b.node === node) - Number(a.node === node),
  );
  // The primary gets the first: the errors that it has contained must not hide one of the engine.
  for (const fault of ['tick', 'invariant', 'call'] as const) {
    const replica = replicas.shift()!;
    inject(cluster, replica, fault);
    t.ok(await waitUntil(() => commandLine(replica.pid) === null, soon), `${fault} stops the replica`);
    t.match(endOfDaemon(nodePaths(cluster.directory, replica.node).log), `Error: ${fault}`);
  }
});
