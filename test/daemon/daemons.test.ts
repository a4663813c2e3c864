/** Daemons without a guest: restarts with `durability: memory`, single stops, signals, a second daemon, secrets and addresses. */
import { once } from 'node:events';
import { existsSync, readFileSync, readlinkSync, renameSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { connect as tlsConnect } from 'node:tls';

import t from 'tap';

import { bootstrapIdentity } from '../../src/adapters/control/bootstrap.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import { newSecret, readSecret, takeSecretStep, writeSecret } from '../../src/api/directory/secret.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { falcon, LiveCluster, runLong } from '../support/live-cluster.js';
import { longTest } from '../support/long-test.js';
import { steadyTiming } from '../support/timing.js';

const local = ['--vm', 'none', '--hosts', 'local'];
t.setTimeout(300_000);

longTest('durability memory: a clean stop and a failed start are no loss, a crash is', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--durability', 'memory', ...local);
  t.match(await cluster.up(), { status: 0 });
  const before = await cluster.primary();
  t.match(await cluster.down(), { status: 0 });
  t.match(await cluster.up(), { status: 0 }, 'all of them may be stopped and started');
  const after = await cluster.primary();
  t.ok(after.commitOp > before.commitOp, `op ${after.commitOp} after ${before.commitOp}`);
  signal(after.pid, 'SIGKILL');
  const next = await cluster.primary(after.view);
  t.match(await cluster.launch(after.node), { status: 0 });
  t.ok(await cluster.becomes(after.node, (one) => !one.recovering && one.commitOp >= next.commitOp));
  t.match(readFileSync(nodePaths(cluster.directory, after.node).log, 'utf8'), /recovering|peer connected/);
  t.match(await cluster.down(), { status: 0 });

  const port = createServer((socket) => socket.destroy()).listen(
    cluster.place.config.nodes[1]?.port,
    '127.0.0.1',
  );
  t.teardown(() => port.close());
  await once(port, 'listening');
  t.match(await cluster.up(), { status: 1, err: /START_FAILED.*h2: .*EADDRINUSE/ });
  // The daemon waits for this lease to expire before it binds the port.
  const remembered = join(nodePaths(cluster.directory, 'h2').directory, 'remembered.json');
  const known = JSON.parse(readFileSync(remembered, 'utf8')) as object;
  writeFileSync(remembered, JSON.stringify({ ...known, boundMs: 1500 }));
  t.match(await cluster.launch('h2'), { status: 1, err: /EADDRINUSE/ }, 'also if the start fails late');
  port.close();
  await once(port, 'close');
  t.match(await cluster.up(), { status: 0 }, 'and the next one serves');
  t.notOk((await cluster.replicas()).some(({ recovering }) => recovering));

  for (const { pid } of await cluster.replicas()) signal(pid, 'SIGKILL');
  cluster.configure(() => ({ durability: 'disk' }));
  t.match(await cluster.launch('h1'), { status: 0 });
  t.match(
    await cluster.replica('h1'),
    { recovering: true, durability: 'disk' },
    'after a crash, a change to disk does not complete the log',
  );
  t.match(await cluster.down(), { status: 0 });
});

longTest('replicas are stopped one by one, and brought back at the same time', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '5', ...local);
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const first = await cluster.primary();
  const { directory } = cluster;
  t.match(await falcon('down', directory, '--node', first.node), {
    status: 0,
    out: `${first.node} has transferred leadership\nstopped ${first.node}\n`,
  });
  const second = await cluster.primary(first.view);
  const other = (await cluster.replicas()).find(({ node }) => node !== second.node)!;
  t.match(await falcon('down', directory, '--node', other.node), { out: `stopped ${other.node}\n` });
  t.ok(await cluster.becomes(second.node, ({ peers }) => peers.filter((one) => one.connected).length === 2));
  t.match(await falcon('down', directory, '--node', second.node), { status: 8, err: /STOP_REFUSED/ });
  t.equal((await cluster.primary()).node, second.node, 'it goes on');
  const both = await Promise.all([cluster.up('--node', first.node), cluster.up('--node', other.node)]);
  t.match(both, [{ status: 0 }, { status: 0 }]);
  t.equal((await cluster.replicas()).length, 5);
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

