/**
 * Returns a VM to a point: check, shut down, save the present state, update the stopped disks, save the new state, start. Each
 * host's session starts its replica again however the command ends. docs/internals/revert.md has the argument for crashes.
 */
import { isRunning } from '../../guest/verdict.js';
import { verdictOf } from '../../api/admin/protection.js';
import { type ArchiveTarget, formatTarget } from '../../api/archive/target.js';
import { diskPlaces } from '../../api/directory/cluster.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { unknownHistory } from '../../guest/disk-changes.js';
import { majorityOf } from '../../guest/protection.js';
import { hasMachines, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { formatBytes } from '../../lib/units.js';
import { patience } from '../archive/archive-source.js';
import { newestDisks } from '../archive/archive-stopped.js';
import { openPoint } from '../archive/point-link.js';
import type { PointReader } from '../archive/point-reader.js';
import type { PointChoice } from '../archive/points.js';
import { storePoint } from '../archive/snapshot.js';
import { locatePoint } from '../archive/vm-points.js';
import { Work } from '../archive/work.js';
import { nameOfVm } from '../known-vms.js';
import { refuseReplaced } from '../lifecycle/replaced.js';
import { shutDownGuest, stopInOrder, type CutAfterMs } from '../lifecycle/shutdown.js';
import { awaitService, startCluster } from '../lifecycle/start.js';
import { requireRunningHosts } from '../lifecycle/stop.js';
import { refuseTwin } from '../lifecycle/twins.js';
import { isPoweredOff } from '../lifecycle/vm-power.js';
import type { Confirm, Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { fetchAll, fetchElected, primaryOf, requirePrimary } from '../replicas.js';
import { ClosingPoints } from './closing-points.js';
import { bootOnlyFrom, holdMembers, planUpdate, spreadLayout } from './cluster-update.js';
import type { DiskPlan } from './disk-plan.js';
import { onEach, serversAmong, valuesOf, withMembers } from './members.js';
import { changedRanges, isSplitByDamage, newBranchId, PointUpdate, whyIncompatible } from './point-update.js';
import { type Job as RehearsalJob, rehearse, undoFailure } from './rehearsal.js';
import { undoNameIn } from './repository-trial.js';

export interface RevertParams {
  readonly point: PointChoice;
  /** Absent: the point is on the VM's list. */
  readonly repository?: ArchiveTarget | undefined;
  /** Only verifies the point, tries what the revert needs, and reports what would be lost. */
  readonly check?: boolean;
  /** The present disks are not saved. */
  readonly noUndo?: boolean;
  readonly cutAfterMs: CutAfterMs;
  readonly confirm: Confirm;
  /** Starts the VM once it has the point's disks, as `bootReverted` does. Returns an exit code. */
  readonly boot: (
    directory: string,
    reverted: Reverted,
    interrupt: Interrupt,
    output: Output,
  ) => Promise<number>;
}

interface Job extends RehearsalJob {
  readonly params: RevertParams;
  readonly point: PointReader;
}

interface Reverted {
  /** Its replicas were running, and their sessions start them again. */
  readonly resumes: boolean;
  /** The new disks' branch, if a host may still have the old ones. */
  readonly unconfirmedBranch: number | null;
}

/**
 * Returns an exit code, as `startCluster`. Errors: REVERT_REFUSED, REVERT_FAILED, USAGE, BACKUP_INVALID, DISK_FAILED,
 * HOST_UNREACHABLE, INTERRUPTED, those of backUp, `boot` and `confirm`.
 */
export async function revertVm(directory: string, params: RevertParams, output: Output): Promise<number> {
  const place = openCluster(directory);
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('REVERT_REFUSED', 'the VM has no disks');
  using interrupt = new Interrupt();
  const work = new Work(stepProgress(interrupt, output));
  const { repository, point } = await findPoint({ place, params, work, interrupt, output });
  const closing = new ClosingPoints(place, point.name, output);
  const job = { place, params, repository, point, closing, interrupt, work, output };
  const reverted = await withMembers(place, 'majority', output, (members) =>
    revertMembers({ ...job, members }),
  ).finally(() => point.close());
  if (reverted === null) return exitCodes.ok;
  const code = await params.boot(directory, reverted, interrupt, output).catch((error: unknown) => {
    closing.warnOfMissing();
    throw error;
  });
  await closing.storeRest();
  return code;
}

/** Errors: REVERT_FAILED, those of startCluster. */
export async function bootReverted(
  directory: string,
  { resumes, unconfirmedBranch }: Reverted,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  const place = openCluster(directory);
  const code = await (resumes ? awaitService(place, interrupt, output) : startCluster(directory, {}, output));
  if (code === exitCodes.ok && unconfirmedBranch !== null) await requireBranch(place, unconfirmedBranch);
  return code;
}

/** Errors: those of locatePoint and openPoint. */
async function findPoint({
  place,
  params,
  work,
  interrupt,
  output,
}: Omit<Job, 'repository' | 'point' | 'members' | 'closing'>): Promise<Pick<Job, 'repository' | 'point'>> {
  const { repository, choice } =
    params.repository === undefined
      ? await locatePoint(place, params.point, output)
      : { repository: { target: params.repository, host: null }, choice: params.point };
  return { repository, point: await openPoint(repository, choice, { work, warn: output.say }, interrupt) };
}

/** null: it was only checked. */
async function revertMembers(job: Job): Promise<Reverted | null> {
  const { place, params, point, members, interrupt, output } = job;
  await requireRevertible(job);
  const { plan, source } = await planUpdate(place, members, point);
  const lines = lossLines(job, plan);
  await refuseReplaced(place);
  if (params.check === true) for (const line of lines) output.say(line);
  else params.confirm({ lines, wanted: nameOfVm(place) });
  const running = members.filter(({ state }) => state.running);
  const resumes = 2 * running.length > place.config.nodes.length;
  if (!resumes) await refuseTwin(place, false, output);
  await rehearse(job, plan, source);
  if (params.check === true) {
    await point.verify();
    output.out(`${nameOfVm(place)} can be reverted to ${point.label ?? point.name}`);
    return null;
  }
  // A first point leaves little to save once the VM is off.
  const primary = primaryOf(await fetchElected(place));
  if (params.noUndo !== true && primary !== null && isRunning(verdictOf(primary)))
    await storePoint(place, job.repository, { retention: null }, output).catch(undoFailure);
  const [wasOn, graceMs] = [
    !isPoweredOff(await fetchAll(place)),
    params.cutAfterMs ?? bounds.guestShutdownMs,
  ];
  interrupt.check();
  if (resumes) await onEach(running, ({ link }) => link.call('resumeAtEnd', wasOn, graceMs));
  try {
    const plan = await shutDownGuest(place, params.cutAfterMs, output);
    const links = new Map(running.map(({ name, link }) => [name, link]));
    valuesOf(
      await stopInOrder(plan, [...links.keys()], (name, condition) =>
        links.get(name)!.call('stop', condition),
      ),
    );
    interrupt.check();
    const unconfirmedBranch = await revertStopped(job);
    // As falcon up would. An earlier attempt may have left a replica stopped.
    for (const { link } of resumes ? members : [])
      await link
        .call('resumeAtEnd', wasOn, graceMs)
        .catch((error: unknown) => output.say(`warning: ${formatError(error)}`));
    await job.closing.storeIncremental();
    return { resumes, unconfirmedBranch };
  } catch (error) {
    if (resumes && !asFalconError(error).code.startsWith('SHUTDOWN_')) output.say('the replicas start again');
    throw error;
  }
}

function lossLines(
  { place, params, point, repository }: Job,
  { added, removed, cancelled }: DiskPlan,
): string[] {
  const time = point.manifest.createdAt.replace(/\.\d+/, '');
  const undo =
    params.noUndo === true
      ? 'Its present disks are not saved, so this cannot be undone.'
      : `Its present disks are first saved in ${formatTarget(repository.target)}.`;
  return [
    `${nameOfVm(place)} returns to ${point.label ?? 'the point'} of ${time}. It is shut down, and loses its memory, its ` +
      `connections and all that it has written since. ${undo}`,
    ...(removed.length === 0
      ? []
      : [`The point lacks ${listed(removed)}, which is detached. The images are kept.`]),
    ...(added.length === 0
      ? []
      : [
          `The point has ${listed(added)}, which is attached as a new image. An earlier NAME.raw is kept as NAME.raw.N.`,
        ]),
    ...(cancelled.length === 0 ? [] : [`Pending changes are cancelled: ${cancelled.join(', ')}.`]),
  ];
}

/** Errors: REVERT_REFUSED, HOST_UNREACHABLE. */
async function requireRevertible({ place, point, members }: Job): Promise<void> {
  const [server] = serversAmong(members);
  if (server === undefined) throw new FalconError('HOST_UNREACHABLE', 'no host with disks can be reached');
  if (members.some(({ state }) => state.standby !== null))
    throw new FalconError('REVERT_REFUSED', 'it is a standby; promote it first');
  if (hasMachines(place)) await requireRunningHosts(place);
  const why = whyIncompatible(point, qemuVmOf(await place.host(server.name).config()));
  if (why !== null) throw new FalconError('REVERT_REFUSED', why);
}

/** Returns the new branch unless every host has it. */
async function revertStopped(job: Job): Promise<number | null> {
  const { place, point, members, interrupt, work, output } = job;
  const { held, failures } = await holdMembers(members);
  for (const { message } of failures.values()) output.say(`warning: a host is left out: ${message}`);
  const name = await newestDisks(place, await fetchAll(place));
  const newest = held.find((target) => target.name === name);
  if (newest === undefined)
    throw (
      failures.get(name) ??
      new FalconError('HOST_UNREACHABLE', `${name} has the newest disks, and was left out`)
    );
  const { plan, source: given } = await planUpdate(place, held, point);
  const changesSet = given.names.join() !== newest.held.names.join();
  if (changesSet && held.length < majorityOf(place.config.nodes.length)) throw [...failures.values()][0]!;
  await storeUndo(job);
  // A member that is left out must not take its disks for related to the new ones.
  const source = isSplitByDamage(given, newest.held.origin)
    ? { ...given, history: unknownHistory(given.sizes) }
    : given;
  const isRelated = changedRanges(source, newest.held) !== null;
  // A resync while the VM serves is better than a longer outage.
  const others = held.filter(
    (target) =>
      target !== newest &&
      target.held.history !== null &&
      (!isRelated || changedRanges(source, target.held) !== null),
  );
  // Another member could learn of the new set of disks, and boot it with its old data.
  if (changesSet) await bootOnlyFrom(place, held, newest);
  await job.closing.owe(newest, held);
  const branch = newBranchId();
  const update = new PointUpdate(source, branch);
  await update.stage([newest, ...others], work);
  interrupt.check();
  await update.commit(newest, others);
  const rest = held.filter((member) => member !== newest && !others.includes(member));
  for (const { message } of [...update.failures.values(), ...(await spreadLayout(place, plan, rest))])
    output.say(`warning: ${message}; that host catches up once the VM runs`);
  output.out(
    `the disks are those of ${point.label ?? point.name}; ${formatBytes(update.transferredBytes)} differed`,
  );
  for (const node of plan.present.config.nodes)
    for (const disk of diskPlaces(plan.present, node).filter((one) => plan.removed.includes(one.name)))
      output.out(`the data of ${disk.name} is kept on ${node.name}: ${disk.path}`);
  const reverted = 1 + others.length - update.failures.size;
  return reverted === place.config.nodes.filter(({ vm }) => vm).length ? null : branch;
}

/** The command is printed before any disk changes, so that the output of an interrupted revert has it too. */
async function storeUndo({ place, params, repository, output }: Job): Promise<void> {
  if (params.noUndo === true) return;
  const name = await undoNameIn(repository);
  await storePoint(place, repository, { name, retention: null }, output).catch(undoFailure);
  const more = params.repository === undefined ? [] : ['--repository', formatTarget(repository.target)];
  output.out(`to undo this: ${falconCommand('revert', place.directory, name, ...more)}`);
}

/** A host that was left out may have returned first, and booted its disks. Errors: REVERT_FAILED. */
async function requireBranch(place: OpenCluster, branch: number): Promise<void> {
  const { node } = await requirePrimary(place, 'REVERT_FAILED', 'there is no primary to confirm it');
  const { lineage } = await place.host(node).ask('disk-mark', {}, patience);
  if (!lineage.some(([id]) => id === branch))
    throw new FalconError(
      'REVERT_FAILED',
      `the VM has booted from the old disks of ${node}; run the command again`,
    );
}
