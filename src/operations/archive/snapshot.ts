/** Snapshots are named points. They go to the schedule's repository, or else to one in the VM's directory. */
import { join } from 'node:path';

import { formatTarget } from '../../api/archive/target.js';
import type { ArchiveTarget } from '../../api/archive/target.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../import/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError } from '../../lib/errors.js';
import { falconCommand } from '../../lib/shell.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { formatBytes } from '../../lib/units.js';
import type { Output } from '../output.js';
import { backUp } from './archive.js';
import { listPoints } from './point-commands.js';
import type { RepositoryPlace } from './point-commands.js';
import type { PointReport } from './point-list.js';
import { requirePointLabel } from './points.js';
import { isRepository } from './repository-directory.js';
import type { RepositoryOrder } from './repository.js';
import { scheduledTarget } from './schedule.js';

export interface SnapshotParams {
  readonly name: string;
  /** Absent: the schedule's, or else the VM's own. */
  readonly repository?: ArchiveTarget | undefined;
}

/** The repository of a VM that has no schedule. */
export function ownRepository({ directory }: OpenCluster): RepositoryPlace {
  return { target: { ssh: null, directory: join(directory, 'snapshots') }, host: null };
}

/** null: the VM has no schedule, according to its hosts. */
async function scheduledRepository(place: OpenCluster): Promise<RepositoryPlace | null> {
  try {
    return await scheduledTarget(place);
  } catch (error) {
    if (['USAGE', 'DAEMON_UNREACHABLE'].includes(asFalconError(error).code)) return null;
    throw error;
  }
}

/** Where the VM has points: the schedule's repository, then its own. */
export async function repositoriesOf(place: OpenCluster): Promise<RepositoryPlace[]> {
  const [scheduled, own] = [await scheduledRepository(place), ownRepository(place)];
  return [...(scheduled === null ? [] : [scheduled]), ...(isRepository(own.target.directory) ? [own] : [])];
}

/** Errors: USAGE, those of backUp and listPoints. */
export async function takeSnapshot(
  place: OpenCluster,
  { name, repository: given }: SnapshotParams,
  output: Output,
): Promise<PointReport> {
  requirePointLabel(name);
  const scheduled = given === undefined ? await scheduledRepository(place) : null;
  // If its storage is not mounted, a new repository must not be made in its place.
  if (scheduled !== null) await listPoints(scheduled);
  const isOwn = given === undefined && scheduled === null;
  const repository =
    given === undefined ? (scheduled ?? ownRepository(place)) : { target: given, host: null };
  const where = formatTarget(repository.target);
  if (isOwn && !isRepository(where))
    output.say(
      `the VM has no schedule, so ${where} becomes its repository; the first snapshot reads all its data`,
    );
  // Reverts leave unnamed points, and no schedule would expire them there.
  const retention = isOwn ? { keepDaily: 0, keepWeekly: 0 } : null;
  await storePoint(place, repository, { name, retention }, output);
  const points = await listPoints(repository);
  const point = points.find(({ label }) => label === name)!;
  const total = points.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0);
  output.out(
    `${name} adds ${formatBytes(point.bytes ?? 0)} to ${where}, which now holds ${formatBytes(total)}`,
  );
  const more = given === undefined ? [] : ['--repository', where];
  output.say(`to return to it: ${falconCommand('revert', place.directory, name, ...more)}`);
  return point;
}

/** Adds a point of the VM's newest disks. It waits for a backup that is running. Errors: those of backUp. */
export async function storePoint(
  place: OpenCluster,
  { target, host }: RepositoryPlace,
  order: Pick<RepositoryOrder, 'name' | 'retention'>,
  output: Output,
): Promise<void> {
  const to = {
    kind: 'repository',
    target: { ...target, host },
    json: false,
    id: null,
    full: false,
    ...order,
  } as const;
  const progress = new Progress(output);
  for (const end = monotonicMs() + bounds.scheduledBackupWaitMs; ; await sleep(bounds.statusWatchMs)) {
    try {
      await backUp(
        place.directory,
        { to, node: null, disks: 'newest', rate: null },
        { ...output, out: output.say },
      );
      return;
    } catch (error) {
      const { code, detail } = asFalconError(error);
      if (code !== 'BACKUP_REFUSED' || !detail.includes('another backup is') || monotonicMs() >= end)
        throw error;
      progress.report('waiting for another backup to end');
    }
  }
}
