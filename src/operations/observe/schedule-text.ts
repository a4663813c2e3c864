/** A backup schedule and its failures, in words. */
import type { ScheduleStatus, StatusRow } from '../../api/admin/status.js';
import { type RepositoryState, retentionIn } from '../../api/archive/repository-state.js';
import type { Schedule } from '../../guest/schedule.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { formatDuration } from '../../lib/units.js';
import { answered } from '../replicas.js';

export interface ScheduleProblem {
  readonly text: string;
  readonly remedy: string;
}

function ago(time: string): string {
  return `${formatDuration(Math.max(Date.now() - Date.parse(time), 0))} ago`;
}

function lastSuccess({ succeededAt }: ScheduleStatus): string {
  return succeededAt === null ? 'none has succeeded' : `the last good one began ${ago(succeededAt)}`;
}

/** What the last backup that succeeded has found wrong. */
export function findingTexts({ findings }: Pick<ScheduleStatus, 'findings'>): string[] {
  const { damaged = 0, crashReason = null, warnings = [] } = findings ?? {};
  return [
    ...(damaged === 0 ? [] : [`${damaged} backup ${damaged === 1 ? 'point' : 'points'} cannot be restored`]),
    ...(crashReason === null ? [] : [`the last backup is only crash-consistent (${crashReason})`]),
    ...warnings.map((warning) => `the last backup warns: ${warning.replace(/^warning: /, '')}`),
  ];
}

function standbyTexts({ stoppedStandbys = [], isClaimed, target }: ScheduleStatus): string[] {
  return [
    ...(isClaimed === true ? [`this site has yet to take ${target} from the one that it replaces`] : []),
    ...stoppedStandbys.map(
      ({ cluster, problem }) => `the standby ${cluster} has stopped following: ${problem}`,
    ),
  ];
}

/** null: nothing is known of it. */
export function verificationText(schedule: ScheduleStatus | undefined): string | null {
  const verifiedAt = schedule?.findings?.verifiedAt ?? null;
  return verifiedAt && `the oldest verification of a backup point was ${ago(verifiedAt)}`;
}

/** null: there is none. `schedule`: as the primary has it. */
export function scheduleProblem(
  directory: string,
  rows: readonly StatusRow[],
  schedule: ScheduleStatus | undefined,
): ScheduleProblem | null {
  if (schedule === undefined) return null;
  const { state, last, target } = schedule;
  const found = [...findingTexts(schedule), ...standbyTexts(schedule)];
  if (state === 'failed' || state === 'overdue') {
    const head = state === 'overdue' ? 'the scheduled backup is overdue' : 'the scheduled backup has failed';
    const text = `${head}, and ${lastSuccess(schedule)}${last?.ok === false ? ` (${last.detail})` : ''}`;
    return { text: [text, ...found].join('; '), remedy: falconCommand('backup', directory) };
  }
  const unable = answered(rows).filter((row) => row.role !== 'witness' && row.schedule?.accepted === false);
  if (unable.length === 0 && found.length === 0) return null;
  if (unable.length === 0) {
    const [verb, where] = findingTexts(schedule).length > 0 ? ['list', directory] : ['status', target];
    return { text: found.join('; '), remedy: falconCommand(`points ${verb}`, where) };
  }
  const text = `${listed(unable.map(({ node }) => node))} would not run the scheduled backup`;
  return { text: [text, ...found].join('; '), remedy: falconCommand('schedule', directory, '--to', target) };
}

/** In the largest unit that divides it. */
function interval(everyMs: number): string {
  const [unit, ms] = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 }).find(
    ([, one]) => everyMs % one === 0,
  ) ?? ['s', 1000];
  return `${everyMs / ms} ${unit}`;
}

export function cadenceText({
  everyMs,
  target,
  timeOfDayMs,
  rateMiBPerSecond,
}: Pick<Schedule, 'everyMs' | 'target' | 'timeOfDayMs' | 'rateMiBPerSecond'>): string {
  const at = timeOfDayMs === undefined ? '' : ` at ${new Date(timeOfDayMs).toISOString().slice(11, 16)} UTC`;
  const rate = rateMiBPerSecond === undefined ? '' : `, at most ${rateMiBPerSecond} MiB/s`;
  return `backups every ${interval(everyMs)}${at} to ${target}${rate}`;
}

export function retentionText(retention: RepositoryState['retention']): string {
  return retention === null
    ? 'all points, until falcon schedule --keep-daily and --keep-weekly set a retention'
    : `${retention.keepDaily} daily and ${retention.keepWeekly} weekly points`;
}

export function scheduleText(schedule: Schedule): string {
  return `${cadenceText(schedule)}, keeping ${retentionText(retentionIn(schedule))}`;
}

export function scheduleLines(schedule: ScheduleStatus): string[] {
  const { runningSince, last, dueAt } = schedule;
  const leftMs = Date.parse(dueAt) - Date.now();
  const next = leftMs > 0 ? `the next is due in ${formatDuration(leftMs)}` : 'the next is due';
  return [
    scheduleText(schedule),
    ...(last === null ? [] : [`${ago(last.startedAt)}: ${last.ok ? '' : 'failed: '}${last.detail}`]),
    ...[...findingTexts(schedule), ...standbyTexts(schedule), verificationText(schedule)].filter(
      (line) => line !== null,
    ),
    runningSince === null ? next : `a backup began ${ago(runningSince)}, and is running`,
  ];
}
