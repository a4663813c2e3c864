/** The part of numa.test.ts that runs on two NUMA nodes: `node numa-inside.js KERNEL` prints its results as one line of JSON. */
import { execFileSync } from 'node:child_process';
import {
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  readSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';

import { type HostFacts, numaFacts } from '../../src/adapters/host-facts.js';
import { bounds } from '../../src/lib/bounds.js';
import { until } from '../qemu/lines.js';
import { ProbeGuest, RAM_BYTES } from './probe-guest.js';
import { step } from './progress.js';

export interface Reading {
  /** Of the pages that the guest only read, those in the dirty log. */
  readonly dirty: number;
  /** Of the guest's RAM, as /proc/PID/numa_maps shows it. */
  readonly policy: string;
}

export interface NumaResults {
  readonly ramfs: Reading;
  readonly tmpfs: Reading;
  readonly falcon: Reading;
  readonly numa: HostFacts['numa'];
}

/** As in reader.S. */
const [firstPage, endPage, roundsAddress] = [4096, 8192, 0x200000];
const waitMs = 120_000;
const kernel = process.argv[2]!;

function roundsIn(ramPath: string): number {
  const [file, word] = [openSync(ramPath, 'r'), Buffer.alloc(4)];
  readSync(file, word, 0, word.length, roundsAddress);
  closeSync(file);
  return word.readUInt32LE();
}

function scansOf(pid: number): number {
  return Number(/numa_scan_seq\s*:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/sched`, 'utf8'))?.[1]);
}

function plainFileOn(type: string): string {
  const directory = mkdtempSync('/tmp/numa-');
  execFileSync('mount', ['-t', type, type, directory]);
  const path = join(directory, 'guest.ram');
  writeFileSync(path, '');
  truncateSync(path, RAM_BYTES + bounds.ramTrailerBytes);
  return path;
}

async function readDuringScans(options: { ramPath?: string }): Promise<Reading> {
  const teardowns: (() => void | Promise<void>)[] = [];
  const guest = new ProbeGuest({ teardown: (handler) => void teardowns.unshift(handler) }, kernel, {
    ...options,
    kernel,
  });
  const untilTwoMore = (what: string, count: () => number): Promise<void> => {
    const before = count();
    return until(what, async () => count() >= before + 2, waitMs);
  };
  try {
    await guest.qmp.execute('cont');
    await untilTwoMore('the guest reads', () => roundsIn(guest.ramPath));
    // Starting the log drops KVM's mappings too, so the first rounds do not count.
    await guest.qmp.execute('falcon-dirty-start');
    await untilTwoMore('the guest reads', () => roundsIn(guest.ramPath));
    await guest.collect();
    await untilTwoMore('the kernel scans QEMU', () => scansOf(guest.pid));
    await untilTwoMore('the guest reads', () => roundsIn(guest.ramPath));
    const maps = readFileSync(`/proc/${guest.pid}/numa_maps`, 'utf8').split('\n');
    return {
      dirty: (await guest.collect()).filter((page) => page >= firstPage && page < endPage).length,
      policy: maps.find((line) => line.includes(guest.ramPath))?.split(' ')[1] ?? 'not mapped',
    };
  } finally {
    for (const teardown of teardowns) await teardown();
  }
}

// A scan comes every 1 to 60 s otherwise.
for (const name of ['scan_delay_ms', 'scan_period_min_ms', 'scan_period_max_ms'])
  writeFileSync(`/sys/kernel/debug/sched/numa_balancing/${name}`, '200');
writeFileSync('/sys/kernel/debug/sched/numa_balancing/scan_size_mb', '2048');

const results: NumaResults = {
  ramfs: await step('ramfs', () => readDuringScans({ ramPath: plainFileOn('ramfs') })),
  tmpfs: await step('tmpfs', () => readDuringScans({ ramPath: plainFileOn('tmpfs') })),
  falcon: await step('falcon', () => readDuringScans({})),
  numa: numaFacts(),
};
process.stdout.write(`${JSON.stringify(results)}\n`);
