/** The results as tables and as JSON. */
import { aligned } from '../../src/cli/columns.js';
import type { RepairTotals } from '../../src/lib/stream-totals.js';
import { roles, threads } from './cpu.js';
import type { Run } from './measure.js';
import {
  describe,
  type LoadResult,
  medianOf,
  type OutageResult,
  type Section,
  summarize,
  summarizeOutages,
} from './results.js';
import type { Checkpoints } from './watch.js';

type Row = Readonly<Record<string, string>>;

const fixed = (value: number, digits = 0): string => (Number.isFinite(value) ? value.toFixed(digits) : '-');
const nameOf = ({ service, load }: LoadResult): string => `${service} ${load}`;
const rates = (runs: readonly Run[]): string => runs.map((run) => fixed(run.perSecond, 1)).join(' ');
const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);

function table(title: string, rows: readonly Row[]): string[] {
  const [first] = rows;
  if (first === undefined) return [];
  return [title, ...aligned([Object.keys(first), ...rows.map((row) => Object.values(row))]), ''];
}

function clientRow(result: LoadResult): Row {
  const { plainPerSecond, perSecond, share, addedP50Ms, addedP99Ms } = summarize(result);
  return {
    load: nameOf(result),
    'plain/s': fixed(plainPerSecond, 1),
    'protected/s': fixed(perSecond, 1),
    'share %': fixed(100 * share, 1),
    'added p50 ms': fixed(addedP50Ms, 2),
    'added p99 ms': fixed(addedP99Ms, 2),
    errors: fixed(sum(result.runs.this.map(({ errors }) => errors))),
  };
}

/** Totals, because a median would hide one bad run. */
function unprotected(runs: readonly Run[]): string {
  const all = runs.flatMap(({ cluster }) => cluster ?? []);
  if (all.length === 0) return '-';
  const events = sum(all.map((one) => one.unprotectedEvents));
  return `${fixed(sum(all.map((one) => one.unprotectedMs)))} ms${events > 0 ? ` (events: ${events})` : ''}`;
}

function replicationRow(result: LoadResult): Row {
  const runs = result.runs.this;
  const all = runs.flatMap(({ cluster, requests }) => (cluster === null ? [] : { ...cluster, requests }));
  const checkpoint = (figure: keyof Checkpoints): number => medianOf(all, (one) => one.checkpoints[figure]);
  const bytesPerSecond = medianOf(all, (one) => one.fabricBytes / one.seconds);
  return {
    load: nameOf(result),
    unprotected: unprotected(runs),
    'fabric B/request': fixed(medianOf(all, (one) => one.fabricBytes / one.requests)),
    'MB/s': fixed(bytesPerSecond / 1e6, 1),
    'checkpoints/s': fixed(checkpoint('perSecond'), 1),
    'pause ms': fixed(checkpoint('pauseMs'), 2),
    pages: fixed(checkpoint('pages')),
    kB: fixed(checkpoint('bytes') / 1000, 1),
    backups: [...new Set(all.map(({ modes }) => modes.join('>')))].join(', ') || '-',
    reason: all.at(-1)?.reason ?? '-',
  };
}

/** Over all runs. */
function repairRows(result: LoadResult): Row[] {
  const all = result.runs.this.flatMap(({ cluster }) => cluster ?? []);
  const total = (figure: keyof RepairTotals): number => sum(all.map(({ repairs }) => repairs?.[figure] ?? 0));
  const count = total('count');
  if (count === 0) return [];
  return [
    {
      load: nameOf(result),
      'repairs/s': fixed(count / sum(all.map(({ seconds }) => seconds)), 1),
      pages: fixed(total('pages') / count),
      'equal %': fixed((100 * total('equal')) / total('pages')),
      kB: fixed(total('bytes') / count / 1000),
      'report ms': fixed(total('reportMs') / count, 1),
      'capture ms': fixed(total('captureMs') / count, 1),
      'send ms': fixed(total('sendMs') / count, 1),
    },
  ];
}

function cpuRows(result: LoadResult): Row[] {
  return roles.flatMap((role) => {
    const runs = [...result.runs.plain, ...result.runs.this, ...result.runs.colo];
    const times = runs.flatMap((run) => run.cpuMicrosPerRequest?.[role] ?? []);
    if (times.length === 0) return [];
    const cells = threads.map((thread) => [thread, fixed(medianOf(times, (one) => one[thread]))] as const);
    const total = fixed(medianOf(times, (one) => sum(Object.values(one))));
    return { load: nameOf(result), host: role, total, ...Object.fromEntries(cells) };
  });
}

function ratioRow(result: LoadResult): Row {
  const { perSecond, otherPerSecond, ratio } = summarize(result);
  return {
    load: nameOf(result),
    'this/s': fixed(perSecond, 1),
    'other/s': fixed(otherPerSecond, 1),
    ratio: fixed(ratio, 2),
    'runs of this': rates(result.runs.this),
    'runs of other': rates(result.runs.other),
    'other pause ms': fixed(
      medianOf(result.runs.other, ({ cluster }) => cluster?.checkpoints.pauseMs),
      2,
    ),
    'other unprotected': unprotected(result.runs.other),
  };
}

function coloRow(result: LoadResult): Row {
  const { perSecond, coloPerSecond, plainPerSecond } = summarize(result);
  return {
    load: nameOf(result),
    'Falcon/s': fixed(perSecond, 1),
    'COLO/s': fixed(coloPerSecond, 1),
    ratio: fixed(perSecond / coloPerSecond, 2),
    "COLO's share %": fixed((100 * coloPerSecond) / plainPerSecond, 1),
    'runs of Falcon': rates(result.runs.this),
    'runs of COLO': rates(result.runs.colo),
  };
}

function outageRow(result: OutageResult): Row {
  const { service, build, lan } = result;
  const summary = summarizeOutages(result);
  const { outagesMs, medianMs, detectionMs, afterDetectionMs, takeoverMs } = summary;
  return {
    service,
    build,
    lan,
    median: fixed(medianMs),
    detection: fixed(detectionMs),
    'after detection': fixed(afterDetectionMs),
    takeover: fixed(takeoverMs),
    kills: outagesMs.map((ms) => fixed(ms)).join(' '),
    "backup's death": fixed(summary.backupDeathMs),
    transfer: fixed(summary.transferMs),
  };
}

export function sectionLines(section: Section): string[] {
  const { loads, outages } = section;
  return [
    `== ${describe(section)}`,
    '',
    ...table('Clients', loads.map(clientRow)),
    ...table('Replication (pause, pages and kB are per checkpoint)', loads.map(replicationRow)),
    ...table('Repairs (means of one)', loads.flatMap(repairRows)),
    ...table('CPU per request, in µs (both backups together)', loads.flatMap(cpuRows)),
    ...table('Against the other build', loads.filter(({ runs }) => runs.other.length > 0).map(ratioRow)),
    ...table('Against QEMU COLO', loads.filter(({ runs }) => runs.colo.length > 0).map(coloRow)),
    ...table(
      "Outage at the silent death of the primary's host, and at other events, in ms",
      outages.map(outageRow),
    ),
  ];
}

export function sectionJson(section: Section): object {
  return {
    ...section,
    loads: section.loads.map((load) => ({ ...load, ...summarize(load) })),
    outages: section.outages.map((outage) => ({ ...outage, ...summarizeOutages(outage) })),
  };
}
