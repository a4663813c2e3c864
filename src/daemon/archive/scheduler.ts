/**
 * Runs the scheduled backups while this replica is the primary. The schedule and each outcome are in the
 * cluster record, so the next primary continues where this one stops.
 *
 * The record comes from other members. So a host writes only to a target that its list of allowed paths names or, without a list,
 * that an operator's command has checked on it.
 */
import type { EventRecord } from '../../api/admin/events.js';
import type { AdminParams } from '../../api/admin/admin-requests.js';
import { AllowedPaths, allowedPathsFile } from '../../api/host/allowed-paths.js';
import { askRepository } from '../../api/archive/ask-repository.js';
import { type RepositoryState, retentionIn } from '../../api/archive/repository-state.js';
import { parseTarget } from '../../api/archive/target.js';
import type { AdminHandlers } from '../../api/admin/server.js';
import type { ScheduleStatus } from '../../api/admin/status.js';
import type { ReplicaEngine } from '../../engine/replica.js';
import {
  type ArchiveRun,
  dueAt,
  lastRunOf,
  later,
  nextOrder,
  owesBackup,
  type Schedule,
  stateOf,
  tenureOf,
} from '../../guest/schedule.js';
import { isUnsettled, type Tenure } from '../../guest/tenure.js';
import { isRunning } from '../../guest/verdict.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { Serial } from '../../lib/serial.js';
import { inEngine, SideJob, type Warn } from '../../lib/side-job.js';
import { readState, writeStateAsync } from '../../state/node-files.js';
import { type ArchiveJob, type JobOutcome, refusedJob, startArchiveJob } from './job.js';
import { OwnerWatch, type OwnerWatchPorts } from './owner-watch.js';
import { demandDone } from '../state/cluster-record.js';
import type { Recorder } from '../observe/recorder.js';

export interface SchedulerPorts extends Pick<OwnerWatchPorts, 'cluster' | 'machine'> {
  readonly engine: ReplicaEngine;
  readonly recorder: Pick<Recorder, 'record'>;
  /** Runs `guard.notify`. */
  readonly notify: (event: EventRecord) => void;
  /** The cluster's directory, this node, and its directory. */
  readonly directory: string;
  readonly node: string;
  readonly nodeDirectory: string;
  readonly warn: Warn;
}

export class ArchiveScheduler {
  readonly owner: OwnerWatch;
  private readonly writes = new Serial();
  private readonly ports: SchedulerPorts;
  /** Of the backup processes, which admin requests start too. */
  private readonly processes: SideJob;
  private checks = 0;
  private running: {
    readonly job: ArchiveJob;
    readonly startedAt: number;
    readonly repository: string;
  } | null = null;
  /** This replica's last outcome. A proposal may be dropped, so it is repeated until the record has it. */
  private outcome: ArchiveRun | undefined;
  /** Why this host refuses a target, as of the last look at its files. */
  private refusal: { readonly target: string; readonly why: string | null } | null = null;

  readonly handlers: AdminHandlers = {
    'backup-target': (params) => this.check(params),
    'backup-repository': (params) => this.inspect(params),
    'backup-schedule': (params) => this.set(params),
    'backup-now': ({ full }) => ({ startedAt: new Date(this.runNow(full)).toISOString() }),
  };

  constructor(ports: SchedulerPorts) {
    this.ports = ports;
    this.processes = new SideJob('backup', ports.warn);
    this.owner = new OwnerWatch({
      ...ports,
      whyRefused: (target) => this.whyRefused(target),
      onReplaced: (successor, target) => this.announceReplaced(successor, target),
    });
  }

  /** null: there is no schedule. */
  get status(): ScheduleStatus | null {
    const { schedule = null, since = 0 } = this.ports.engine.vm.record.current.schedule ?? {};
    if (schedule === null) return null;
    const [run, now] = [this.lastRun(schedule), Date.now()];
    const time = (at: number): string => new Date(at).toISOString();
    if (this.refusal?.target !== schedule.target) this.whyRefused(schedule.target);
    const stoppedStandbys = (this.owner.state?.standbys ?? []).flatMap(({ cluster, problem }) =>
      problem === null ? [] : [{ cluster, problem }],
    );
    return {
      ...schedule,
      ...(this.tenure?.isClaimed === true && { isClaimed: true }),
      ...(stoppedStandbys.length > 0 && { stoppedStandbys }),
      state: stateOf(schedule, since, run, now),
      accepted: this.refusal?.why === null,
      runningSince: this.running && time(this.running.startedAt),
      dueAt: time(this.dueAt(schedule, now)),
      succeededAt: run === null || run.succeededAt === 0 ? null : time(run.succeededAt),
      ...(run?.findings && { findings: run.findings }),
      last: run && { startedAt: time(run.startedAt), ok: run.ok, detail: run.detail },
    };
  }

