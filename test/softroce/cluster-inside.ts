/**
 * Runs in the soft-RoCE bed: the steps of test/support/fabric-cluster over verbs, each replica with a device of its
 * own, and what only RDMA can do wrong. Prints TAP; without tap, whose files take longer to read here than the
 * cluster takes to start.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { bedTimeouts } from '../../cluster/demo/rdma-bed.js';
import { readRdmaRetries } from '../../src/adapters/host/rdma-retries.js';
import { callDaemon } from '../../src/api/admin/client.js';
import { nodePaths } from '../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import type { Finding } from '../../src/lib/finding.js';
import { messageOf } from '../../src/lib/errors.js';
import { signal } from '../../src/lib/processes.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { waitUntil } from '../../src/lib/time.js';
import { type FabricBed, FabricCluster, fabricSteps, type Step } from '../support/fabric-cluster.js';
import { falcon, runLong } from '../support/live-cluster.js';
import { emulatedTiming } from './bed.js';
import { logTails } from './log-tails.js';
import { uses, witnessSteps } from './path-steps.js';

const patienceMs = 120_000;

let points = 0;
function point(ok: boolean, name: string): void {
  process.stdout.write(`${ok ? 'ok' : 'not ok'} ${++points} - ${name}\n`);
}
const comment = (text: string): void => void process.stdout.write(`# ${text.replaceAll('\n', '\n# ')}\n`);

const step: Step = async (name, body) => {
  const from = performance.now();
  try {
    await body();
  } catch (error) {
    comment(messageOf(error));
    point(false, name);
    throw error;
  }
  comment(`${name}: ${((performance.now() - from) / 1000).toFixed(1)} s`);
  point(true, name);
};

function run(...command: string[]): void {
  const [file = '', ...args] = command;
  const done = spawnSync(file, args, { encoding: 'utf8' });
  assert.equal(done.status, 0, `${command.join(' ')}: ${done.stderr}`);
}

/** A port of the bridge that joins the devices; its carrier stays, so the host cannot see that it is cut off. */
const rdmaPort = (node: number, state: 'on' | 'off'): void =>
  run('bridge', 'link', 'set', 'dev', `p${node + 1}`, 'state', state === 'on' ? '3' : '0');

/** A file here makes test/native/lost_pair.cc lose a queue pair of the node it is named after. */
const orders = mkdtempSync(join(tmpdir(), 'falcon-lost-'));
const native = process.env['FALCON_NATIVE'] ?? join(repositoryRoot, 'build/native');

const running: { directory: string; cluster: FabricCluster | null } = { directory: '', cluster: null };
const bed: FabricBed = {
  fabric: 'verbs',
  timing: emulatedTiming,
  patienceMs,
  cut: {
    off(node) {
      rdmaPort(node, 'off');
      assert.equal(running.cluster?.live.net('partition', `h${node + 1}`).status, 0);
    },
    on(node) {
      rdmaPort(node, 'on');
      assert.equal(running.cluster?.live.net('heal', `h${node + 1}`).status, 0);
    },
  },
  environment: (node) => ({ LD_PRELOAD: join(native, 'lost_pair.so'), FALCON_LOSE_PAIR: join(orders, node) }),
  configure(config, directory) {
    running.directory = directory;
    config['timeouts'] = bedTimeouts;
    // Here a write can wait a second for its acknowledgement, and so can an fsync.
    config['guard'] = { logSlowMs: 20_000 };
    config['verbs'] = { timeout: 17, retry: 5, trafficClass: 106, serviceLevel: 3 };
    // Where the emulated processors are few, a thread with realtime priority keeps the device's own work waiting.
    config['poll'] = { realtime: false };
    (config['nodes'] as Record<string, unknown>[]).forEach((node, i) => {
      node['rdma'] = { device: `rxe${i + 1}` };
      keepLogOnDisk(join(directory, `h${i + 1}`, 'wal'), `h${i + 1}`);
    });
  },
  async extra(_step, made) {
    running.cluster = made;
    await step('status names the port', () => namesThePort(made));
    await step('a backup whose RDMA link is cut falls back to tcp', () => cutOneLink(made));
    await step('a queue pair that its device has lost is replaced', () => loseOnePair(made));
    await step('doctor writes between the hosts of a running cluster', () => examine(made));
    await step('both backups take checkpoints at once', () => syncBoth(made));
    await step("the primary's device is removed, and returns", () => removeDevice(made));
    await step('all RDMA links go down, and come back', () => dropAllLinks(made));
    await step('a replica starts before its device and its link', () => startEarly(made));
  },
  comment,
};

