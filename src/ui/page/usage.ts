/** The charts of the guest's CPU, disks and network. */
import type { GuestView, UsagePoint, UsageView } from '../schemas.js';
import { type Axis, chartCard, currentOf, legendNote } from './chart.js';
import { html } from './dom.js';
import { size } from './format.js';

const gapMs = 10_000;
/** An idle guest's chart does not magnify its noise. */
const leastTopBytes = 64 * 1024;

type Curves = Readonly<Record<string, (point: UsagePoint) => number>>;

const percent = (ratio: number): string => `${Math.round(100 * ratio)} %`;
const rate = (bytes: number): string => `${size(Math.round(bytes))}/s`;

/** A string explains why there are no data. */
export function usageCharts(usage: UsageView | string, { cpus }: GuestView): Element[] {
  const { now = '', points = [] } = typeof usage === 'string' ? {} : usage;
  const current = currentOf(now, points, gapMs);
  const chart = (
    title: string,
    curves: Curves,
    format: typeof rate,
    top: (most: number) => number,
  ): Element => {
    const keys = (point: UsagePoint): Element[] =>
      Object.entries(curves).map(([name, value], index) =>
        html('span', { class: `key curve-${index}` }, html('strong', {}, format(value(point))), ` ${name}`),
      );
    return chartCard({
      ...{ title, now, points, gapMs, curves: Object.values(curves) },
      legend: current === null ? legendNote('not measured') : keys(current),
      axis: (values) => linear(top(Math.max(0, ...values)), format),
    });
  };
  const powerOfTwo = (most: number): number => 2 ** Math.ceil(Math.log2(Math.max(most, leastTopBytes)));
  return [
    chart('CPU', { [`of ${cpus} vCPU`]: (point) => Math.min(1, point.cpus / cpus) }, percent, () => 1),
    chart(
      'Disk',
      { read: (point) => point.readBytesPerSecond, write: (point) => point.writtenBytesPerSecond },
      rate,
      powerOfTwo,
    ),
    chart(
      'Network',
      { in: (point) => point.receivedBytesPerSecond, out: (point) => point.sentBytesPerSecond },
      rate,
      powerOfTwo,
    ),
  ];
}

function linear(top: number, format: typeof rate): Axis {
  return { labels: ['0', format(top / 2), format(top)], height: (value) => value / top, isFilled: true };
}
