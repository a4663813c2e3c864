/** The results of the benchmark, and the figures derived from them. */
import { mean } from '../statistics.js';
import type { Outage, Run } from './measure.js';
import type { Machine, Replication } from './options.js';

/** `other` is the checkout that AGAINST names. */
export type Build = 'this' | 'other';

export interface LoadResult {
  readonly service: string;
  readonly load: string;
  readonly runs: Readonly<Record<Build | 'plain' | 'colo', readonly Run[]>>;
}

export interface OutageResult {
  readonly service: string;
  readonly build: Build;
  readonly lan: string;
  readonly kills: readonly Outage[];
}

/** All services on one configuration. */
export interface Section extends Machine, Replication {
  readonly loads: LoadResult[];
  readonly outages: OutageResult[];
}

/** Of this build. What was not measured is NaN, which JSON shows as null. */
export interface Summary {
  readonly perSecond: number;
  readonly plainPerSecond: number;
  readonly otherPerSecond: number;
  readonly coloPerSecond: number;
  readonly share: number;
  readonly ratio: number;
  readonly addedP50Ms: number;
  readonly addedP99Ms: number;
}

export function describe(section: Section): string {
  const { fabric, cpus, accelerator, memoryMiB, backups, idle, witness, fsyncMs } = section;
  return [
    `${fabric}, ${cpus} vCPU (${accelerator}), ${memoryMiB} MiB, ${backups} backups, ${idle} idle connections`,
    ...(witness ? ['a witness'] : []),
    ...(fsyncMs > 0 ? [`fsync ${fsyncMs} ms slower`] : []),
  ].join(', ');
}

/** The median over the items that have the figure; NaN if none has. */
export function medianOf<T>(items: readonly T[], figure: (item: T) => number | undefined): number {
  const sorted = items.flatMap((item) => figure(item) ?? []).sort((a, b) => a - b);
  return mean(sorted.slice((sorted.length - 1) >> 1, (sorted.length >> 1) + 1));
}

export function summarize({ runs }: LoadResult): Summary {
  const of = (side: keyof typeof runs, figure: 'perSecond' | 'p50Ms' | 'p99Ms'): number =>
    medianOf(runs[side], (run) => run[figure]);
  const perSecond = of('this', 'perSecond');
  const plainPerSecond = of('plain', 'perSecond');
  const otherPerSecond = of('other', 'perSecond');
  return {
    perSecond,
    plainPerSecond,
    otherPerSecond,
    coloPerSecond: of('colo', 'perSecond'),
    share: perSecond / plainPerSecond,
    ratio: perSecond / otherPerSecond,
    addedP50Ms: of('this', 'p50Ms') - of('plain', 'p50Ms'),
    addedP99Ms: of('this', 'p99Ms') - of('plain', 'p99Ms'),
  };
}

/** Medians over the kills. */
export interface OutageSummary {
  readonly outagesMs: readonly number[];
  readonly medianMs: number;
  readonly detectionMs: number;
  readonly afterDetectionMs: number;
  /** The part of `afterDetectionMs` until the new primary may send. */
  readonly takeoverMs: number;
  readonly backupDeathMs: number;
  readonly transferMs: number;
}

export function summarizeOutages({ kills }: OutageResult): OutageSummary {
  return {
    outagesMs: kills.map(({ outageMs }) => outageMs),
    medianMs: medianOf(kills, ({ outageMs }) => outageMs),
    detectionMs: medianOf(kills, ({ takeover }) => takeover.detectMs),
    afterDetectionMs: medianOf(kills, ({ outageMs, takeover }) => outageMs - takeover.detectMs),
    takeoverMs: medianOf(kills, ({ takeover }) => takeover.electMs + takeover.catchUpMs + takeover.gateMs),
    backupDeathMs: medianOf(kills, ({ backupDeathMs }) => backupDeathMs),
    transferMs: medianOf(kills, ({ transferMs }) => transferMs),
  };
}
