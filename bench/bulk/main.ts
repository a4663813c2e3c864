/** make bench-bulk: the rates of an initial sync and of a comparison of whole disks. See docs/performance.md. */
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { outputOf } from '../../test/chaos/programs.js';
import { table } from '../../tools/reference/markdown.js';
import type { ReplicaStatus, SyncRecord } from '../../src/api/admin/status.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { runBenchmark } from '../run-benchmark.js';
import { choices, integer, otherCheckout } from '../services/options.js';
import { median } from '../statistics.js';
import type { Copied } from './copy.js';
import { Pair } from './pair.js';

interface Flow {
  readonly bytes: number;
  readonly ms: number;
  readonly senderCpuMs: number;
  readonly receiverCpuMs: number;
}

/** By the name of the transfer. */
type Flows = Record<string, Flow>;

const interrupt = new Interrupt();
const diskMiB = 2048;
const roundTripMs = 5;

/** Of the data path's threads. The event loop of a new process would add the start of Node.js. */
function cpuMs({ pid }: ReplicaStatus): number {
  const tasks = readdirSync(`/proc/${pid}/task`).map((tid) => `/proc/${pid}/task/${tid}`);
  return tasks
    .filter((task) => readFileSync(`${task}/comm`, 'utf8').startsWith('falcon-'))
    .reduce((sum, task) => sum + Number.parseInt(readFileSync(`${task}/schedstat`, 'utf8')) / 1e6, 0);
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

async function resync(pair: Pair, bytesOf: (record: SyncRecord) => number): Promise<Flow> {
  const before = cpuMs(pair.primary);
  const record = await pair.restartBackup();
  const senderCpuMs = cpuMs(pair.primary) - before;
  return { bytes: bytesOf(record), ms: record.durationMs, senderCpuMs, receiverCpuMs: cpuMs(pair.backup) };
}

function syncMemory(checkout: string): Promise<Flows> {
  return Pair.with({ checkout, fillMiB: 768, diskMiB: 0 }, async (pair) => {
    const plain = await plainCopy(pair);
    await pair.killBackup();
    return { 'Plain copy': plain, 'Initial sync': await resync(pair, ({ bytes }) => bytes) };
  });
}

function compareDisks(checkout: string): Promise<Flows> {
  return Pair.with({ checkout, fillMiB: 1, diskMiB }, async (pair) => {
    await pair.killBackup();
    // Without its history the host cannot tell what has changed.
    rmSync(join(pair.cluster.directory, pair.backup.node, 'disk-history'), { force: true });
    pair.delayBackup(roundTripMs);
    return { 'Comparison of disks': await resync(pair, () => diskMiB * 2 ** 20) };
  });
}

const cases = { memory: syncMemory, disks: compareDisks };

function rowOf([name, flows]: [string, Flow[]]): string[] {
  const rates = flows.map(({ bytes, ms }) => (8 * bytes) / ms / 1e6);
  const nsPerByte = (side: 'senderCpuMs' | 'receiverCpuMs'): number =>
    median(flows.map((flow) => (flow[side] * 1e6) / flow.bytes));
  const figures = [median(rates), nsPerByte('senderCpuMs'), nsPerByte('receiverCpuMs')];
  return [name, ...figures.map((one) => one.toFixed(2)), rates.map((one) => one.toFixed(2)).join(' ')];
}

async function main(): Promise<void> {
  const against = otherCheckout(process.env['AGAINST'] ?? '');
  const runs = integer(process.env, 'RUNS', against === null ? 1 : 3, 1, 99);
  const builds = Object.entries({
    '': repositoryRoot,
    ...(against !== null && { ', other build': against }),
  });
  const seen: Record<string, Flow[]> = {};
  for (const name of choices(process.env, 'CASES', ['memory', 'disks'] as const)) {
    for (let run = 0; run < runs; run++) {
      for (const [label, checkout] of builds) {
        interrupt.check();
        for (const [transfer, flow] of Object.entries(await cases[name](checkout)))
          (seen[`${transfer}${label}`] ??= []).push(flow);
      }
    }
  }
  const head = ['Transfer', 'Gb/s', "Sender's CPU, ns/B", "Receiver's", 'Runs'];
  process.stdout.write(`${table(head, Object.entries(seen).map(rowOf))}\n`);
}

await runBenchmark('bench-bulk', interrupt, main);
