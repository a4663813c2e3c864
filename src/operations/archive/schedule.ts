/** Setting a VM's backup schedule, and running it at once. The primary's daemon does the rest (src/daemon/archive/scheduler.ts). */
import { isDeepStrictEqual } from 'node:util';

import type { AdminInput } from '../../api/admin/admin-requests.js';
import { askRepository } from '../../api/archive/ask-repository.js';
import { keepingOf, type RepositoryState, retentionIn } from '../../api/archive/repository-state.js';
import { type ArchiveTarget, formatTarget, parseTarget } from '../../api/archive/target.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { ReplicaStatus, ScheduleStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { fitsDays, type Schedule } from '../../guest/schedule.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { findingTexts } from '../observe/schedule-text.js';
import { storedOrder } from '../observe/stored-order.js';
import type { Output } from '../output.js';
import { answered, fetchAll, refuseSilence, requirePrimary } from '../replicas.js';
import { patientStatus } from './archive-source.js';
import { expiryText } from './prune.js';
import { repositoryStatus } from './repository-status.js';
import { longerOf, type Retention } from './retention.js';

/** null: as it is, or the default. */
export interface ScheduleChange {
  readonly target: ArchiveTarget | null;
  /** The target may be the repository of an earlier cluster of the VM. */
  readonly continues?: boolean;
  readonly everyMs: number | null;
  readonly keepDaily: number | null;
  readonly keepWeekly: number | null;
  readonly timeOfDayMs: number | 'none' | null;
  readonly rateMiBPerSecond: number | 'none' | null;
}

export const scheduleDefaults = { everyMs: 86_400_000, keepDaily: 7, keepWeekly: 4 } as const;

function findPrimary(place: OpenCluster): Promise<ReplicaStatus> {
  return requirePrimary(place, 'CHANGE_REFUSED', 'there is no primary; see falcon status');
}

/** Errors: USAGE, BACKUP_REFUSED, HOST_RESTRICTED, CHANGE_REFUSED, DAEMON_UNREACHABLE, those of askRepository. */
export async function setSchedule(place: OpenCluster, change: ScheduleChange, output: Output): Promise<void> {
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  const { node, schedule: before } = await findPrimary(place);
  // A mistake shows before the repository is taken.
  cadenceAfter(change, before ?? scheduleDefaults);
  const where =
    change.target === null
      ? before
      : await checkTarget(place, change.target, change.continues === true, output);
  if (where === undefined) throw new FalconError('USAGE', 'the VM has no schedule yet; --to sets its target');
  const { target, repository } = where;
  const inspect: Inspect = (params) =>
    place.host(node).ask('backup-repository', { target, ...params }, { timeoutMs: bounds.hostFactsMs });
  const needsState = (change.target ?? change.keepDaily ?? change.keepWeekly) !== null;
  const state = needsState ? await inspect({}) : null;
  const cadence = cadenceAfter(change, before ?? state?.schedule ?? scheduleDefaults);
  const known = state === null ? retentionIn(before!) : presentRetention(state, before);
  const retention = retentionAfter(change, known);
  if (state !== null && retention !== null) await storeRetention(inspect, state, retention, output);
  const schedule: Schedule = { target, repository, ...cadence, ...keepingOf(retention) };
  await place.host(node).ask('backup-schedule', { schedule }, { timeoutMs: boundsOf(place).adminSlowMs });
}

type Inspect = (params: Omit<AdminInput<'backup-repository'>, 'target'>) => Promise<RepositoryState>;
type Cadence = Pick<Schedule, 'everyMs' | 'timeOfDayMs' | 'rateMiBPerSecond'>;

/** Errors: USAGE. */
function cadenceAfter(change: ScheduleChange, before: Cadence): Cadence {
  const everyMs = change.everyMs ?? before.everyMs;
  const timeOfDayMs = change.timeOfDayMs ?? before.timeOfDayMs ?? 'none';
  const rateMiBPerSecond = change.rateMiBPerSecond ?? before.rateMiBPerSecond ?? 'none';
  if (timeOfDayMs !== 'none' && !fitsDays(everyMs))
    throw new FalconError(
      'USAGE',
      'with a time of day, --every must divide a day or be whole days; --at none removes the time',
    );
  return {
    everyMs,
    ...(timeOfDayMs !== 'none' && { timeOfDayMs }),
    ...(rateMiBPerSecond !== 'none' && { rateMiBPerSecond }),
  };
}