  start(job: SideJob): void {
    job.every(bounds.schedulePollMs, () => this.poll());
    job.defer(() => this.running?.job.abort());
  }

  private get schedule(): Schedule | null {
    return this.ports.engine.vm.record.current.schedule?.schedule ?? null;
  }

  private get tenure(): Tenure | null {
    return tenureOf(this.ports.engine.vm.record.current.schedule);
  }

  /** null: the repository is this cluster's, as far as it knows. */
  private get whyNotOwner(): string | null {
    const { successor } = this.owner;
    if (successor !== null) return `${successor} has replaced this site; see falcon health`;
    return this.tenure?.isClaimed === true ? `this site has yet to take ${this.tenure.target}` : null;
  }

  private announceReplaced(successor: string, target: string): void {
    const { recorder, notify } = this.ports;
    const detail = `${successor} has replaced this site, so the VM no longer serves here`;
    const reason = `it has taken ${target}`;
    notify(recorder.record({ source: 'replica', event: 'backup', detail, reason, failed: true }));
  }

  private lastRun(schedule: Schedule): ArchiveRun | null {
    return lastRunOf(schedule, later(this.ports.engine.vm.record.current.backupRun, this.outcome));
  }

  private dueAt(schedule: Schedule, now: number): number {
    const { schedule: order, backupRun } = this.ports.engine.vm.record.current;
    if (owesBackup(order, later(backupRun, this.outcome))) return now;
    return dueAt(schedule, order?.since ?? 0, this.lastRun(schedule), now);
  }

  private poll(): void {
    const { engine } = this.ports;
    const { schedule, running } = this;
    const leads = engine.role === 'primary';
    if (!leads || running?.repository !== schedule?.repository) running?.job.abort();
    if (!leads || schedule === null) return;
    this.publish();
    if (this.whyNotOwner !== null) return;
    const [verdict, now] = [engine.vm.verdict(), Date.now()];
    // An initial sync or a failover comes first.
    const isSettled =
      verdict?.outage === 'stopped' ||
      (verdict !== null && isRunning(verdict) && !engine.vm.admin.status.starting);
    if (running === null && isSettled && now >= this.dueAt(schedule, now)) this.run(schedule, false);
  }

  private publish(): void {
    const { record } = this.ports.engine.vm;
    const backupRun = later(record.current.backupRun, this.outcome);
    if (backupRun !== undefined && backupRun !== record.current.backupRun)
      inEngine(() => record.propose({ backupRun }));
  }

  /** Errors: NOT_PRIMARY, BACKUP_REFUSED. */
  private runNow(full: boolean): number {
    const { schedule, running } = this;
    if (this.ports.engine.role !== 'primary')
      throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
    if (schedule === null) throw new FalconError('BACKUP_REFUSED', 'the VM has no schedule');
    const why = this.whyNotOwner;
    if (why !== null) throw new FalconError('BACKUP_REFUSED', why);
    if (running !== null) throw new FalconError('BACKUP_REFUSED', 'the scheduled backup is running');
    return this.run(schedule, full);
  }

  private run(schedule: Schedule, full: boolean): number {
    const { engine, directory, node } = this.ports;
    const { target, repository, rateMiBPerSecond } = schedule;
    const kept = retentionIn(schedule);
    const [startedAt, view] = [Date.now(), engine.core.status.view];
    const why = this.whyRefused(target);
    const words = [
      ...[directory, '--json', `--repository=${target}`, `--repository-id=${repository}`],
      ...(kept === null ? [] : [`--keep-daily=${kept.keepDaily}`, `--keep-weekly=${kept.keepWeekly}`]),
      ...(rateMiBPerSecond === undefined ? [] : [`--rate=${rateMiBPerSecond}M`]),
      // Hosts need no ssh access to each other.
      ...(engine.vm.verdict()?.outage === 'stopped' ? [] : ['--node', node]),
      ...(full ? ['--full'] : []),
    ];
    const job = why === null ? startArchiveJob(this.processes, words) : refusedJob(why);
    this.running = { job, startedAt, repository };
    this.processes.run(async () => this.ended(schedule, { startedAt, view }, await job.ended));
    return startedAt;
  }

