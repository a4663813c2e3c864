/** make bench-size: the pause of a checkpoint under KVM, by the guest's memory and vCPUs. See docs/performance.md. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { table } from '../tools/reference/markdown.js';
import { measureSizes } from '../test/kvm/run-size.js';
import type { SizeReport } from '../test/kvm/size-inside.js';
import { median } from './statistics.js';

const machines = [
  ...[1, 64, 512].map((gibibytes) => ({ gibibytes, cpus: 1 })),
  ...[8, 64].map((cpus) => ({ gibibytes: 1, cpus })),
];
const checkpoints = 100;

function rowOf({ gibibytes, cpus, pausesUs, ioctls }: SizeReport, smallest: SizeReport): string[] {
  const { 0: running = 0, ...idle } = ioctls.vcpus;
  const pauseUs = median(pausesUs);
  const ratio = (pauseUs / median(smallest.pausesUs)).toFixed(2);
  const others = Object.values(idle).reduce((sum, count) => sum + count, 0);
  return [gibibytes, cpus, (pauseUs / 1000).toFixed(2), ratio, ioctls.vm.length, running, others].map(String);
}

const directory = mkdtempSync(join(tmpdir(), 'falcon-bench-'));
try {
  const reports = await measureSizes(directory, { machines, checkpoints });
  const head = ['GiB', 'vCPUs', 'Pause, ms', 'Times the first', 'ioctls: VM', 'running vCPU', 'idle vCPUs'];
  const rows = reports.map((report) => rowOf(report, reports[0]!));
  process.stdout.write(`${table(head, rows)}\n`);
} finally {
  rmSync(directory, { recursive: true, force: true });
}
