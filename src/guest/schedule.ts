/**
 * The schedule of `falcon backup` and the outcome of its last run, as parts of the cluster record
 * (record.ts). Times are milliseconds since 1970.
 */
import { bounds } from '../lib/bounds.js';
import type { View } from '../wire/viewstamp.js';
import type { DiskDifferences } from './disk-differences.js';
import { isUnsettled, type Tenure } from './tenure.js';

/**
 * The version of a replicated setting. The one from the later view wins, and within a view the one with the
 * higher `count`.
 */
interface Ordered {
  readonly view: View;
  readonly count: number;
}

export interface Schedule {
  readonly everyMs: number;
  /** Where backups go, in the syntax of src/api/archive/target.ts, and the id of the repository there. */
  readonly target: string;
  readonly repository: string;
  /** The repository's retention, when the schedule was set. */
  readonly keepDaily: number;
  readonly keepWeekly: number;
  /** The repository had none, so no point expires. Both counts are then the largest, for members of 0.4.0. */
  readonly keepsAll?: true | undefined;
  /**
   * Backups start this long after midnight UTC, and at multiples of the interval from then. If absent, each
   * starts one interval after the previous one.
   */
  readonly timeOfDayMs?: number | undefined;
  /** The limit on a backup's transfer rate; absent: there is none. */
  readonly rateMiBPerSecond?: number | undefined;
}

export const dayMs = 86_400_000;

/** Whether the interval divides a day or is a multiple of one. Only then does a time of day recur. */
export function fitsDays(everyMs: number): boolean {
  return dayMs % everyMs === 0 || everyMs % dayMs === 0;
}

/** The repository of an earlier schedule. Its points stay on the VM's list. */
export interface FormerRepository extends Pick<Schedule, 'target' | 'repository'> {
  /** When that schedule ended. */
  readonly until: number;
}

/** The former repositories, oldest first, once `next` has replaced the schedule. One that was only moved is not among them. */
export function formerAfter(
  before: ScheduleOrder | undefined,
  next: Schedule | null,
  now: number,
): FormerRepository[] {
  const { schedule = null, former = [] } = before ?? {};
  const ended =
    schedule === null ? [] : [{ target: schedule.target, repository: schedule.repository, until: now }];
  return [...former, ...ended]
    .filter(({ target, repository }) => target !== next?.target && repository !== next?.repository)
    .slice(-bounds.formerRepositoriesMax);
}

export interface ScheduleOrder extends Ordered, DiskDifferences {
  /** null: scheduled backups are off. */
  readonly schedule: Schedule | null;
  readonly former?: readonly FormerRepository[];
  /** When backups to this repository began. */
  readonly since: number;
  /**
   * When damage to the disks was last found or repaired. It is set even without a schedule: it is stored here
   * because older members pass on no new field elsewhere in the record.
   */
  readonly diskDamageAt?: number;
  /** Read it with `tenureOf`. */
  readonly tenure?: Tenure;
  /** A revert has followed this view, and has stored no point of its disks. Read it with `owesBackup`. */
  readonly revertedAfter?: View | undefined;
}

/** Whether the newest point may hold what a revert has discarded, and no backup was tried since. */
export function owesBackup(order: ScheduleOrder | undefined, run: ArchiveRun | undefined): boolean {
  return order?.revertedAfter !== undefined && (run?.view ?? 0) <= order.revertedAfter;
}

/** null: the cluster has no repository. */
export function tenureOf(order: ScheduleOrder | undefined): Tenure | null {
  const { schedule = null, tenure = null } = order ?? {};
  if (schedule === null || isUnsettled(tenure)) return tenure;
  const { target, repository } = schedule;
  return { target, repository, term: tenure?.repository === repository ? tenure.term : 0 };
}

/** The order that follows `before` in `view`. */
export function nextOrder(
  before: ScheduleOrder | undefined,
  { schedule, tenure }: { readonly schedule: Schedule | null; readonly tenure: Tenure | null },
  view: View,
  now: number,
): ScheduleOrder {
  const kept = { ...before };
  delete kept.tenure;
  const since = before?.schedule?.repository === schedule?.repository ? (before?.since ?? 0) : now;
  const former = formerAfter(before, schedule, now);
  return {
    ...kept,
    view,
    count: (before?.count ?? 0) + 1,
    schedule,
    since,
    former,
    ...(tenure && { tenure }),
  };
}