t.test('signals that daemons get do not end a replica; SIGHUP opens its log anew', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', ...local);
  t.match(await cluster.up(), { status: 0 });
  const { pid, node } = await cluster.primary();
  const { log } = nodePaths(cluster.directory, node);
  for (const name of ['SIGUSR1', 'SIGUSR2'] as const) signal(pid, name);
  renameSync(log, `${log}.old`);
  signal(pid, 'SIGHUP');
  t.ok(await waitUntil(() => existsSync(log), { timeoutMs: 60_000, everyMs: 20 }));
  t.ok(await waitUntil(() => /SIGHUP/.test(readFileSync(log, 'utf8')), { timeoutMs: 60_000, everyMs: 20 }));
  t.equal((await cluster.primary()).pid, pid);
  t.notMatch(readFileSync(`${log}.old`, 'utf8'), /Debugger listening/);
  t.same(
    [1, 2].map((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`)),
    [log, log],
    'errors, too',
  );
  t.match(await cluster.down(), { status: 0 });
  t.match(readFileSync(log, 'utf8'), /falcond stops/);
});

t.test('a second daemon of a node touches nothing', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', ...local);
  t.match(await cluster.up(), { status: 0 });
  const vote = readFileSync(join(cluster.directory, 'h1', 'hard-state'));
  const daemon = join(repositoryRoot, 'dist/src/daemon/main.js');
  const second = await runLong(process.execPath, [daemon, '--dir', cluster.directory, '--node', 'h1']);
  t.match(second, { status: 5, err: /ALREADY_RUNNING/ });
  const elsewhere = ['--net', process.execPath, daemon, '--dir', cluster.directory, '--node', 'h1'];
  if (process.getuid?.() === 0)
    t.match(
      await runLong('unshare', elsewhere),
      { status: 5, err: /ALREADY_RUNNING/ },
      'nor from a container',
    );
  t.same(readFileSync(join(cluster.directory, 'h1', 'hard-state')), vote);
  t.equal((await cluster.primary()).node, 'h1');
  t.match(await cluster.down(), { status: 0 });
});

longTest('a node with another secret is refused, and the cluster serves without it', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', ...local);
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const primary = await cluster.primary();
  const victim = (await cluster.replicas()).find(({ node }) => node !== primary.node)!;
  await cluster.kill(victim);
  const secret = join(cluster.directory, 'secret');
  const right = readFileSync(secret, 'utf8');
  writeFileSync(
    secret,
    right.replace(/./g, (digit) => (digit === '\n' ? digit : digit === 'a' ? 'b' : 'a')),
  );
  t.match(await cluster.launch(victim.node), { status: 0 });
  const refused = await waitUntil(
    () => /SECRET_WRONG/.test(readFileSync(nodePaths(cluster.directory, primary.node).log, 'utf8')),
    { timeoutMs: 60_000, everyMs: 100 },
  );
  t.ok(refused, 'the primary logs who was refused and why');
  t.match(await cluster.replica(victim.node), { peers: [{ connected: false }, { connected: false }] });
  t.equal((await cluster.primary()).node, primary.node);
  writeFileSync(secret, right);
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

longTest('reload changes the secret and the addresses while the cluster serves', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--fabric', 'tcp', ...local);
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const { directory } = cluster;
  const reload = (...more: string[]): ReturnType<typeof falcon> => falcon('reload', directory, ...more);
  const old = readSecret(directory);
  // As a run leaves it that was interrupted after its first step.
  takeSecretStep(directory, 'accept', newSecret());
  t.match(await reload(), { status: 3, err: /secret.*--restart/ });
  t.match(await reload('--restart', '--new-secret'), { status: 0, out: /changed: secret/ });
  const renewed = readSecret(directory);
  t.notSame(renewed, old);
  t.match(await reload(), { status: 0, out: /all hosts have this configuration/ });
  const { address, port } = cluster.place.config.nodes[0]!;
  const admits = (secret: Uint8Array): Promise<boolean> =>
    handshakes(address, port, cluster.place.config.cluster, secret);
  t.same([await admits(old), await admits(renewed)], [false, true]);
  writeSecret(directory, old);
  t.match(await reload('--restart'), { status: 0, err: /have replaced the secret/ }, 'it does not come back');
  writeSecret(directory, renewed);

  const move = (to: string): void =>
    cluster.configure(({ nodes }) => ({ nodes: nodes.map((node) => ({ ...node, address: to })) }));
  move('192.0.2.1');
  t.match(await reload('--restart'), { status: 8, err: /nothing was changed: h1 has no address 192.0.2.1/ });
  move('127.0.0.2');
  t.match(await reload('--restart'), { status: 0 });
  t.match((await cluster.primary()).peers, Array(2).fill({ address: /^127\.0\.0\.2/, connected: true }));
  const pids = (await cluster.replicas()).map(({ pid }) => `pid=${pid},`);
  const listening = (await runLong('ss', ['-Hltnp'])).out
    .split('\n')
    .filter((line) => pids.some((pid) => line.includes(pid)));
  t.same(
    listening.map((line) => line.split(/\s+/)[3]).sort(),
    cluster.place.config.nodes.map((node) => `127.0.0.2:${node.port}`),
    'each member listens on its one port',
  );
  t.match(await cluster.down(), { status: 0 });
});

function handshakes(host: string, port: number, cluster: string, secret: Uint8Array): Promise<boolean> {
  const pskCallback = () => ({ psk: Buffer.from(secret), identity: bootstrapIdentity(cluster, secret) });
  const tls = { maxVersion: 'TLSv1.2', ciphers: 'ECDHE-PSK-CHACHA20-POLY1305' } as const;
  const socket = tlsConnect({ ...tls, host, port, pskCallback, checkServerIdentity: () => undefined });
  return once(socket, 'secureConnect')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.destroy());
}