/** null: none is known. A repository without points takes that of the VM's former one, or the default. */
export function presentRetention(
  { id, retention, hasPoints }: RepositoryState,
  before: Schedule | undefined,
): Retention | null {
  const own = before === undefined ? null : retentionIn(before);
  if (before?.repository === id) return longerOf(retention, own);
  const { keepDaily, keepWeekly } = scheduleDefaults;
  return retention ?? (hasPoints ? null : (own ?? { keepDaily, keepWeekly }));
}

/** A count that is neither typed nor known removes nothing. */
export function retentionAfter(
  { keepDaily, keepWeekly }: Pick<ScheduleChange, keyof Retention>,
  known: Retention | null,
): Retention | null {
  if (keepDaily === null && keepWeekly === null) return known;
  const rest = keepingOf(known);
  return { keepDaily: keepDaily ?? rest.keepDaily, keepWeekly: keepWeekly ?? rest.keepWeekly };
}

/** Errors: BACKUP_REFUSED. */
async function storeRetention(
  inspect: Inspect,
  state: RepositoryState,
  retention: Retention,
  output: Output,
): Promise<void> {
  if (isDeepStrictEqual(state.retention, retention)) return;
  const { expiring = [] } = state.hasPoints ? await inspect({ preview: retention }) : {};
  if (expiring.length > 0) output.say(`with this retention, the next backup removes ${expiryText(expiring)}`);
  const { owner, retention: stored } = await inspect({ retention });
  if (!isDeepStrictEqual(stored, retention))
    throw new FalconError('BACKUP_REFUSED', `the repository belongs to ${owner}, which sets its retention`);
}

/** The points stay. Errors: CHANGE_REFUSED, DAEMON_UNREACHABLE. */
export async function endSchedule(place: OpenCluster): Promise<void> {
  const { node, schedule } = await findPrimary(place);
  if (schedule === undefined) return;
  await place
    .host(node)
    .ask('backup-schedule', { schedule: null }, { timeoutMs: boundsOf(place).adminSlowMs });
}

/** Each host that may become the primary has to find the same repository there. One at a time, since the first makes it. */
async function checkTarget(
  place: OpenCluster,
  given: ArchiveTarget,
  continues: boolean,
  output: Output,
): Promise<Pick<Schedule, 'target' | 'repository'>> {
  const target = formatTarget(given);
  // Otherwise the repository would be taken, and no schedule set.
  if (continues && given.ssh !== null) await askRepository(target, {}).catch(throwMismatch);
  const running = answered(await fetchAll(place)).map(({ node }) => node);
  const found = new Map<string, string>();
  for (const { name } of place.config.nodes.filter(({ vm }) => vm)) {
    if (!running.includes(name)) {
      output.say(`warning: ${name} does not respond, and runs no backups until this command is repeated`);
      continue;
    }
    const answer = place
      .host(name)
      .ask('backup-target', { target, continue: continues }, { timeoutMs: bounds.hostFactsMs });
    const { repository } = await answer.catch((error: unknown) => {
      const { code, detail } = asFalconError(error);
      if (code !== 'BACKUP_REFUSED') throw error;
      const hint = detail.includes('EROFS') ? '; a replica may write only below /var/lib/falcon-shared' : '';
      throw new FalconError('BACKUP_REFUSED', `${name} cannot write to ${target}: ${detail}${hint}`, {
        cause: error,
      });
    });
    found.set(repository, name);
    if (found.size > 1)
      throw new FalconError(
        'BACKUP_REFUSED',
        `${target} is not the same directory on ${listed([...found.values()])}; use shared storage, or HOST:/DIRECTORY`,
      );
  }
  const [repository] = found.keys();
  if (repository === undefined) throw new FalconError('BACKUP_REFUSED', 'no host that runs the VM responds');
  return { target, repository };
}

