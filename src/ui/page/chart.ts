/** Curves over the last minutes. Time without samples is a gap, never zero. */
import { type Child, html, svg } from './dom.js';
import { duration } from './format.js';

export interface Sample {
  readonly at: string;
  readonly primary: string;
}

export interface Chart<Point extends Sample> {
  readonly title: string;
  readonly legend: readonly Child[];
  readonly now: string;
  readonly points: readonly Point[];
  /** Points further apart are not joined. */
  readonly gapMs: number;
  /** The first is drawn solid, the second dashed. null: the point has no value. */
  readonly curves: readonly ((point: Point) => number | null)[];
  axis(values: readonly number[]): Axis;
}

export interface Axis {
  /** Evenly spaced, from the bottom to the top. */
  readonly labels: readonly string[];
  /** 0 at the bottom, 1 at the top. */
  height(value: number): number;
  /** The area below the first curve is shaded. */
  readonly isFilled: boolean;
}

/** A chart shows the shortest of these that covers all points. */
const spansMs = [60_000, 120_000, 300_000];
/** Changes of the primary that are closer, in percent of the width, share a label. */
const labelWidth = 14;

export function chartCard<Point extends Sample>(chart: Chart<Point>): Element {
  const { title, legend, curves, gapMs } = chart;
  const ageOf = ({ at }: Sample): number => Math.max(0, Date.parse(chart.now) - Date.parse(at));
  const points = chart.points.filter((point) => ageOf(point) <= Math.max(...spansMs));
  const spanMs = spansMs.find((span) => points.every((point) => ageOf(point) <= span)) ?? 1;
  const axis = chart.axis(points.flatMap((point) => curves.flatMap((value) => value(point) ?? [])));
  const x = (point: Sample): number => 100 - (100 * ageOf(point)) / spanMs;
  const paths = curves.flatMap((value, index) => {
    const runs = runsOf(points, value, gapMs).map((run) =>
      run.map((point) => [x(point).toFixed(2), (100 - 100 * axis.height(value(point)!)).toFixed(2)] as const),
    );
    // A line of no length draws a point that stands alone.
    const lines = runs.map((run) => `M${run.map((place) => place.join(' ')).join('L')}h0`);
    const area = runs.map((run, i) => `${lines[i]}V100H${run[0]![0]}z`).join('');
    return [
      ...(axis.isFilled && index === 0 ? [svg('path', { class: 'area', d: area })] : []),
      svg('path', { class: `curve curve-${index}`, d: lines.join('') }),
    ];
  });
  return html(
    'article',
    { class: 'card chart', 'aria-label': title },
    html('header', {}, html('h3', {}, title), html('span', { class: 'end legend' }, ...legend)),
    svg(
      'svg',
      { 'aria-hidden': 'true' },
      ...grid(axis, spanMs),
      ...primaryChanges(points, x),
      svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none' }, ...paths),
    ),
  );
}

/** The points that are joined by a line. */
function runsOf<Point extends Sample>(
  points: readonly Point[],
  value: (point: Point) => number | null,
  gapMs: number,
): Point[][] {
  const runs: Point[][] = [];
  for (const [i, point] of points.entries()) {
    if (value(point) === null) continue;
    const before = points[i - 1];
    const joins =
      before?.primary === point.primary &&
      value(before) !== null &&
      Date.parse(point.at) - Date.parse(before.at) <= gapMs;
    if (joins) runs.at(-1)!.push(point);
    else runs.push([point]);
  }
  return runs;
}

function grid({ labels }: Axis, spanMs: number): Element[] {
  const rows = labels.flatMap((label, i) => {
    const y = `${100 - (100 * i) / (labels.length - 1)}%`;
    return [
      svg('line', { class: 'grid', x1: 0, x2: '100%', y1: y, y2: y }),
      svg('text', { x: -6, y, dy: 4, 'text-anchor': 'end' }, label),
    ];
  });
  return [
    ...rows,
    svg('text', { y: '100%', dy: 16 }, `${duration(spanMs)} ago`),
    svg('text', { x: '100%', y: '100%', dy: 16, 'text-anchor': 'end' }, 'now'),
  ];
}

/** Of changes that are too close for their labels, the last is named. */
function primaryChanges(points: readonly Sample[], xOf: (point: Sample) => number): Element[] {
  const changes = points.filter(({ primary }, i) => i > 0 && primary !== points[i - 1]?.primary);
  let labelledFrom = Infinity;
  return changes.toReversed().flatMap((point) => {
    const x = `${xOf(point)}%`;
    const line = svg('line', { class: 'change', x1: x, x2: x, y1: 0, y2: '100%' });
    if (xOf(point) > labelledFrom) return [line];
    labelledFrom = xOf(point) - labelWidth;
    return [line, svg('text', { x, y: -4, 'text-anchor': 'end' }, `→ ${point.primary}`)];
  });
}

/** The newest point; null: it is too old to count as current. */
export function currentOf<Point extends Sample>(
  now: string,
  points: readonly Point[],
  gapMs: number,
): Point | null {
  const last = points.at(-1);
  return last !== undefined && Date.parse(now) - Date.parse(last.at) <= gapMs ? last : null;
}

export function legendNote(text: string): Child[] {
  return [html('span', { class: 'muted' }, text)];
}
