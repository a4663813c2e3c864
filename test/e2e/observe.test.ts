/** Health, the timeline and leader placement, on real daemons around the built-in service. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import t from 'tap';

import type { EventRecord } from '../../src/api/admin/events.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster } from '../support/live-cluster.js';
import { longTest } from '../support/long-test.js';

const local = ['--nodes', '3', '--vm', 'none', '--hosts', 'local'];
const patience = { timeoutMs: 60_000, everyMs: 100 };
t.setTimeout(300_000);

function parse(text: string): EventRecord[] {
  return text
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as EventRecord);
}

function find(events: readonly EventRecord[], decision: string, text: string): EventRecord | undefined {
  return events.find((one) => one.decision === decision && `${one.detail}: ${one.reason}`.includes(text));
}

/** The output of `falcon health`, once it has this exit code. */
async function healthWith(cluster: LiveCluster, code: number, state: string): Promise<string> {
  let out = '';
  const holds = async (): Promise<boolean> => {
    const ran = await falcon('health', cluster.directory);
    out = ran.out;
    return ran.status === code && out.startsWith(`${state}: `);
  };
  if (!(await waitUntil(holds, patience))) throw new Error(`not ${state}: ${out}`);
  return out;
}

void t.test('a failover, as health and events show it', async (t) => {
  const cluster = await LiveCluster.init(t, ...local);
  const { directory } = cluster;
  t.match(await cluster.up(), { status: 0 });
  await healthWith(cluster, 0, 'PROTECTED');
  const cli = join(repositoryRoot, 'dist/src/cli/main.js');
  const follower = spawn(process.execPath, [cli, 'events', directory, '--follow', '--json']);
  t.teardown(() => follower.kill('SIGKILL'));
  let followed = '';
  follower.stdout.on('data', (chunk: Buffer) => (followed += chunk.toString()));

  const old = await cluster.primary();
  const since = new Date().toISOString();
  cluster.signalHost(old, 'SIGKILL');
  const line = await healthWith(cluster, 2, 'UNPROTECTED');
  t.match(line, `. Run: falcon up ${directory} --node ${old.node}\n`);
  t.match(
    await falcon(...line.trim().split('Run: falcon ')[1]!.split(' ')),
    { status: 0 },
    'the remedy works',
  );
  await healthWith(cluster, 0, 'PROTECTED');
  t.match(await falcon('transfer-leader', directory, '--to', old.node), { status: 0 });
  t.match(await cluster.down(), { status: 0 });
  await healthWith(cluster, 1, 'STOPPED');

  const events = parse((await falcon('events', directory, '--json', '--since', since)).out);
  const timed = { durationMs: Number };
  t.match(find(events, 'election', `the heartbeats of ${old.node} stopped`), timed);
  t.match(find(events, 'failover', `it took over from ${old.node} (`), timed);
  t.match(find(events, 'start', 'no stop of its last run'), { node: old.node });
  t.match(find(events, 'resync', `initial sync of ${old.node} completed`), timed);
  t.match(find(events, 'request', `transfer-leader to=${old.node}: done`), { ...timed, source: 'operator' });
  t.match(find(events, 'election', 'transferred leadership'), timed);
  t.ok(events.every(({ at }) => at >= since));

  const all = (await falcon('events', directory, '--json')).out;
  t.ok(await waitUntil(() => followed.length >= all.length, patience));
  t.same(followed.split('\n').sort(), all.split('\n').sort(), '--follow printed each event once');
  follower.kill('SIGINT');
  t.same(await once(follower, 'close'), [0, null]);
});

longTest('leadership returns to the preferred member', async (t) => {
  const cluster = await LiveCluster.init(t, ...local);
  cluster.configure(({ nodes }) => ({
    nodes: nodes.map((node) => (node.name === 'h3' ? { ...node, priority: 5 } : node)),
    placement: { sustainMs: 1000, cooldownMs: 1000 },
  }));
  for (const node of ['h1', 'h2']) t.match(await cluster.launch(node), { status: 0 });
  await cluster.primary();
  t.match(await cluster.up('--node', 'h3'), { status: 0 });
  t.ok(await cluster.becomes('h3', ({ role }) => role === 'primary', patience.timeoutMs));
  const journaled = async (): Promise<boolean> => {
    const events = parse((await falcon('events', cluster.directory, '--json')).out);
    return find(events, 'transfer', 'to h3 completed: priority is 0 here and 5 on h3') !== undefined;
  };
  t.ok(await waitUntil(journaled, patience));
});
