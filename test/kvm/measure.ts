// The part of the KVM tests that needs /dev/kvm: `node measure.js PLAN` prints a Report, which run.ts judges.
import { type ClockSteps, type Failover, measureFailover, measureSteps } from './measure-clock.js';
import { measureMemory, type MemoryReport } from './measure-memory.js';
import { measureStops, type StopsReport } from './measure-stops.js';
import { Pair } from './pair.js';
import type { PairQemu } from './probe-guest.js';
import { step } from './progress.js';

export interface Plan {
  readonly initrd: string;
  readonly unrunnable: string;
  /** interrupt-shadow.c, built. */
  readonly backupPreload: string;
  /** Before the failover, and the guest's clock source during them. */
  readonly checkpoints: number;
  readonly source: 'kvm-clock' | 'tsc';
  readonly qemu?: PairQemu | undefined;
}

export interface Report {
  readonly memory: MemoryReport;
  readonly steps: readonly ClockSteps[];
  readonly failover: Failover;
  readonly stops: StopsReport;
}

const plan = JSON.parse(process.argv[2] ?? '') as Plan;
const teardowns: (() => void | Promise<void>)[] = [];
const scope = { teardown: (handler: (typeof teardowns)[number]) => void teardowns.unshift(handler) };

try {
  const stops = await step('stops', () => measureStops(scope, plan.unrunnable));
  const pair = new Pair(scope, plan.initrd, plan.qemu, plan.backupPreload);
  await step('boot', () => pair.start());
  const report: Report = {
    stops,
    memory: await step('memory', () => measureMemory(pair)),
    steps: [
      await step('tsc', () => measureSteps(pair, 'tsc')),
      await step('kvm-clock', () => measureSteps(pair, 'kvm-clock')),
    ],
    failover: await step('failover', () => measureFailover(pair, plan.source, plan.checkpoints)),
  };
  process.stdout.write(`${JSON.stringify(report)}\n`);
} finally {
  for (const teardown of teardowns) await teardown();
}