  private ended(
    schedule: Schedule,
    { startedAt, view }: Pick<ArchiveRun, 'startedAt' | 'view'>,
    outcome: JobOutcome,
  ): void {
    const { engine, recorder, notify } = this.ports;
    const { ok, detail, findings = this.lastRun(schedule)?.findings } = outcome;
    const endedAt = Date.now();
    this.running = null;
    const summary = `the scheduled backup ${ok ? 'is stored' : 'has failed'}`;
    const failed = !ok || (outcome.findings?.damaged ?? 0) > 0;
    const event = recorder.record({
      source: 'replica',
      event: 'backup',
      detail: summary,
      reason: detail,
      failed,
      durationMs: endedAt - startedAt,
    });
    if (failed) notify(event);
    // The next primary makes up for it.
    if (engine.role !== 'primary' || engine.core.status.view !== view) return;
    const count = (later(engine.vm.record.current.backupRun, this.outcome)?.count ?? 0) + 1;
    const succeededAt = ok ? startedAt : (this.lastRun(schedule)?.succeededAt ?? 0);
    this.outcome = {
      view,
      count,
      repository: schedule.repository,
      startedAt,
      endedAt,
      ok,
      detail,
      succeededAt,
      ...(findings && { findings }),
    };
    this.publish();
  }

  private checkedTargets(): readonly string[] {
    return readState(this.ports.nodeDirectory, 'backupTargets') ?? [];
  }

  private whyRefused(target: string): string | null {
    const { node } = this.ports;
    let why: string | null;
    try {
      const list = AllowedPaths.read();
      const isAccepted = list?.allowsTarget(parseTarget(target)) ?? this.checkedTargets().includes(target);
      const remedy = list === null ? `run falcon schedule --to again` : `add it to ${allowedPathsFile} there`;
      why = isAccepted ? null : `${node} has not accepted the target ${target}; ${remedy}`;
    } catch (error) {
      why = messageOf(error);
    }
    this.refusal = { target, why };
    return why;
  }

  /** From here, because the unit's sandbox decides what the job can reach. Errors: HOST_RESTRICTED, BACKUP_REFUSED, USAGE. */
  private async check({
    target,
    continue: continues,
  }: AdminParams<'backup-target'>): Promise<{ repository: string }> {
    if (AllowedPaths.read()?.allowsTarget(parseTarget(target)) === false)
      throw new FalconError('HOST_RESTRICTED', `${target} is not in ${allowedPathsFile}`);
    if (this.checks >= bounds.backupChecksMax)
      throw new FalconError('BACKUP_REFUSED', `${this.checks} earlier checks of a target have not ended`);
    this.checks++;
    const words = [
      this.ports.directory,
      `--repository=${target}`,
      '--check',
      ...(continues ? ['--continue'] : []),
    ];
    const { ok, detail } = await startArchiveJob(this.processes, words).ended;
    this.checks--;
    if (!ok) throw new FalconError('BACKUP_REFUSED', detail.replace(/^BACKUP_REFUSED: [^:]*: /, ''));
    // That of the schedule stays accepted, since this one may never be set.
    const used: unknown[] = [this.schedule?.target, this.tenure?.target];
    const kept = this.checkedTargets().filter((one) => used.includes(one) && one !== target);
    await this.writes.run(() =>
      writeStateAsync(this.ports.nodeDirectory, 'backupTargets', [...kept, target]),
    );
    this.refusal = null;
    return { repository: detail };
  }

  /** Errors: BACKUP_REFUSED, those of askRepository. */
  private async inspect({
    target,
    preview,
    retention,
  }: AdminParams<'backup-repository'>): Promise<RepositoryState> {
    const { cluster } = this.ports;
    const why = this.whyRefused(target);
    if (why !== null) throw new FalconError('BACKUP_REFUSED', why);
    const typed = retention && { cluster, retention: { ...retention, isTyped: true } };
    return askRepository(target, { preview, ...typed });
  }

  /** Errors: NOT_PRIMARY, CHANGE_REFUSED, LEADERSHIP_LOST. */
  private async set({ schedule, allowTwin }: AdminParams<'backup-schedule'>): Promise<object> {
    const { engine } = this.ports;
    if (engine.role !== 'primary') throw new FalconError('NOT_PRIMARY', 'this node is not the primary');
    const { view } = engine.core.status;
    const before = engine.vm.record.current.schedule;
    const tenure = allowTwin ? null : tenureWith(schedule, this.tenure);
    const order = nextOrder(before, { schedule, tenure }, view, Date.now());
    demandDone(await engine.vm.record.commit({ schedule: order }, view), 'CHANGE_REFUSED');
    this.processes.run(() => this.owner.look());
    return {};
  }
}

/** No change of the schedule lets a replaced site serve. A claim ends when the site moves to another repository. */
function tenureWith(schedule: Schedule | null, known: Tenure | null): Tenure | null {
  if (known !== null && schedule?.repository === known.repository)
    return { ...known, target: schedule.target };
  return known?.successor !== undefined || (schedule === null && isUnsettled(known)) ? known : null;
}
