/** The tables of bench-native. Each figure is the median of its runs. */
import { table } from '../../tools/reference/markdown.js';
import { type CpuTimes, roles, threads } from '../services/cpu.js';
import type { ClusterFigures } from '../services/watch.js';
import { median } from '../statistics.js';
import { type LoadName, loads } from './loads.js';

export interface Run {
  readonly load: LoadName;
  readonly target: string;
  readonly perSecond: number;
  readonly medianMs: number;
  /** For one of the load's units. */
  readonly cpu: CpuTimes;
  readonly cluster: ClusterFigures | null;
}

const shown = (values: readonly number[]): string =>
  median(values).toLocaleString('en', { maximumSignificantDigits: 3 });

function rateRow(runs: readonly Run[], all: readonly Run[]): string[] {
  const { load, target } = runs[0]!;
  const rates = runs.map(({ perSecond }) => perSecond);
  const plain = all.filter((run) => run.load === load && run.cluster === null).map((run) => run.perSecond);
  const clusters = runs.flatMap(({ cluster }) => cluster ?? []);
  const checkpoint = (['pauseMs', 'pages', 'bytes'] as const).map((figure) =>
    shown(clusters.map(({ checkpoints }) => checkpoints[figure] ?? 0)),
  );
  return [
    ...[load, target],
    loads[load].unit === 'byte' ? `${shown(rates.map((rate) => rate * 8e-9))} Gb/s` : `${shown(rates)}/s`,
    plain.length === 0 ? '' : (median(rates) / median(plain)).toFixed(2),
    shown(runs.map(({ medianMs }) => medianMs)),
    ...checkpoint,
    String(clusters.filter((one) => one.unprotectedMs + one.unprotectedEvents > 0).length),
  ];
}

function cpuRows(runs: readonly Run[]): string[][] {
  const { load, target, cpu } = runs[0]!;
  return roles
    .filter((role) => role in cpu)
    .map((role) => [
      ...[load, target, role, loads[load].unit],
      ...threads.map((thread) => shown(runs.map((run) => 1000 * (run.cpu[role]?.[thread] ?? 0)))),
    ]);
}

export function report(runs: readonly Run[]): string {
  const targets = [...new Set(runs.map(({ target }) => target))];
  const groups = [...new Set(runs.map(({ load }) => load))].flatMap((load) =>
    targets.map((target) => runs.filter((run) => run.load === load && run.target === target)),
  );
  const rates = table(
    ['Load', 'On', 'Rate', 'Of plain', 'Reply, ms', 'Pause, ms', 'Pages', 'Epoch, B', 'Runs unprotected'],
    groups.map((group) => rateRow(group, runs)),
  );
  return `${rates}\n\n${table(['Load', 'On', 'Role', 'CPU ns per', ...threads], groups.flatMap(cpuRows))}\n`;
}
