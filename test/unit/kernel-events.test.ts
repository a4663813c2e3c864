/** Lines as kernels write them: from reports in public trackers, and from the soft-RoCE bed's kernel. */
import t from 'tap';

import { fromLog, fromTrace } from '../../src/guard/kernel-events.js';
import type { Observation } from '../../src/guard/types.js';
import { HealthCore } from '../../src/health/core.js';
import type { HealthEffect } from '../../src/health/types.js';
import { clusterFrom, healthOptions } from '../scenario/health-bench.js';

const used = (device: string): boolean => ['sda', 'nvme0', 'nvme0n1', '0000:02:00.0'].includes(device);

const logged: readonly (readonly [text: string, severity: string | null])[] = [
  ['Memory failure: 0x12345: recovery action for dirty LRU page: Recovered', 'recoverable'],
  ['Memory failure: 0x12345: recovery action for reserved kernel page: Failed', 'fatal'],
  ['EDAC MC0: 1 CE memory read error on CPU_SrcID#0_Ha#0_Chan#1_DIMM#0 (channel:1 slot:0)', 'corrected'],
  ['EDAC MC0: 1 UE memory read error on CPU_SrcID#0_Ha#0_Chan#1_DIMM#0 (channel:1 slot:0)', 'fatal'],
  ['pcieport 0000:00:1c.0: AER: Corrected error message received from 0000:00:1c.0', 'corrected'],
  [
    'pcieport 0000:00:1c.0: AER: Uncorrectable (Non-Fatal) error message received from 0000:02:00.0',
    'recoverable',
  ],
  ['pcieport 0000:00:1c.0: AER: Uncorrectable (Fatal) error message received from 0000:02:00.0', 'fatal'],
  ['mce: [Hardware Error]: Machine check: Processor context corrupt', 'fatal'],
  ['mce: [Hardware Error]: CPU 0: Machine Check: 0 Bank 4: b200000000010005', 'fatal'],
  ['mce: [Hardware Error]: CPU 1: Machine Check Exception: 5 Bank 1: bc00000000010092', 'recoverable'],
  ['mce: [Hardware Error]: CPU 0: Machine Check: 0 Bank 4: 9c00000000010092', 'corrected'],
  // Of corrected ones too: the trace says what they were.
  ['mce: [Hardware Error]: Machine check events logged', null],
  ['watchdog: BUG: soft lockup - CPU#1 stuck for 22s! [kworker/1:2:215]', 'recoverable'],
  ['rcu: INFO: rcu_preempt self-detected stall on CPU', 'recoverable'],
  ['I/O error, dev sda, sector 2048 op 0x1:(WRITE) flags 0x800 phys_seg 1 prio class 2', 'recoverable'],
  ['nvme nvme0: controller is down; will reset: CSTS=0xffffffff, PCI_STATUS=0xffff', 'recoverable'],
  ['CPU3: Package temperature above threshold, cpu clock throttled (total events = 1)', 'recoverable'],
  ['CPU3: Core temperature is above threshold, cpu clock is throttled (total events = 9)', 'recoverable'],
  ['thermal thermal_zone0: acpitz: critical temperature reached', 'recoverable'],
  ['NMI watchdog: Watchdog detected hard LOCKUP on cpu 2', 'recoverable'],
  ['watchdog: Watchdog detected hard LOCKUP on cpu 2', 'recoverable'],
  ['{1}[Hardware Error]: event severity: recoverable', 'recoverable'],
  ['[Hardware Error]: Deferred error, no action required.', 'recoverable'],
  [
    'ice 0000:02:00.0: PCIe Bus Error: severity=Uncorrected (Non-Fatal), type=Transaction Layer',
    'recoverable',
  ],
  ['critical medium error, dev nvme0c1n1, sector 8 op 0x0:(READ) flags 0x0', 'recoverable'],
  ['device offline error, dev sda, sector 8 op 0x1:(WRITE) flags 0x0', 'recoverable'],
  ['critical target error, dev sda, sector 8 op 0x3:(DISCARD) flags 0x0', null],
  ['I/O error, dev sr0, sector 0 op 0x0:(READ) flags 0x0', null],
  ['nvme nvme1: Device not ready; aborting reset, CSTS=0x1', null],
  // The name of a process.
  ['EDAC x: 1 UE [77]: segfault at 0', null],
  ['EDAC MC0: 1 UE [77]: segfault at 0 ip 1 sp 2 error 4', null],
  ['eth0: renamed from veth12', null],
  ['Memory failure', null],
];

