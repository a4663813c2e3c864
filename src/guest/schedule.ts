/** The schedule of a VM's backups and their last outcome, as parts of the cluster record (record.ts). Times are milliseconds since 1970. */
import { bounds } from '../lib/bounds.js';
import { areCounts } from '../wire/disk-history.js';
import type { View } from '../wire/viewstamp.js';

/** Ordered by the view that made it, then by its count. */
interface Ordered {
  readonly view: View;
  readonly count: number;
}

export interface Schedule {
  readonly everyMs: number;
  /** As src/api/backup-target.ts has it, and the id of the repository there. */
  readonly target: string;
  readonly repository: string;
  readonly keepDaily: number;
  readonly keepWeekly: number;
}

export interface ScheduleOrder extends Ordered {
  /** null: it is off. */
  readonly schedule: Schedule | null;
  /** When backups to this repository began. */
  readonly since: number;
  /** When damage of the disks was last found or repaired, also without a schedule. Older members pass it on only here. */
  readonly diskDamageAt?: number;
}

export interface BackupRun extends Ordered {
  readonly repository: string;
  readonly startedAt: number;
  readonly endedAt: number;
  readonly ok: boolean;
  /** What it has stored, or why it has failed. */
  readonly detail: string;
  /** When the last run began that succeeded; 0: none has. */
  readonly succeededAt: number;
}

export const scheduleStates = ['ok', 'failed', 'overdue'] as const;
export type ScheduleState = (typeof scheduleStates)[number];

export function later<T extends Ordered>(known: T | undefined, other: T | undefined): T | undefined {
  if (known === undefined || other === undefined) return known ?? other;
  return (other.view - known.view || other.count - known.count) > 0 ? other : known;
}

/** Runs to an earlier repository do not count. */
export function lastRunOf({ repository }: Schedule, run: BackupRun | undefined): BackupRun | null {
  return run?.repository === repository ? run : null;
}

/** A run that seems to lie in the future was stamped by a wrong clock, and delays nothing. */
export function dueAt({ everyMs }: Schedule, run: BackupRun | null, now: number): number {
  if (run === null || run.startedAt > now + everyMs) return now;
  if (!run.ok) return run.endedAt + Math.min(everyMs, bounds.scheduleRetryMs);
  // An earlier release may have stored an interval that ends beyond any date.
  return run.startedAt + Math.min(everyMs, bounds.scheduleEveryMaxMs);
}

/** Overdue: no backup has succeeded that began within the last two intervals. */
export function stateOf(
  schedule: Schedule,
  since: number,
  run: BackupRun | null,
  now: number,
): ScheduleState {
  if (now - Math.max(since, run?.succeededAt ?? 0) > 2 * schedule.everyMs) return 'overdue';
  return run?.ok === false ? 'failed' : 'ok';
}

export function isScheduleOrder(value: unknown): value is ScheduleOrder {
  const { view, count, since, schedule, diskDamageAt = 0 } = (value ?? {}) as Record<keyof ScheduleOrder, unknown>;
  const { everyMs, target, repository, keepDaily, keepWeekly } = (schedule ?? {}) as Record<
    keyof Schedule,
    unknown
  >;
  const isSchedule = areCounts([everyMs, keepDaily, keepWeekly]) && areTexts([target, repository]);
  return areTimes([since, diskDamageAt]) && areCounts([view, count]) && (schedule === null || isSchedule);
}

export function isBackupRun(value: unknown): value is BackupRun {
  const run = (value ?? {}) as Record<keyof BackupRun, unknown>;
  return (
    areCounts([run.view, run.count]) &&
    areTimes([run.startedAt, run.endedAt, run.succeededAt]) &&
    areTexts([run.repository, run.detail]) &&
    typeof run.ok === 'boolean'
  );
}

function areTexts(values: readonly unknown[]): boolean {
  return values.every((one) => typeof one === 'string');
}

/** As far as a date can be made of them. */
function areTimes(values: readonly unknown[]): boolean {
  return areCounts(values) && values.every((one) => one < 2 ** 47);
}