/** As the newest view has it; null: there is none. Errors: DAEMON_UNREACHABLE. */
export async function readSchedule(
  place: OpenCluster,
): Promise<(ScheduleStatus & { readonly node: string }) | null> {
  const rows = await fetchAll(place);
  refuseSilence(place, rows);
  const rank = ({ view, role }: ReplicaStatus): number =>
    3 * view + Number(role === 'primary') - Number(role === 'witness');
  const { node, schedule } = answered(rows).sort((a, b) => rank(b) - rank(a))[0]!;
  return schedule === undefined ? null : { ...schedule, node };
}

/** As the hosts that can be reached have stored it; null: they have none. */
async function storedSchedule(place: OpenCluster): Promise<(Schedule & { readonly node: string }) | null> {
  const stored = await storedOrder(place);
  return stored?.order.schedule == null ? null : { ...stored.order.schedule, node: stored.node.name };
}

/** `host`: the ssh destination of a host that has the directory; null: this machine has. Errors: USAGE, DAEMON_UNREACHABLE. */
export async function scheduledTarget(
  place: OpenCluster,
): Promise<{ target: ArchiveTarget; host: string | null }> {
  const schedule = await readSchedule(place).catch(async (error: unknown) => {
    const stored = asFalconError(error).code === 'DAEMON_UNREACHABLE' ? await storedSchedule(place) : null;
    if (stored === null) throw error;
    return stored;
  });
  if (schedule === null)
    throw new FalconError('USAGE', 'the VM has no schedule; give the repository in place of the VM');
  const node = nodeNamed(place.config, schedule.node);
  return { target: parseTarget(schedule.target), host: isHere(node) ? null : node.ssh };
}

/** Returns the primary, and when it began. Errors: USAGE, BACKUP_REFUSED, DAEMON_UNREACHABLE. */
export async function startScheduled(
  place: OpenCluster,
  full: boolean,
): Promise<{ node: string; startedAt: string }> {
  const { node, schedule } = await requirePrimary(
    place,
    'BACKUP_REFUSED',
    'there is no primary; see falcon status',
  );
  if (schedule === undefined)
    throw new FalconError(
      'USAGE',
      'the VM has no schedule; give --to or --repository, or see falcon schedule',
    );
  return { node, ...(await place.host(node).ask('backup-now', { full })) };
}

/** Ctrl-C ends only the wait. Errors: those of startScheduled, BACKUP_FAILED, INTERRUPTED. */
export async function runScheduled(place: OpenCluster, full: boolean, output: Output): Promise<void> {
  await awaitScheduled(place, await startScheduled(place, full), output);
}

/** As `runScheduled`, but a backup that is running will do. */
export async function joinScheduled(place: OpenCluster, output: Output): Promise<void> {
  const started = await startScheduled(place, false).catch(async (error: unknown) => {
    const schedule = await readSchedule(place);
    if (schedule?.runningSince == null) throw error;
    return { node: schedule.node, startedAt: schedule.runningSince };
  });
  await awaitScheduled(place, started, output);
}

async function awaitScheduled(
  place: OpenCluster,
  { node, startedAt }: { readonly node: string; readonly startedAt: string },
  output: Output,
): Promise<void> {
  using interrupt = new Interrupt();
  const progress = new Progress(output, interrupt);
  for (; ; await interrupt.pause(bounds.statusWatchMs)) {
    interrupt.check();
    const { schedule } = await patientStatus(place, node);
    const { runningSince, last } = schedule ?? {};
    progress.report(`${node} is running the backup`);
    if (runningSince === startedAt) continue;
    if (last?.startedAt !== startedAt)
      throw new FalconError('BACKUP_FAILED', `${node} is no longer the primary`);
    if (!last.ok) throw new FalconError('BACKUP_FAILED', last.detail);
    for (const text of findingTexts(schedule ?? {})) output.say(`warning: ${text}`);
    return output.out(last.detail);
  }
}

/** What a pruning of the schedule's repository keeps; null: all. Errors: DAEMON_UNREACHABLE, those of repositoryStatus. */
export async function scheduledRetention(place: OpenCluster): Promise<Retention | null> {
  const schedule = await readSchedule(place);
  if (schedule === null) return null;
  const { retention } = await repositoryStatus(await scheduledTarget(place));
  return longerOf(retention, retentionIn(schedule));
}

function throwMismatch(error: unknown): void {
  if (asFalconError(error).code === 'VERSION_MISMATCH') throw error;
}
