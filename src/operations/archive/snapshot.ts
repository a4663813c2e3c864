/** Snapshots are named points. They go to the schedule's repository, or else to the VM's own, of which each server has a copy. */
import { type ArchiveTarget, formatTarget } from '../../api/archive/target.js';
import { dayMs } from '../../guest/schedule.js';
import { hasMachines, type OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { monotonicMs, sleep } from '../../lib/time.js';
import { formatBytes } from '../../lib/units.js';
import type { Output } from '../output.js';
import { backUp } from './archive.js';
import { listPoints, type RepositoryPlace } from './point-commands.js';
import type { PointReport } from './point-list.js';
import { requirePointLabel } from './points.js';
import type { RepositoryOrder } from './repository.js';
import { indexOfEntries } from './snapshot-index.js';
import {
  isBusy,
  readStores,
  shareIndex,
  type Store,
  type Stores,
  storesOf,
  syncStores,
} from './snapshot-sync.js';
import { warnOfLagging } from './vm-point-commands.js';
import { isScheduledTarget, readVmPoints, requireFreeName, scheduledRepository } from './vm-points.js';

export interface SnapshotParams {
  readonly name: string;
  /** Absent: the schedule's, or else the VM's own. */
  readonly repository?: ArchiveTarget | undefined;
}

/** Where new points go: the schedule's repository, or else a server's copy of the VM's own. Errors: HOST_UNREACHABLE, BACKUP_FAILED. */
export async function currentRepository(place: OpenCluster): Promise<RepositoryPlace> {
  return (await scheduledRepository(place)) ?? fullestServer(await readStores(storesOf(place))).place;
}

/** The next point is smallest there. Errors: that of the first server, if none can be read. */
function fullestServer({ states, failures }: Stores): Store {
  const servers = [...states].filter(([{ role }]) => role === 'server');
  const [fullest] = servers.sort(([, a], [, b]) => b.points.length - a.points.length)[0] ?? [];
  if (fullest !== undefined) return fullest;
  const [{ name }, { code, detail }] = [...failures].find(([{ role }]) => role === 'server')!;
  throw new FalconError(code, `no server can store the point; ${name}: ${detail}`);
}

export function isOwnRepository(place: OpenCluster, target: ArchiveTarget): boolean {
  return storesOf(place).some((store) => formatTarget(store.place.target) === formatTarget(target));
}

/** A repository that is not on the VM's list has names of its own. Errors: those of readVmPoints and requireFreeName. */
export async function requireFreeNameIn(
  place: OpenCluster,
  target: ArchiveTarget,
  name: string,
): Promise<void> {
  if (isOwnRepository(place, target) || (await isScheduledTarget(place, target)))
    requireFreeName(await readVmPoints(place), name);
}

/** Errors: USAGE, those of requireFreeName, backUp and listPoints. */
export async function takeSnapshot(
  place: OpenCluster,
  { name, repository: given }: SnapshotParams,
  output: Output,
): Promise<PointReport> {
  requirePointLabel(name);
  if (given !== undefined) await requireFreeNameIn(place, given, name);
  const repository =
    given === undefined ? await prepareRepository(place, name, output) : { target: given, host: null };
  await addPointOfVm(place, repository, { name, retention: null }, output);
  const stores = await copyToServers(place, repository, output);
  const points = await listPoints(repository);
  const point = points.find(({ label }) => label === name)!;
  const total = points.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0);
  const holders = [...(stores?.states ?? [])]
    .filter(([, state]) => state.points.some(({ createdAt }) => createdAt === point.createdAt))
    .map(([store]) => store.name);
  const hosts = hasMachines(place) && holders.length > 0 ? ` on ${listed(holders.sort())}` : '';
  const where = formatTarget(repository.target);
  output.out(
    `${name} adds ${formatBytes(point.bytes ?? 0)} to ${where}${hosts}, which now holds ${formatBytes(total)}`,
  );
  const more = given === undefined ? [] : ['--repository', where];
  output.say(`to return to it: ${falconCommand('revert', place.directory, name, ...more)}`);
  return point;
}

async function prepareRepository(place: OpenCluster, name: string, output: Output): Promise<RepositoryPlace> {
  const known = await readVmPoints(place);
  // This also keeps a new repository from being made in the place of one that is not mounted.
  requireFreeName(known, name);
  if (known.scheduled !== null) return known.scheduled;
  const { index } = known.stores;
  if (index.points.length === 0) {
    const where = hasMachines(place) ? 'each server' : formatTarget(fullestServer(known.stores).place.target);
    output.say(`the VM has no schedule, so ${where} stores its snapshots; the first one reads all its data`);
    return fullestServer(known.stores).place;
  }
  // Reverts leave unnamed points, and no schedule would expire them.
  // The newest stays, since the one before it may hold what a revert has discarded.
  const live = index.points
    .filter(({ isRemoved }) => !isRemoved)
    .toSorted((a, b) => a.createdAt.localeCompare(b.createdAt));
  const expired = live
    .slice(0, -1)
    .filter(({ label, createdAt }) => label === null && Date.parse(createdAt) < Date.now() - dayMs);
  // A server that was away may also have a removed point of this name.
  const removals = indexOfEntries(expired.map((entry) => ({ ...entry, isRemoved: true })));
  return fullestServer(await shareIndex(known.stores, removals)).place;
}

/**
 * Adds a point of the VM's newest disks. It waits for a backup that is running. A point of the VM's own repository is then
 * copied to the other servers; a failure of that is a warning, and their daemons make up for it. Errors: those of backUp.
 */
export async function storePoint(
  place: OpenCluster,
  repository: RepositoryPlace,
  order: Pick<RepositoryOrder, 'name' | 'retention'>,
  output: Output,
): Promise<void> {
  await addPointOfVm(place, repository, order, output);
  await copyToServers(place, repository, output);
}

/** After a change of one copy of the VM's own repository. null: it is another repository. Errors: INTERRUPTED. */
export async function copyToServers(
  place: OpenCluster,
  { target }: RepositoryPlace,
  output: Output,
): Promise<Stores | null> {
  if (!isOwnRepository(place, target)) return null;
  const stores = await syncStores(await readStores(storesOf(place)), output);
  warnOfLagging(stores, output);
  return stores;
}

async function addPointOfVm(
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
      if (!isBusy(error) || monotonicMs() >= end) throw error;
      progress.report('waiting for another backup to end');
    }
  }
}