t.test('records of the kernel log', (t) => {
  for (const [text, severity] of logged)
    t.equal(fromLog(`3,100,5000,-;${text}`, used)?.severity ?? null, severity, text);
  const text = logged[0]![0];
  // Facility 1: a program has written this.
  t.equal(fromLog(`11,100,5000,-;${text}`), null, 'programs can write there too');
  for (const bad of ['', ';', 'x', '3,1', `-3,1,1;${text}`]) t.equal(fromLog(bad), null, bad);
  t.end();
});

const before = '          <idle>-0       [000] dNh..  1234.567890: ';
const record = (status: string): string =>
  `${before}mce_record: CPU: 0, MCGc/s: 1000c14/0, MC4: ${status}, IPID: 0000000000000000, ADDR/MISC/SYND: 0/0/0`;
const traced: readonly (readonly [line: string, severity: string | null])[] = [
  [record('9c00000000010092'), 'corrected'],
  [record('bc00000000010092'), 'recoverable'],
  [record('be00000000010092'), 'fatal'],
  [record('0000000000000000'), null],
  [`${before}mc_event: 1 Corrected error: memory read on DIMM_A1 (mc: 0 location: 0:0)`, 'corrected'],
  [`${before}mc_event: 1 Fatal error: memory read on DIMM_A1 (mc: 0 location: 0:0)`, 'fatal'],
  [`${before}aer_event: 0000:00:02.0 PCIe Bus Error: severity=Corrected, Receiver Error`, 'corrected'],
  [`${before}aer_event: 0000:00:02.0 PCIe Bus Error: severity=Fatal, Malformed TLP`, 'fatal'],
  [`${before}memory_failure_event: pfn 0x1234: recovery action for dirty LRU page: Recovered`, 'recoverable'],
  [`${before}sched_switch: prev_comm=bash`, null],
  ['CPU:0 [LOST 12 EVENTS]', null],
];

t.test('lines of a trace', (t) => {
  for (const [line, severity] of traced) t.equal(fromTrace(line)?.severity ?? null, severity, line.trim());
  t.end();
});

type Heard = Observation | null;
const log = (text: string): Heard => fromLog(`3,1,1,-;${text}`, used);

/** What a primary with two good backups decides. A number lets so many milliseconds pass. */
function decisions(...events: (Heard | number)[]): string {
  const core = new HealthCore({ ...healthOptions, correctedWindowMs: 3_600_000, forgetMs: 600_000 });
  const out: HealthEffect[] = [];
  let now = 0;
  core.step(now, { type: 'surveyed', cluster: clusterFrom(['serves', 'whole', 'fit=0,2']) }, out);
  for (const event of events) {
    if (typeof event === 'number') now += event;
    else if (event !== null) core.step(now, { type: 'observed', observation: event }, out);
  }
  return out.flatMap((effect) => (effect.type === 'decided' ? [effect.decision] : [])).join(' ');
}

t.test('an error counts once, however many channels report it', (t) => {
  const edac = (count: number): Heard => log(`EDAC MC0: ${count} CE memory read error on A1 (channel:0)`);
  const mce = fromTrace(record('9c00000000010092'));
  const one = [mce, fromTrace(`${before}mc_event: 1 Corrected error: on A1 (mc:0)`), edac(1)];
  t.equal(decisions(...one, ...one), 'note note');
  t.equal(decisions(...one, ...one, ...one), 'note note leave');
  t.equal(decisions(mce, mce, 60_000, edac(2)), 'note note', 'a late channel');
  t.equal(decisions(mce, mce, 600_000, edac(1)), 'note note leave', 'a later error');
  t.equal(decisions(mce, mce, 3_600_001, mce), 'note note note', 'outside the window');
  t.equal(decisions(edac(5000)), 'leave');
  t.equal(decisions(log('Memory failure: 0x12: recovery action for already poisoned page: Failed')), 'note');
  t.end();
});

t.test('PCIe errors count only for devices in use', (t) => {
  const aer = (level: string, device: string): Heard[] => [
    log(`pcieport 0000:00:01.0: AER: Multiple ${level} error message received from ${device}`),
    log(`ice ${device}: PCIe Bus Error: severity=${level}, type=Physical Layer, (Receiver ID)`),
  ];
  t.equal(decisions(...aer('Correctable', '0000:02:00.0')), 'note');
  t.match(decisions(...aer('Uncorrected (Fatal)', '0000:02:00.0')), /^freeze/);
  t.equal(decisions(...aer('Uncorrected (Fatal)', '0000:05:00.0')), 'note');
  t.end();
});
