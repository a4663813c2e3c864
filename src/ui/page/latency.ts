/** The charts of output hold and checkpoint pause, on a logarithmic scale. */
import type { LatencyView } from '../schemas.js';
import { type Axis, chartCard, currentOf, legendNote } from './chart.js';
import { type Child, html } from './dom.js';
import { duration } from './format.js';

const titles = { outputHold: 'Output hold', checkpointPause: 'Checkpoint pause' } as const;
const sampleNames = { outputHold: 'frames', checkpointPause: 'checkpoints' } as const;
type Metric = keyof typeof titles;

const gapMs = 2500;
const leastMs = 0.001;

/** A string explains why there are no data. */
export function latencyCharts(latency: LatencyView | string): Element[] {
  const { now = '', points = [] } = typeof latency === 'string' ? {} : latency;
  return (['outputHold', 'checkpointPause'] as const).map((metric) =>
    chartCard({
      ...{ title: titles[metric], now, points, gapMs, axis: decades },
      legend: typeof latency === 'string' ? legendNote(latency) : legend(latency, metric),
      curves: [(point) => point[metric]?.meanMs ?? null],
    }),
  );
}

function legend({ now, points, error }: LatencyView, metric: Metric): Child[] {
  if (error !== null) return legendNote(`not measured: ${error.message}`);
  const values = currentOf(now, points, gapMs)?.[metric];
  if (values === undefined) return legendNote('not measured');
  if (values === null) return legendNote(`no ${sampleNames[metric]}`);
  const mean = ` mean of ${values.samples.toLocaleString('en')} ${sampleNames[metric]}`;
  return [html('span', {}, html('strong', {}, duration(values.meanMs)), ...legendNote(mean))];
}

function decades(values: readonly number[]): Axis {
  const exponentOf = (milliseconds: number): number => Math.log10(Math.max(milliseconds, leastMs));
  const exponents = values.length === 0 ? [0] : values.map(exponentOf);
  const low = Math.floor(Math.min(...exponents));
  const high = Math.max(Math.ceil(Math.max(...exponents)), low + 2);
  return {
    labels: Array.from({ length: high - low + 1 }, (_, i) => duration(10 ** (low + i))),
    height: (value) => (exponentOf(value) - low) / (high - low),
    isFilled: false,
  };
}
