/**
 * The one list of a VM's points: those of its schedule's repository, of the repositories of earlier schedules, and of its own,
 * of which each server has a copy. Every command that takes a VM and a point looks it up here.
 */
import { type ArchiveTarget, formatTarget, parseTarget } from '../../api/archive/target.js';
import { type FormerRepository, later } from '../../guest/schedule.js';
import { isHere } from '../../hosts/launch.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { listed } from '../../lib/names.js';
import type { Output } from '../output.js';
import { listPoints, type RepositoryPlace } from './point-commands.js';
import { type PointReport, reportSchema } from './point-list.js';
import { type PointChoice, timeOfName } from './points.js';
import { scheduledTarget } from './schedule.js';
import { copiesOf, type IndexEntry } from './snapshot-index.js';
import { readStores, type Stores, storesOf } from './snapshot-sync.js';

export interface PointCopy {
  /** A member, or a repository's target. */
  readonly where: string;
  readonly repository: RepositoryPlace;
  readonly report: PointReport;
}

export interface VmPoint {
  readonly report: PointReport;
  /** Those that could be read, the intact ones first. */
  readonly copies: readonly PointCopy[];
  /** Of a point of the VM's own repository. */
  readonly entry: IndexEntry | null;
}

export interface Unread {
  /** It names the repository. */
  readonly error: FalconError;
  /** It has no point after this time. null: it is one copy, and the index lists its points. */
  readonly until: number | null;
}

export interface VmPoints {
  /** The oldest first. */
  readonly points: readonly VmPoint[];
  readonly unread: readonly Unread[];
  /** null: the VM has no schedule. */
  readonly scheduled: RepositoryPlace | null;
  readonly former: readonly FormerRepository[];
  readonly stores: Stores;
}

/** A former repository in the index. It is listed again once it has had another schedule. */
export function formerKey({ target, until }: FormerRepository): string {
  return `${until} ${target}`;
}

/** null: the VM has no schedule, according to the hosts that respond. */
export async function scheduledRepository(place: OpenCluster): Promise<RepositoryPlace | null> {
  try {
    return await scheduledTarget(place);
  } catch (error) {
    if (['USAGE', 'DAEMON_UNREACHABLE'].includes(asFalconError(error).code)) return null;
    throw error;
  }
}

/** `host`: as in `RepositoryPlace`. Errors: those of the first host, if none responds. */
async function formerRepositories(
  place: OpenCluster,
): Promise<{ former: readonly FormerRepository[]; host: string | null }> {
  const asked = await Promise.allSettled(
    place.config.nodes.map(async (node) => ({
      node,
      order: (await place.host(node.name).targets()).schedule,
    })),
  );
  const answers = asked.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
  if (answers.length === 0) throw asFalconError((asked[0] as PromiseRejectedResult).reason);
  const servers = answers.map(({ node }) => node).filter(({ vm }) => vm);
  const host = servers.some(isHere) ? null : (servers[0]?.ssh ?? null);
  return { former: answers.map(({ order }) => order).reduce(later, undefined)?.former ?? [], host };
}

/** Whether the VM's schedule, or an earlier one, has this target. Reads no repository. Errors: as for `readVmPoints`. */
export async function isScheduledTarget(place: OpenCluster, target: ArchiveTarget): Promise<boolean> {
  const [scheduled, { former }] = await Promise.all([scheduledRepository(place), formerRepositories(place)]);
  const targets = [scheduled && formatTarget(scheduled.target), ...former.map((one) => one.target)];
  return targets.includes(formatTarget(target));
}

/** A repository that cannot be read is reported in `unread`. Errors: HOST_UNREACHABLE if no host responds. */
export async function readVmPoints(place: OpenCluster): Promise<VmPoints> {
  const [scheduled, { former: known, host }, stores] = await Promise.all([
    scheduledRepository(place),
    formerRepositories(place),
    readStores(storesOf(place)),
  ]);
  const former = known.filter((one) => !stores.index.forgotten.includes(formerKey(one)));
  const listings = await Promise.all([
    ...former.map((one) => listRepository({ target: parseTarget(one.target), host }, one)),
    ...(scheduled === null ? [] : [listRepository(scheduled, null)]),
  ]);
  const lists = [ownPoints(stores), ...listings.filter((one) => Array.isArray(one))].filter(
    ({ length }) => length > 0,
  );
  // A repository knows the order of its points even if a clock was wrong.
  const points = lists.length === 1 ? lists[0]! : lists.flat().sort((a, b) => timeOf(a) - timeOf(b));
  const unread = [...listings.filter((one): one is Unread => !Array.isArray(one)), ...unreadStores(stores)];
  return { points, unread, scheduled, former, stores };
}

function timeOf({ report }: VmPoint): number {
  return Date.parse(report.createdAt ?? report.at);
}

async function listRepository(
  repository: RepositoryPlace,
  former: FormerRepository | null,
): Promise<VmPoint[] | Unread> {
  const where = formatTarget(repository.target);
  try {
    const reports = await listPoints(repository);
    const ids = reports.flatMap(({ repositoryId }) => repositoryId ?? []);
    if (former !== null && ids.length > 0 && !ids.includes(former.repository))
      throw new FalconError('BACKUP_INVALID', 'another repository is in its place');
    return reports.map((report) => ({ report, copies: [{ where, repository, report }], entry: null }));
  } catch (error) {
    const subject = `the ${former === null ? "schedule's" : 'former'} repository ${where}`;
    const hint = former === null ? '' : '; if it is gone for good, see falcon points forget';
    return { error: unreadable(subject, error, hint), until: former?.until ?? Infinity };
  }
}

