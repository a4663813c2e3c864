/** Latency curves on a logarithmic scale. Time without samples is a gap, never zero. */
import type { LatencyPoint, LatencyView } from '../schemas.js';
import { html, svg } from './dom.js';
import { duration } from './format.js';

const titles = { outputHold: 'Output hold', checkpointPause: 'Checkpoint pause' } as const;
const sampleNames = { outputHold: 'frames', checkpointPause: 'checkpoints' } as const;
type Metric = keyof typeof titles;

const plot = { left: 52, right: 470, top: 14, bottom: 128 };
const viewBox = '0 0 480 148';
/** The chart shows the shortest of these that covers all points. */
const spansMs = [30_000, 60_000, 120_000, 300_000];
/** Points further apart are not joined, and a point this old is no longer current. */
const gapMs = 2500;
const leastMs = 0.001;
const characterWidth = 7;

interface Scale {
  readonly spanMs: number;
  /** Powers of ten, in milliseconds. */
  readonly decades: readonly number[];
  x(at: string): number;
  y(milliseconds: number): number;
}

/** A string says why there are no data. */
export function latencyCharts(latency: LatencyView | string): Element[] {
  return (['outputHold', 'checkpointPause'] as const).map((metric) =>
    html(
      'article',
      { class: `card chart ${metric}`, 'aria-label': titles[metric] },
      html('header', {}, html('h2', {}, titles[metric]), legend(latency, metric)),
      svg(
        'svg',
        { viewBox, 'aria-hidden': 'true' },
        ...(typeof latency === 'string' ? [] : drawing(latency, metric)),
      ),
    ),
  );
}

function legend(latency: LatencyView | string, metric: Metric): Element {
  const note = (text: string): Element => html('span', { class: 'end muted' }, text);
  if (typeof latency === 'string') return note(latency);
  if (latency.error !== null) return note(`not measured: ${latency.error.message}`);
  const last = latency.points.at(-1);
  if (last === undefined || Date.parse(latency.now) - Date.parse(last.at) > gapMs)
    return note('not measured');
  const values = last[metric];
  if (values === null) return note(`no ${sampleNames[metric]}`);
  return html(
    'span',
    { class: 'end' },
    html('strong', {}, duration(values.meanMs)),
    html(
      'span',
      { class: 'muted' },
      ` mean of ${values.samples.toLocaleString('en')} ${sampleNames[metric]}`,
    ),
  );
}

function drawing(latency: LatencyView, metric: Metric): Element[] {
  const now = Date.parse(latency.now);
  const points = latency.points.filter(({ at }) => now - Date.parse(at) <= Math.max(...spansMs));
  const scale = scaleOf(points, metric, now);
  return [
    ...axes(scale),
    ...primaryChanges(points, scale),
    svg('path', { d: pathOf(points, metric, scale) }),
  ];
}

function scaleOf(points: readonly LatencyPoint[], metric: Metric, now: number): Scale {
  const ageMs = now - Date.parse(points[0]?.at ?? '');
  const spanMs = spansMs.find((span) => span >= ageMs) ?? Math.min(...spansMs);
  const values = points.flatMap((point) => point[metric]?.meanMs ?? []);
  const exponents = values.length === 0 ? [0] : values.map(exponentOf);
  const low = Math.floor(Math.min(...exponents));
  const high = Math.max(Math.ceil(Math.max(...exponents)), low + 2);
  return {
    spanMs,
    decades: Array.from({ length: high - low + 1 }, (_, i) => 10 ** (low + i)),
    x: (at) => plot.right - ((plot.right - plot.left) * Math.max(0, now - Date.parse(at))) / spanMs,
    y: (value) => plot.bottom - ((plot.bottom - plot.top) * (exponentOf(value) - low)) / (high - low),
  };
}

function exponentOf(milliseconds: number): number {
  return Math.log10(Math.max(milliseconds, leastMs));
}

function axes(scale: Scale): Element[] {
  const rows = scale.decades.flatMap((value) => {
    const y = scale.y(value);
    return [
      svg('line', { class: 'grid', x1: plot.left, x2: plot.right, y1: y, y2: y }),
      svg('text', { x: plot.left - 6, y: y + 4, 'text-anchor': 'end' }, duration(value)),
    ];
  });
  const y = plot.bottom + 16;
  return [
    ...rows,
    svg('text', { x: plot.left, y }, `${duration(scale.spanMs)} ago`),
    svg('text', { x: plot.right, y, 'text-anchor': 'end' }, 'now'),
  ];
}

/** Of changes that are too close for their labels, the last is named. */
function primaryChanges(points: readonly LatencyPoint[], scale: Scale): Element[] {
  const changes = points.filter(({ primary }, i) => i > 0 && primary !== points[i - 1]?.primary);
  let labelledFrom = Infinity;
  return changes.toReversed().flatMap(({ at, primary }) => {
    const [x, label] = [scale.x(at), `→ ${primary}`];
    const line = svg('line', { class: 'change', x1: x, x2: x, y1: plot.top, y2: plot.bottom });
    if (x > labelledFrom) return [line];
    labelledFrom = x - characterWidth * (label.length + 1);
    return [line, svg('text', { x, y: plot.top - 4, 'text-anchor': 'end' }, label)];
  });
}

function pathOf(points: readonly LatencyPoint[], metric: Metric, scale: Scale): string {
  const steps = points.flatMap((point, i) => {
    const values = point[metric];
    if (values === null) return [];
    const before = points[i - 1];
    const joins =
      before?.primary === point.primary &&
      before[metric] !== null &&
      Date.parse(point.at) - Date.parse(before.at) <= gapMs;
    const place = `${scale.x(point.at).toFixed(1)} ${scale.y(values.meanMs).toFixed(1)}`;
    // A line of no length draws a point that stands alone.
    return joins ? `L${place}` : `M${place}h0`;
  });
  return steps.join('');
}
