/** The report of `falcon selftest` as text. */
import { bounds } from '../lib/bounds.js';
import { formatBytes } from '../lib/units.js';
import type { Latencies, SelftestReport } from '../operations/selftest/report.js';
import { aligned } from './columns.js';

const limitTexts = {
  throughput: 'the guest fell behind',
  latency: `replies took over ${bounds.selftestSlowerMs} ms longer`,
  protection: 'the VM lost protection',
} as const;

function latencyRows({ latency }: SelftestReport): string[][] {
  if (latency === null) return [];
  const text = (field: keyof Latencies, what: string): string =>
    `${latency.added[field]} ms for ${what} (${latency.protected[field]} ms, unreplicated ${latency.unreplicated[field]} ms)`;
  return [
    ['added latency', text('replyMs', 'a reply')],
    ['', text('writeMs', 'a flushed write')],
  ];
}

function dirtyRows({ dirtyRate }: SelftestReport): string[][] {
  if (dirtyRate === null) return [];
  const { limit, offeredBytesPerSecond } = dirtyRate.steps.at(-1)!;
  const rate = dirtyRate.bytesPerSecond > 0 ? `${formatBytes(dirtyRate.bytesPerSecond)}/s` : 'none';
  const end =
    limit === null
      ? '--dirty-rate allowed no more'
      : `at ${formatBytes(offeredBytesPerSecond)}/s ${limitTexts[limit]}`;
  return [['dirty rate', `${rate} sustained; ${end}`]];
}

export function selftestLines(report: SelftestReport): string[] {
  const checks = report.checks.map(({ name, result, detail }) => [result.toUpperCase(), name, detail]);
  const outages = report.failovers.map(({ from, to, outageMs }, at) => [
    at === 0 ? 'outage' : '',
    `${outageMs} ms from ${from} to ${to}`,
  ]);
  return [...aligned(checks), '', ...aligned([...outages, ...latencyRows(report), ...dirtyRows(report)])];
}