function unreadable(subject: string, cause: unknown, hint = ''): FalconError {
  const { code, detail } = asFalconError(cause);
  const text = `${subject} could not be read: ${detail}${hint}`;
  return new FalconError(code === 'HOST_UNREACHABLE' ? code : 'BACKUP_FAILED', text, { cause });
}

function unreadStores({ states, failures }: Stores): Unread[] {
  return [...failures]
    .filter(([{ role }]) => role !== 'witness')
    .map(([{ name }, error]) => ({
      error: unreadable(`the snapshots on ${name}`, error),
      until: states.size === 0 ? Infinity : null,
    }));
}

function ownPoints({ index, states }: Stores): VmPoint[] {
  const all = [...states].flatMap(([{ name, place }, { points }]) =>
    points.map((report) => ({ where: name, repository: place, report })),
  );
  const unindexed = new Map(all.map((copy) => [copy.report, copy]));
  const indexed = index.points.flatMap((entry): VmPoint[] => {
    const copies = copiesOf(entry, [...unindexed.keys()]).map((report) => unindexed.get(report)!);
    for (const { report } of copies) unindexed.delete(report);
    const { name, label, createdAt } = entry;
    const at = new Date(timeOfName(name)).toISOString();
    const unknown = { at, file: name, kind: null, consistency: null, bytes: null };
    const found =
      copies[0]?.report ?? reportSchema.parse({ ...unknown, problem: 'no server that could be read has it' });
    return entry.isRemoved ? [] : [{ report: { ...found, at, name, label, createdAt }, copies, entry }];
  });
  // These were damaged before any index had them.
  const others = unindexed.values().map((copy) => ({ report: copy.report, copies: [copy], entry: null }));
  return [...indexed, ...others].sort((a, b) => timeOf(a) - timeOf(b));
}

export function warnOfUnread({ unread }: Pick<VmPoints, 'unread'>, output: Output): void {
  for (const { error } of unread) output.say(`warning: ${error.detail}`);
}

/**
 * Without `choice` the newest. A repository that could not be read is an error if it may have a later match.
 * Errors: USAGE, BACKUP_FAILED, HOST_UNREACHABLE.
 */
export function choosePoint(
  { points, unread }: Pick<VmPoints, 'points' | 'unread'>,
  choice?: PointChoice,
): VmPoint {
  const isNamed = ({ report }: VmPoint): boolean => report.label === choice || report.name === choice;
  const namesakes = typeof choice === 'string' ? points.filter(isNamed) : [];
  if (namesakes.length > 1) {
    const places = namesakes.map(
      ({ report, copies }) => `${report.name} (${copies[0]?.where ?? 'not readable'})`,
    );
    throw new FalconError(
      'USAGE',
      `${listed(places)} are all called ${choice}; give one of these, or its repository`,
    );
  }
  const upTo = (time: number): VmPoint | undefined =>
    points.toSorted((a, b) => timeOf(a) - timeOf(b)).findLast(({ report }) => Date.parse(report.at) <= time);
  const point =
    typeof choice === 'string' ? namesakes[0] : choice === undefined ? points.at(-1) : upTo(choice);
  const error = unread[0]?.error;
  if (point === undefined && error !== undefined)
    throw new FalconError(error.code, `the point may be elsewhere, and ${error.detail}`);
  if (point === undefined) throw new FalconError('USAGE', absenceText(points, choice));
  const doubt = unread.find(({ until }) => until !== null && until > timeOf(point));
  if (doubt === undefined || choice === point.report.name) return point;
  const { code, detail } = doubt.error;
  throw new FalconError(
    code,
    `${detail}; it may have a later point than ${point.report.name}, which you can give instead`,
  );
}

function absenceText(points: readonly VmPoint[], choice: PointChoice | undefined): string {
  if (points.length === 0)
    return 'the VM has no snapshots and no backup points; see falcon snapshot and falcon schedule';
  if (typeof choice === 'string') return `the VM has no point ${choice}; see falcon points list`;
  return `the VM's oldest point is from ${points[0]!.report.at}`;
}

/** Where to read a point, and what it is called there. Errors: those of readVmPoints and choosePoint, BACKUP_INVALID. */
export async function locatePoint(
  place: OpenCluster,
  choice: PointChoice | undefined,
  output: Output,
): Promise<{ repository: RepositoryPlace; choice: PointChoice | undefined }> {
  const known = await readVmPoints(place);
  const { report, copies, entry } = choosePoint(known, choice);
  const [copy] = copies;
  if (copy === undefined)
    throw (
      known.unread.find(({ until }) => until === null)?.error ??
      new FalconError('BACKUP_INVALID', `no server has ${report.label ?? report.name} any more`)
    );
  warnOfUnread(known, output);
  // For a time, the repository skips files that are not its own.
  return {
    repository: copy.repository,
    choice: entry === null && typeof choice !== 'string' ? choice : copy.report.name,
  };
}

/** For a point that is to be stored in one of the VM's repositories. Errors: BACKUP_REFUSED, BACKUP_FAILED, HOST_UNREACHABLE. */
export function requireFreeName({ points, unread }: VmPoints, name: string): void {
  const namesake = points.find(({ report }) => report.label === name);
  if (namesake !== undefined)
    throw new FalconError(
      'BACKUP_REFUSED',
      `the point of ${namesake.report.at} is named ${name}; choose another name, or remove that point`,
    );
  const doubt = unread.find(({ until }) => until !== null);
  if (doubt !== undefined) throw doubt.error;
}
