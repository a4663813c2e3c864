/** make bench-bulk: the rate of an initial sync, beside a plain copy. See docs/performance.md. */
import { execFileSync, spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { outputOf } from '../../cluster/chaos/programs.js';
import { table } from '../../cluster/reference/markdown.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { FalconError } from '../../src/lib/errors.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../../test/support/directory.js';
import { LiveCluster } from '../../test/support/live-cluster.js';
import { withProtection } from '../../test/support/steps/bed.js';
import { runBenchmark } from '../run-benchmark.js';
import type { Copied } from './copy.js';

interface Flow {
  readonly bytes: number;
  readonly ms: number;
  readonly senderCpuMs: number;
  readonly receiverCpuMs: number;
}

interface Pair {
  readonly cluster: LiveCluster;
  readonly primary: ReplicaStatus;
  readonly backup: ReplicaStatus;
}

const interrupt = new Interrupt();
/** Until the guest has filled its memory. */
const fillMs = 10_000;

/** Of the data path's threads. The event loop of a new process would add the start of Node.js. */
function cpuMs({ pid }: ReplicaStatus): number {
  const tasks = readdirSync(`/proc/${pid}/task`).map((tid) => `/proc/${pid}/task/${tid}`);
  return tasks
    .filter((task) => readFileSync(`${task}/comm`, 'utf8').startsWith('falcon-'))
    .reduce((sum, task) => sum + Number.parseInt(readFileSync(`${task}/schedstat`, 'utf8')) / 1e6, 0);
}

function buildGuest(cwd: string): string {
  const source = join(repositoryRoot, 'bench/bulk/guest.S');
  execFileSync('as', ['--32', '-o', 'kernel.o', source], { cwd });
  execFileSync('ld', ['-m', 'elf_i386', '-n', '-Ttext=0x100000', '-o', 'kernel', 'kernel.o'], { cwd });
  return join(cwd, 'kernel');
}

/** The third host is a witness, so that one link carries everything. */
async function withPair<T>(use: (pair: Pair) => Promise<T>): Promise<T> {
  const cleanups: (() => unknown)[] = [];
  const scope = { teardown: (one: () => unknown): void => void cleanups.push(one) };
  try {
    const kernel = buildGuest(temporaryDirectory(scope));
    const cluster = await LiveCluster.init(scope, '--fabric', 'tcp', '--memory', '1G', '--kernel', kernel);
    cluster.configure(({ nodes, vm }) => ({
      nodes: nodes.map((node, at) => ({ ...node, vm: at < 2 })),
      vm: { ...vm, ready: 'started', readyAfterMs: fillMs, backups: 'passive' },
    }));
    const { status, err } = await cluster.up();
    if (status !== 0) throw new FalconError('START_FAILED', err);
    const primary = await withProtection(cluster);
    const backup = await cluster.replica(cluster.place.config.nodes[1 - primary.index]!.name);
    interrupt.check();
    return await use({ cluster, primary, backup });
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
}

async function plainCopy({ cluster, primary, backup }: Pair): Promise<Flow> {
  const { nodes } = cluster.place.config;
  const end = ({ index }: ReplicaStatus, role: string): string[] => [
    ...['netns', 'exec', nodes[index]!.netns!, process.execPath],
    ...[join(repositoryRoot, 'dist/bench/bulk/copy.js'), role, nodes[primary.index]!.address],
  ];
  const sender = spawn('ip', end(primary, 'send'), { stdio: ['ignore', 'pipe', 'inherit'] });
  try {
    const lines = createInterface({ input: sender.stdout })[Symbol.asyncIterator]();
    await lines.next();
    const received = JSON.parse(await outputOf(['ip', ...end(backup, 'receive')])) as Copied;
    const sent = JSON.parse(String((await lines.next()).value)) as Copied;
    return { ...received, senderCpuMs: sent.cpuMs, receiverCpuMs: received.cpuMs };
  } finally {
    sender.kill();
  }
}

async function initialSync({ cluster, primary, backup }: Pair): Promise<Flow> {
  await cluster.kill(backup);
  const before = cpuMs(primary);
  await cluster.up('--node', backup.node);
  const { sync } = await withProtection(cluster);
  const record = sync.last.findLast(({ ok, reason }) => ok && reason === 'fill')!;
  const receiverCpuMs = cpuMs(await cluster.replica(backup.node));
  return { bytes: record.bytes, ms: record.durationMs, senderCpuMs: cpuMs(primary) - before, receiverCpuMs };
}

function rowOf(name: string, flow: Flow, plain: Flow): string[] {
  const rate = ({ bytes, ms }: Flow): number => (8 * bytes) / ms / 1e6;
  const nsPerByte = [flow.senderCpuMs, flow.receiverCpuMs].map((ms) => (ms * 1e6) / flow.bytes);
  const figures = [rate(flow), rate(flow) / rate(plain), ...nsPerByte, 16 / Math.max(...nsPerByte)];
  return [name, ...figures.map((figure) => figure.toFixed(2))];
}

async function main(): Promise<void> {
  const [plain, sync] = await withPair(
    async (pair) => [await plainCopy(pair), await initialSync(pair)] as const,
  );
  const flows = {
    'Plain copy': plain,
    'Initial sync': sync,
  };
  const head = ['Transfer', 'Gb/s', 'Of plain', "Sender's CPU, ns/B", "Receiver's", 'Gb/s from two cores'];
  const rows = Object.entries(flows).map(([name, flow]) => rowOf(name, flow, plain));
  process.stdout.write(`${table(head, rows)}\n`);
}

await runBenchmark('bench-bulk', interrupt, main);
