/** Setting a VM's backup schedule, and running it at once. The primary's daemon does the rest (src/daemon/archive/scheduler.ts). */
import { formatTarget, parseTarget } from '../../api/archive/target.js';
import type { ArchiveTarget } from '../../api/archive/target.js';
import { nodeNamed } from '../../api/directory/cluster.js';
import type { ReplicaStatus, ScheduleStatus } from '../../api/admin/status.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { fitsDays, later } from '../../guest/schedule.js';
import type { Schedule } from '../../guest/schedule.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../import/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { findingTexts } from '../observe/schedule-text.js';
import type { Output } from '../output.js';
import { answered, fetchAll, refuseSilence, requirePrimary } from '../replicas.js';
import { patientStatus } from './archive-source.js';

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

/** Errors: USAGE, BACKUP_REFUSED, HOST_RESTRICTED, CHANGE_REFUSED, DAEMON_UNREACHABLE. */
export async function setSchedule(place: OpenCluster, change: ScheduleChange, output: Output): Promise<void> {
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('BACKUP_REFUSED', 'the VM has no disks');
  const { node, schedule: before } = await findPrimary(place);
  const settings = settingsAfter(change, before ?? scheduleDefaults);
  const where =
    change.target === null
      ? before
      : await checkTarget(place, change.target, change.continues === true, output);
  if (where === undefined) throw new FalconError('USAGE', 'the VM has no schedule yet; --to sets its target');
  const schedule: Schedule = { target: where.target, repository: where.repository, ...settings };
  await place.host(node).ask('backup-schedule', { schedule }, { timeoutMs: boundsOf(place).adminSlowMs });
  const kept = (await patientStatus(place, node)).schedule;
  if (kept?.timeOfDayMs !== settings.timeOfDayMs || kept?.rateMiBPerSecond !== settings.rateMiBPerSecond)
    throw new FalconError(
      'CHANGE_REFUSED',
      `${node} runs an older release, and has set the schedule without --at and --rate`,
    );
}

type Settings = Omit<Schedule, 'target' | 'repository'>;

/** Errors: USAGE. */
function settingsAfter(change: ScheduleChange, before: Settings): Settings {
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
    keepDaily: change.keepDaily ?? before.keepDaily,
    keepWeekly: change.keepWeekly ?? before.keepWeekly,
    ...(timeOfDayMs !== 'none' && { timeOfDayMs }),
    ...(rateMiBPerSecond !== 'none' && { rateMiBPerSecond }),
  };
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
async function storedSchedule({
  config,
  host,
}: OpenCluster): Promise<(Schedule & { readonly node: string }) | null> {
  const asked = await Promise.allSettled(
    config.nodes.map(async (node) => ({ node, order: (await host(node.name).targets()).schedule })),
  );
  const answers = asked.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
  const schedule = answers.map(({ order }) => order).reduce(later, undefined)?.schedule ?? null;
  const nodes = answers.map(({ node }) => node);
  return (
    schedule && { ...schedule, node: (nodes.find(isHere) ?? nodes.find(({ vm }) => vm) ?? nodes[0]!).name }
  );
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
  const { node, startedAt } = await startScheduled(place, full);
  const interrupt = new Interrupt();
  const progress = new Progress(output, interrupt);
  try {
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
  } finally {
    interrupt.dispose();
  }
}