/**
 * Identifies the disks that `falcon backup` read. An incremental backup may build only on an earlier one with
 * the same origin (src/daemon/archive/chains.ts).
 */
export interface DiskOrigin {
  readonly diskDamageAt?: number | undefined;
  /** The member whose disks were read. It is set only while the members' disks differ. */
  readonly readFrom?: string | undefined;
}

export function diskOrigin(order: ScheduleOrder | undefined, node: string): DiskOrigin {
  return { diskDamageAt: order?.diskDamageAt, readFrom: order?.disksDiffer === true ? node : undefined };
}

/** Additional findings of a backup that was stored successfully. */
export interface ArchiveFindings {
  /** Problems that did not fail the backup, such as failed pruning. */
  readonly warnings: readonly string[];
  /** Why the stored backup is only crash-consistent despite a guest agent. */
  readonly crashReason: string | null;
  /** How many stored backups cannot be restored. */
  readonly damaged: number;
  /**
   * The time of the least recent verification among the other stored backups, in ISO 8601; null: it is not
   * known.
   */
  readonly verifiedAt: string | null;
}

export interface ArchiveRun extends Ordered {
  readonly repository: string;
  readonly startedAt: number;
  readonly endedAt: number;
  readonly ok: boolean;
  /** What the run of `falcon backup` has stored, or why it has failed. */
  readonly detail: string;
  /** When the last successful run began; 0: none has succeeded. */
  readonly succeededAt: number;
  /** The findings of the last successful run. Earlier releases record none. */
  readonly findings?: ArchiveFindings;
}

export const scheduleStates = ['ok', 'failed', 'overdue'] as const;
export type ScheduleState = (typeof scheduleStates)[number];

export function later<T extends Ordered>(known: T | undefined, other: T | undefined): T | undefined {
  if (known === undefined || other === undefined) return known ?? other;
  return (other.view - known.view || other.count - known.count) > 0 ? other : known;
}

/** Returns `run` if it wrote to the schedule's repository. Runs to an earlier repository do not count. */
export function lastRunOf({ repository }: Schedule, run: ArchiveRun | undefined): ArchiveRun | null {
  return run?.repository === repository ? run : null;
}

/**
 * Returns when the next backup is due. A recorded time that lies more than an interval in the future came
 * from a wrong clock, so the backup is due at once.
 */
export function dueAt(schedule: Schedule, since: number, run: ArchiveRun | null, now: number): number {
  const { timeOfDayMs } = schedule;
  // An earlier release may have stored an interval that is too long for a valid date.
  const everyMs = Math.min(schedule.everyMs, bounds.scheduleEveryMaxMs);
  if (Math.max(run?.startedAt ?? since, run?.endedAt ?? 0) > now + everyMs) return now;
  if (run?.ok === false) return run.endedAt + Math.min(everyMs, bounds.scheduleRetryMs);
  if (timeOfDayMs === undefined) return run === null ? now : run.startedAt + everyMs;
  const stepMs = Math.min(Math.max(everyMs, bounds.scheduleEveryMinMs), dayMs);
  const after = run === null ? since : run.startedAt + everyMs - stepMs;
  return timeOfDayMs + (Math.floor((after - timeOfDayMs) / stepMs) + 1) * stepMs;
}

/** The schedule is `overdue` if no successful backup began within the last two intervals. */
export function stateOf(
  schedule: Schedule,
  since: number,
  run: ArchiveRun | null,
  now: number,
): ScheduleState {
  if (now - Math.max(since, run?.succeededAt ?? 0) > 2 * schedule.everyMs) return 'overdue';
  return run?.ok === false ? 'failed' : 'ok';
}

export function hasWarning(findings: ArchiveFindings | undefined): boolean {
  const { warnings = [], crashReason = null, damaged = 0 } = findings ?? {};
  return warnings.length > 0 || crashReason !== null || damaged > 0;
}