/** What is written elsewhere here stays in memory. */
function keepLogOnDisk(wal: string, name: string): void {
  const out = process.env['SOFTROCE_OUT'];
  assert.ok(out !== undefined, 'SOFTROCE_OUT names a folder of the host');
  const target = mkdtempSync(join(out, name));
  rmSync(wal, { recursive: true });
  symlinkSync(target, wal);
}

async function namesThePort({ live }: FabricCluster): Promise<void> {
  for (const { index, link } of await live.replicas()) {
    const { rdma } = link;
    assert.ok(rdma !== null);
    assert.equal(rdma.device, `rxe${index + 1}`);
    assert.equal(rdma.gid, `::ffff:10.9.1.${index + 1}`);
    assert.equal(rdma.linkLayer, 'ethernet');
    assert.ok(rdma.mtuBytes >= 1024 && rdma.inlineBytes >= 128);
    assert.ok(rdma.signaled > 0 && rdma.signaled < rdma.posted);
    assert.ok(rdma.inlineFraction > 0.5, `${rdma.inlineFraction} inline`);
    // Devices of another network namespace have no counters in this one's sysfs.
    assert.equal(rdma.retries, null);
  }
  const told = readRdmaRetries('rxe1', 1);
  assert.ok(told !== null && 'completer_retry_err' in told, JSON.stringify(told));
}

/** The backup falls back to tcp, and returns to RDMA. The primary serves on meanwhile, in its view. */
async function cutOneLink(made: FabricCluster, whileCut?: (victim: ReplicaStatus) => void): Promise<void> {
  const primary = await made.primary();
  const victim = (await made.live.replicas()).find(({ role }) => role === 'backup');
  assert.ok(victim !== undefined);
  rdmaPort(victim.index, 'off');
  await uses(made, primary.node, victim.node, 'tcp');
  await made.goesOn(20);
  whileCut?.(victim);
  rdmaPort(victim.index, 'on');
  await allUseRdma(made);
  await made.goesOn(20);
  assert.equal((await made.primary()).view, primary.view, 'nobody was elected');
}

async function allUseRdma(made: FabricCluster): Promise<void> {
  await uses(made, 'h2', 'h1', 'verbs');
  await uses(made, 'h3', 'h1', 'verbs');
  await uses(made, 'h3', 'h2', 'verbs');
}

/** Its connection cannot be made with what peers were told of it, so they are told anew. */
async function loseOnePair(made: FabricCluster): Promise<void> {
  let log = '';
  let order = '';
  await cutOneLink(made, ({ node }) => {
    log = nodePaths(made.live.directory, node).log;
    order = join(orders, node);
    writeFileSync(order, '');
  });
  assert.ok(!existsSync(order), 'a queue pair was lost');
  const told = readFileSync(log, 'utf8')
    .split('\n')
    .filter((line) => line.includes('takes no receives'));
  assert.equal(told.length, 1, 'one was replaced, and the log says so');
  comment(told[0]!);
}

/** What `falcon doctor` finds for the pairs h1 h2, h1 h3 and h2 h3. */
async function writesByDoctor(directory: string): Promise<string[]> {
  const findings = JSON.parse((await falcon('doctor', directory, '--json')).out) as Finding[];
  const writes = findings.filter(({ what }) => what.startsWith('RDMA write'));
  for (const { what, found } of writes) comment(`${what}: ${found}`);
  return writes.map(({ state }) => state);
}

async function examine(made: FabricCluster): Promise<void> {
  assert.deepEqual(await writesByDoctor(made.live.directory), ['good', 'good', 'good']);
  await made.goesOn();
}

async function examineSmallMtu(): Promise<void> {
  run('ip', 'link', 'set', 'p3', 'mtu', '600');
  assert.deepEqual(await writesByDoctor(running.directory), ['good', 'bad', 'bad']);
}

/** Sessions that overlap use different lanes, each with a region of its own. */
async function syncBoth(made: FabricCluster): Promise<void> {
  const { node, peers } = await made.primary();
  const { adminSocket } = nodePaths(made.live.directory, node);
  const records = await Promise.all(
    peers.map(({ name }) => callDaemon(adminSocket, 'sync', { node: name }, { timeoutMs: patienceMs })),
  );
  for (const record of records) assert.ok(record.ok, JSON.stringify(record));
  await made.goesOn();
}

