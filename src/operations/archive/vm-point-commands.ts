/** Verifying and removing the points of a VM's list (vm-points.ts), in whichever repositories they are. */
import { type ArchiveTarget, formatTarget } from '../../api/archive/target.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import type { Output } from '../output.js';
import { removeAt, type RemoveParams, verifyAt, type VerifyParams } from './point-commands.js';
import type { PointReport } from './point-list.js';
import { emptyIndex, indexOfEntries, type SnapshotIndex } from './snapshot-index.js';
import { shareIndex, type Stores, syncStores } from './snapshot-sync.js';
import { choosePoint, formerKey, readVmPoints, type VmPoints, warnOfUnread } from './vm-points.js';

export function warnOfLagging({ failures }: Stores, output: Output): void {
  for (const [{ name, role }, { detail }] of failures)
    if (role !== 'witness') output.say(`warning: the snapshots on ${name} are not up to date yet: ${detail}`);
}

/** Reads every copy, and replaces a damaged one if another is intact. Returns the list as it is then. Errors: those of choosePoint and verifyAt. */
export async function verifyVmPoints(
  place: OpenCluster,
  { choice, rate = null }: VerifyParams,
  output: Output,
): Promise<VmPoints> {
  const before = await readVmPoints(place);
  const chosen = choice === undefined ? before.points : [choosePoint(before, choice)];
  const byRepository = Map.groupBy(
    chosen.flatMap(({ copies }) => copies),
    ({ repository }) => repository,
  );
  for (const [repository, [first]] of byRepository)
    await verifyAt(
      repository,
      { choice: choice === undefined ? undefined : first!.report.name, rate },
      output,
    );
  const after = await readVmPoints(place);
  const repairable = after.points
    .filter(({ report }) => report.problem === null)
    .flatMap(({ copies }) => copies.filter(({ report }) => report.problem !== null));
  if (repairable.length === 0) return after;
  for (const { where, report } of repairable)
    output.say(`replacing a damaged copy on ${where}: ${report.problem}`);
  warnOfLagging(await syncStores(after.stores, output), output);
  return readVmPoints(place);
}

export interface VmRemoval extends Omit<RemoveParams, 'which'> {
  readonly names: readonly string[];
  /** Even the last point that can be restored. */
  readonly force: boolean;
}

/** Returns the points as they were. Errors: those of choosePoint and removeAt. */
export async function removeVmPoints(
  known: VmPoints,
  { names, force, ...params }: VmRemoval,
  output: Output,
): Promise<PointReport[]> {
  const points = [...new Set(names.map((name) => choosePoint(known, name)))];
  warnOfUnread({ unread: known.unread.filter(({ until }) => until !== null) }, output);
  const good = known.points.filter(({ report }) => report.problem === null);
  if (!force && good.length > 0 && good.every((point) => points.includes(point)))
    throw new FalconError(
      'BACKUP_REFUSED',
      'no point that can be restored would be left; --force allows that',
    );
  const single = points.filter(({ entry }) => entry === null).flatMap(({ copies }) => copies);
  for (const [repository, copies] of Map.groupBy(single, (copy) => copy.repository)) {
    // A snapshot elsewhere is no substitute for the last backup of the schedule.
    const which = {
      names: copies.map(({ report }) => report.name),
      force: force || repository !== known.scheduled,
    };
    await removeAt(repository, { ...params, which }, output);
  }
  const entries = points.flatMap(({ entry }) => (entry === null ? [] : { ...entry, isRemoved: true }));
  if (entries.length > 0 && !params.dryRun)
    warnOfLagging(await record(known, indexOfEntries(entries)), output);
  return points.map(({ report }) => report);
}

/** Takes a former repository off the list, and leaves its files alone. Errors: USAGE, those of readVmPoints. */
export async function forgetRepository(place: OpenCluster, target: ArchiveTarget): Promise<void> {
  const known = await readVmPoints(place);
  const former = known.former.find((one) => one.target === formatTarget(target));
  if (former === undefined) {
    const all = known.former.map((one) => one.target);
    const others = all.length === 0 ? 'it has none' : `it has ${listed(all)}`;
    throw new FalconError('USAGE', `${formatTarget(target)} is no former repository of the VM; ${others}`);
  }
  await record(known, { ...emptyIndex, forgotten: [formerKey(former)] });
}

/** Errors: that of the first member, if none has stored the change. */
async function record({ stores }: VmPoints, change: SnapshotIndex): Promise<Stores> {
  const shared = await shareIndex(stores, change);
  if (shared.states.size === 0) throw [...shared.failures.values()][0]!;
  return shared;
}
