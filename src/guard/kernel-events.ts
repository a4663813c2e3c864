/**
 * Parses the kernel's reports of hardware errors. The formats are those of Linux 6.1 and 6.12: Documentation/ABI/testing/dev-kmsg for log
 * records, include/ras/ras_event.h and include/trace/events/mce.h for trace events. Patterns are anchored, because the kernel also logs text
 * that users choose, such as process names.
 */
import type { Observation, Severity } from './types.js';

/** Whether the VM depends on a device: `sda`, `nvme0`, or a PCI address. */
export type DependsOn = (device: string) => boolean;

type Report = Omit<Observation, 'source' | 'scope' | 'detail'>;
type Judge = (groups: readonly string[], dependsOn: DependsOn) => Report | null;
type Rule = readonly [pattern: RegExp, judge: Severity | Judge];

/** Machine checks and EDAC report the same errors. */
export const cpuAndMemory = 'CPU and memory';

const logged: readonly Rule[] = [
  [/^Memory failure: (\w+): recovery action for (.*): (\w+)$/, failedPage('log')],
  [/^EDAC MC\d+: (\d+) (CE|UE) (?!\[)/, memoryController('EDAC log')],
  [
    /^mce: \[Hardware Error\]: CPU \d+: Machine Check[^:]*: \w+ Bank \d+: ([0-9a-f]{1,16})$/,
    machineCheck('MCE log'),
  ],
  [/^mce: \[Hardware Error\]: Machine check: /, 'fatal'],
  [/^\[Hardware Error\]: Corrected error/, decodedByAmd('corrected')],
  [/^\[Hardware Error\]: (?:Uncorrected, software|Deferred error)/, decodedByAmd('recoverable')],
  [/^\[Hardware Error\]: System Fatal error/, 'fatal'],
  [/^\{\d+\}\[Hardware Error\]: event severity: fatal/, 'fatal'],
  // The firmware's heading names no device. The kernel passes the error on to AER, EDAC or memory failure handling, where it counts.
  [
    /^\{\d+\}\[Hardware Error\]: event severity: (corrected|recoverable)/,
    ([severity]) => ({ severity: severity as Severity, advisory: true }),
  ],
  [
    /^\S+ \S+: AER: (?:Multiple )?(.*) error (?:message received from|received:) (\S+)$/,
    ([level = '', device = ''], dependsOn) => pcie('root port')([device, level], dependsOn),
  ],
  [/^\S+ (\S+): (?:AER: )?PCIe Bus Error: severity=([^,]+)/, pcie('log')],
  [
    /^(?:I\/O|critical (?:medium|target|space allocation)|timeout|recoverable transport|protection|device offline) error, dev ([^,]+), sector \d+ op \w+:\((\w+)\)/,
    storage,
  ],
  [/^nvme (nvme\d+): (?:controller is down|Device not ready)/, storage],
  [/^(?:NMI )?watchdog: (?:BUG: soft lockup|Watchdog detected hard LOCKUP)/, 'recoverable'],
  [/^rcu: INFO: rcu_\w+ (?:self-)?detected stall/, 'recoverable'],
  [/^CPU\d+: \w+ temperature (?:is )?above threshold/, 'recoverable'],
  [/^thermal thermal_zone\d+: .*critical temperature reached/, 'recoverable'],
];

const traced: readonly Rule[] = [
  [/^mce_record: .*?\bMC\d+: ([0-9a-f]{1,16})\b/, machineCheck('MCE trace')],
  [/^mc_event: (\d+) (Corrected|Uncorrected|Deferred|Fatal) error/, memoryController('EDAC trace')],
  [/^aer_event: (\S+) PCIe Bus Error: severity=([^,]+)/, pcie('trace')],
  [/^memory_failure_event: pfn (\w+): recovery action for (.*): (\w+)$/, failedPage('trace')],
];

const noDevice: DependsOn = () => false;

/** A record of /dev/kmsg: `priority,sequence,time,flags;text`. Records that programs have written are ignored. */
export function fromLog(record: string, dependsOn = noDevice): Observation | null {
  const [, priority = '', text = ''] = /^(\d+),[^;]*;(.*)/.exec(record) ?? [];
  // The facility is above the three bits of the level; the kernel's own is 0.
  if (Number(priority) >> 3 !== 0) return null;
  const detail = text.trim();
  const report = judged(logged, detail, dependsOn);
  return report === null ? null : { source: 'kernel log', scope: 'host', detail, ...report };
}

/** A line of a trace: `task [cpu] flags time: event: fields`. */
export function fromTrace(line: string, dependsOn = noDevice): Observation | null {
  const [, event = '', fields = ''] = /\[\d+\] \S+ +[\d.]+: (\w+): (.*)/.exec(line.trim()) ?? [];
  const report = judged(traced, `${event}: ${fields}`, dependsOn);
  const detail = event === 'mce_record' ? `machine check: ${fields}` : fields;
  return report === null ? null : { source: 'kernel trace', scope: 'host', detail, ...report };
}

function judged(rules: readonly Rule[], text: string, dependsOn: DependsOn): Report | null {
  for (const [pattern, judge] of rules) {
    const match = pattern.exec(text);
    if (match !== null)
      return typeof judge === 'string' ? { severity: judge } : judge(match.slice(1), dependsOn);
  }
  return null;
}

function failedPage(channel: string): Judge {
  return ([page = '', kind = '', result]) => {
    // Linux 6.12 reports each further access to a page that it has already taken out of use as "Failed".
    if (kind.startsWith('already poisoned')) return { severity: 'recoverable', advisory: true };
    return {
      severity: result === 'Failed' ? 'fatal' : 'recoverable',
      errors: { part: page, channel, count: 1 },
    };
  };
}

const edacSeverities: Readonly<Record<string, Severity>> = {
  CE: 'corrected',
  Corrected: 'corrected',
  UE: 'fatal',
  Fatal: 'fatal',
};

function memoryController(channel: string): Judge {
  return ([count, kind = '']) => ({
    severity: edacSeverities[kind] ?? 'recoverable',
    // Drivers pass on the hardware's counter, which may read 0.
    errors: { part: cpuAndMemory, channel, count: Math.max(1, Number(count)) },
  });
}

const validBit = 63n;
const uncorrectedBit = 61n;
const corruptBit = 57n;

/** By the bits of the bank's status register, in hexadecimal: Intel's and AMD's manuals have them alike. */
function machineCheck(channel: string): Judge {
  return ([digits = '0']) => {
    const status = BigInt(`0x${digits}`);
    const has = (bit: bigint): boolean => ((status >> bit) & 1n) === 1n;
    if (!has(validBit)) return null;
    const severity = !has(uncorrectedBit) ? 'corrected' : has(corruptBit) ? 'fatal' : 'recoverable';
    return { severity, errors: { part: cpuAndMemory, channel, count: 1 } };
  };
}

function decodedByAmd(severity: Severity): Judge {
  return () => ({ severity, errors: { part: cpuAndMemory, channel: 'AMD decoder', count: 1 } });
}

function pcie(channel: string): Judge {
  return ([device = '', level = ''], dependsOn) => {
    const isFatal = level === 'Fatal' || level.endsWith('(Fatal)');
    const severity = level.startsWith('Correct') ? 'corrected' : isFatal ? 'fatal' : 'recoverable';
    return { severity, advisory: !dependsOn(device), errors: { part: device, channel, count: 1 } };
  };
}

/** Healthy disks refuse these. */
const optionalOperations = ['DISCARD', 'WRITE_ZEROES', 'SECURE_ERASE'];

function storage([device = '', operation = '']: readonly string[], dependsOn: DependsOn): Report | null {
  // With NVMe multipath the kernel names the path: nvme0c1n2 leads to nvme0n2.
  const disk = device.replace(/^(nvme\d+)c\d+/, '$1');
  return dependsOn(disk) && !optionalOperations.includes(operation) ? { severity: 'recoverable' } : null;
}
