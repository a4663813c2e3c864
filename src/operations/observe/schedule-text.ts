/** A backup schedule and its troubles, in words. */
import type { ScheduleStatus, StatusRow } from '../../api/status.js';
import { falconCommand } from '../../lib/shell.js';
import { formatDuration } from '../../lib/units.js';
import { answered } from '../replicas.js';

export interface ScheduleTrouble {
  readonly text: string;
  readonly remedy: string;
}

function ago(time: string): string {
  return `${formatDuration(Math.max(Date.now() - Date.parse(time), 0))} ago`;
}

function lastSuccess({ succeededAt }: ScheduleStatus): string {
  return succeededAt === null ? 'none has succeeded' : `the last good one began ${ago(succeededAt)}`;
}

/** null: there is none. `schedule`: as the primary has it. */
export function scheduleTrouble(
  directory: string,
  rows: readonly StatusRow[],
  schedule: ScheduleStatus | undefined,
): ScheduleTrouble | null {
  if (schedule === undefined) return null;
  const { state, last, target } = schedule;
  if (state !== 'ok') {
    const head = state === 'overdue' ? 'the scheduled backup is overdue' : 'the scheduled backup has failed';
    const text = `${head}, and ${lastSuccess(schedule)}${last?.ok === false ? ` (${last.detail})` : ''}`;
    return { text, remedy: falconCommand('backup', directory) };
  }
  const unable = answered(rows).filter((row) => row.role !== 'witness' && row.schedule?.accepted === false);
  if (unable.length === 0) return null;
  const text = `${unable.map(({ node }) => node).join(' and ')} would not run the scheduled backup`;
  return { text, remedy: falconCommand('schedule', directory, '--to', target) };
}

/** In the largest unit that divides it. */
function interval(everyMs: number): string {
  const [unit, ms] = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 }).find(
    ([, one]) => everyMs % one === 0,
  ) ?? ['s', 1000];
  return `${everyMs / ms} ${unit}`;
}

export function scheduleLines(schedule: ScheduleStatus): string[] {
  const { everyMs, target, keepDaily, keepWeekly, runningSince, last, dueAt } = schedule;
  const { timeOfDayMs, rateMiBPerSecond } = schedule;
  const at = timeOfDayMs === undefined ? '' : ` at ${new Date(timeOfDayMs).toISOString().slice(11, 16)} UTC`;
  const rate = rateMiBPerSecond === undefined ? '' : `, at most ${rateMiBPerSecond} MiB/s`;
  const leftMs = Date.parse(dueAt) - Date.now();
  const next = leftMs > 0 ? `the next is due in ${formatDuration(leftMs)}` : 'the next is due';
  return [
    `backups every ${interval(everyMs)}${at} to ${target}${rate}, keeping ${keepDaily} daily and ${keepWeekly} weekly points`,
    ...(last === null ? [] : [`${ago(last.startedAt)}: ${last.ok ? '' : 'failed: '}${last.detail}`]),
    runningSince === null ? next : `a backup began ${ago(runningSince)}, and is running`,
  ];
}