const linkIsDown = (made: FabricCluster, node: string, why: RegExp): Promise<void> =>
  made.becomes(node, `down with ${why}`, ({ link }) => why.test(link.rdma?.down ?? ''));

async function setDevice(index: number, verb: 'add' | 'delete'): Promise<void> {
  const more = verb === 'add' ? ['type', 'rxe', 'netdev', `h${index + 1}`] : [];
  const done = await runLong('rdma', ['link', verb, `rxe${index + 1}`, ...more]);
  assert.equal(done.status, 0, done.err);
}

async function rejoins(made: FabricCluster, node: string): Promise<void> {
  const { commitOp } = await made.primary();
  await made.becomes(
    node,
    'a member with a ready guest',
    (one) =>
      one.commitOp > commitOp &&
      one.guest.state === 'ready' &&
      one.peers.every(({ state }) => state === 'up'),
  );
  await made.goesOn();
}

/** Nothing here restarts a daemon, and the judges refuse a second boot of the guest. */
async function removeDevice(made: FabricCluster): Promise<void> {
  const { node, index, peers } = await made.primary();
  await setDevice(index, 'delete');
  await linkIsDown(made, node, /no RDMA device is called/);
  for (const { name } of peers) await uses(made, node, name, 'tcp');
  await made.goesOn();
  assert.equal((await made.live.replica(node)).guest.state, 'ready');
  await setDevice(index, 'add');
  await allUseRdma(made);
  await rejoins(made, node);
  await syncBoth(made);
}

async function dropAllLinks(made: FabricCluster): Promise<void> {
  const hosts = [1, 2, 3];
  for (const i of hosts) run('ip', 'link', 'set', `p${i}`, 'down');
  for (const i of hosts) await linkIsDown(made, `h${i}`, /is not active/);
  const { node, peers } = await made.primary();
  for (const { name } of peers) await uses(made, node, name, 'tcp');
  await made.goesOn();
  for (const i of hosts) run('ip', 'link', 'set', `p${i}`, 'up');
  await allUseRdma(made);
  for (const i of hosts) await rejoins(made, `h${i}`);
}

async function startEarly(made: FabricCluster): Promise<void> {
  const { node, index, pid } = (await made.live.replicas()).find(({ role }) => role === 'backup')!;
  signal(pid, 'SIGKILL');
  await setDevice(index, 'delete');
  run('ip', 'link', 'set', `p${index + 1}`, 'down');
  // A client and status requests would take the emulated CPUs from the daemon that starts.
  await made.rest();
  made.launch(node);
  const { pidFile } = nodePaths(made.live.directory, node);
  const runs = (): boolean => Number(readFileSync(pidFile, 'utf8')) !== pid;
  assert.ok(await waitUntil(runs, { timeoutMs: patienceMs, everyMs: 500 }), 'the daemon starts');
  made.keepAsking();
  await linkIsDown(made, node, /no RDMA device is called/);
  await setDevice(index, 'add');
  await linkIsDown(made, node, /is not active/);
  run('ip', 'link', 'set', `p${index + 1}`, 'up');
  await allUseRdma(made);
  await rejoins(made, node);
}

const teardowns: (() => void)[] = [];
const tidy = { teardown: (handler: () => void): void => void teardowns.unshift(handler) };

async function startWithWitness(): Promise<FabricCluster> {
  running.cluster = await FabricCluster.start(tidy, {
    ...bed,
    configure(config, directory) {
      bed.configure?.(config, directory);
      (config['nodes'] as Record<string, unknown>[])[2]!['vm'] = false;
    },
  });
  return running.cluster;
}

let failed = false;
try {
  if (process.argv[2] === 'witness') {
    await setDevice(2, 'delete');
    await witnessSteps(step, await startWithWitness(), (state) => rdmaPort(0, state));
  } else {
    await fabricSteps(step, tidy, bed);
    await step('doctor finds a switch port with a small MTU, in a stopped cluster', examineSmallMtu);
  }
} catch (error) {
  failed = true;
  const { cluster, directory } = running;
  comment(error instanceof Error ? (error.stack ?? error.message) : String(error));
  for (const one of (await cluster?.live.replicas()) ?? []) {
    const { node, role, view, gate, lastOp, commitOp, guest, peers } = one;
    comment(JSON.stringify({ node, role, view, gate, lastOp, commitOp, guest, peers }));
  }
  logTails(directory).forEach(comment);
}
process.stdout.write(`1..${points}\n`);
rmSync(orders, { recursive: true });
for (const handler of teardowns) handler();
process.exit(failed ? 1 : 0);
