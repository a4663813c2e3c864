/**
 * Returns a VM to a point: check, shut down, save the present state, update the stopped disks, start. Each host's session
 * starts its replica again however the command ends. docs/internals/revert.md has the argument for crashes.
 */
import { isRunning } from '../../guest/verdict.js';
import { verdictOf } from '../../api/admin/protection.js';
import { formatTarget } from '../../api/archive/target.js';
import type { ArchiveTarget } from '../../api/archive/target.js';
import type { QemuVmConfig } from '../../api/config/vm-config.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { unknownHistory } from '../../guest/disk-changes.js';
import type { DiskOrigin } from '../../guest/schedule.js';
import { hasMachines, openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { falconCommand } from '../../lib/shell.js';
import { formatBytes } from '../../lib/units.js';
import { patience } from '../archive/archive-source.js';
import { newestDisks } from '../archive/archive-stopped.js';
import type { RepositoryPlace } from '../archive/point-commands.js';
import { openPoint } from '../archive/point-link.js';
import type { PointReader } from '../archive/point-reader.js';
import { nameAt } from '../archive/points.js';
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
import { onEach, serversAmong, valuesOf, withMembers } from './members.js';
import type { Member } from './members.js';
import {
  changedRanges,
  compare,
  isSplitByDamage,
  newBranchId,
  PointUpdate,
  sourceOf,
  whyIncompatible,
} from './point-update.js';
import type { Source, Target } from './point-update.js';

export interface RevertParams {
  readonly point: PointChoice;
  /** Absent: the point is on the VM's list. */
  readonly repository?: ArchiveTarget | undefined;
  /** Only verifies the point, and reports what would be lost. */
  readonly check?: boolean;
  readonly cutAfterMs: CutAfterMs;
  readonly confirm: Confirm;
}

interface Job {
  readonly place: OpenCluster;
  readonly params: RevertParams;
  readonly repository: RepositoryPlace;
  readonly point: PointReader;
  readonly members: readonly Member[];
  readonly interrupt: Interrupt;
  readonly work: Work;
  readonly output: Output;
}

interface Reverted {
  /** Its replicas were running, and their sessions start them again. */
  readonly resumes: boolean;
  /** The new disks' branch, if a host may still have the old ones. */
  readonly unconfirmedBranch: number | null;
}

/**
 * Returns an exit code, as `startCluster`. Errors: REVERT_REFUSED, REVERT_FAILED, USAGE, BACKUP_INVALID, DISK_FAILED,
 * HOST_UNREACHABLE, INTERRUPTED, those of backUp, startCluster and `confirm`.
 */
export async function revertVm(directory: string, params: RevertParams, output: Output): Promise<number> {
  const place = openCluster(directory);
  const { vm } = place.config;
  if (vm.kind !== 'qemu' || vm.disks.length === 0)
    throw new FalconError('REVERT_REFUSED', 'the VM has no disks');
  const interrupt = new Interrupt();
  const work = new Work(stepProgress(interrupt, output));
  try {
    const { repository, point } = await findPoint({ place, params, work, interrupt, output });
    const job = { place, params, repository, point, interrupt, work, output };
    const reverted = await withMembers(place, 'majority', output, (members) =>
      revertMembers({ ...job, members }),
    ).finally(() => point.close());
    if (reverted === null) return exitCodes.ok;
    const code = await (reverted.resumes
      ? awaitService(place, interrupt, output)
      : startCluster(directory, {}, output));
    if (code === exitCodes.ok && reverted.unconfirmedBranch !== null)
      await requireBranch(place, reverted.unconfirmedBranch);
    return code;
  } finally {
    interrupt.dispose();
  }
}

/** Errors: those of locatePoint and openPoint. */
async function findPoint({
  place,
  params,
  work,
  interrupt,
  output,
}: Omit<Job, 'repository' | 'point' | 'members'>): Promise<Pick<Job, 'repository' | 'point'>> {
  const { repository, choice } =
    params.repository === undefined
      ? await locatePoint(place, params.point, output)
      : { repository: { target: params.repository, host: null }, choice: params.point };
  return { repository, point: await openPoint(repository, choice, { work, warn: output.say }, interrupt) };
}

/** null: it was only checked. */
async function revertMembers(job: Job): Promise<Reverted | null> {
  const { place, params, point, members, interrupt, output } = job;
  const source = await sourceOf(point, await requireRevertible(job));
  const undo = `before-revert-${nameAt(Date.now()).replace('.qcow2', '')}`;
  const loss = lossText(job);
  if (params.check === true) {
    output.say(loss);
    await point.verify();
    output.out(`${nameOfVm(place)} can be reverted to ${point.label ?? point.name}`);
    return null;
  }
  await refuseReplaced(place);
  params.confirm({ lines: [loss], wanted: nameOfVm(place) });
  await rehearse(job, source);
  const running = members.filter(({ state }) => state.running);
  const resumes = 2 * running.length > place.config.nodes.length;
  if (!resumes) await refuseTwin(place, false, output);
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
    const unconfirmedBranch = await revertStopped(job, source, undo);
    // As falcon up would. An earlier attempt may have left a replica stopped.
    for (const { link } of resumes ? members : [])
      await link
        .call('resumeAtEnd', wasOn, graceMs)
        .catch((error: unknown) => output.say(`warning: ${formatError(error)}`));
    return { resumes, unconfirmedBranch };
  } catch (error) {
    if (resumes && !asFalconError(error).code.startsWith('SHUTDOWN_')) output.say('the replicas start again');
    throw error;
  }
}

function lossText({ place, point, repository }: Job): string {
  const time = point.manifest.createdAt.replace(/\.\d+/, '');
  return (
    `${nameOfVm(place)} returns to ${point.label ?? 'the point'} of ${time}. It is shut down, and loses its memory, its ` +
    `connections and all that it has written since. Its present disks are first saved in ${formatTarget(repository.target)}.`
  );
}

/** Returns the VM as its hosts have it. Errors: REVERT_REFUSED, HOST_UNREACHABLE. */
async function requireRevertible({ place, point, members }: Job): Promise<QemuVmConfig> {
  const [server] = serversAmong(members);
  if (server === undefined) throw new FalconError('HOST_UNREACHABLE', 'no host with disks can be reached');
  if (members.some(({ state }) => state.standby !== null))
    throw new FalconError('REVERT_REFUSED', 'it is a standby; promote it first');
  if (hasMachines(place)) await requireRunningHosts(place);
  const vm = qemuVmOf(await place.host(server.name).config());
  const larger = point.manifest.vm.disks.find(
    ({ sizeMiB }, index) => sizeMiB > (vm.disks[index]?.sizeMiB ?? 0),
  );
  const why =
    whyIncompatible(point, vm) ??
    (larger && `its ${larger.name} has ${larger.sizeMiB} MiB; grow the VM's first`);
  if (why !== undefined) throw new FalconError('REVERT_REFUSED', why);
  return vm;
}

/**
 * Does all that can fail while the guest still runs. A first point proves that the present state can be saved, and leaves
 * little to save once the VM is off. Then the comparison reads what the revert needs of the point, and counts its writes.
 */
async function rehearse(job: Job, source: Source): Promise<void> {
  const { place, repository, members, work, interrupt, output } = job;
  const primary = primaryOf(await fetchElected(place));
  if (primary !== null && isRunning(verdictOf(primary)))
    await storePoint(place, repository, { retention: null }, output);
  const newest = await openPoint(repository, undefined, { work, warn: output.say }, interrupt).catch(
    (error: unknown) =>
      asFalconError(error).code === 'BACKUP_INVALID' ? null : Promise.reject(asFalconError(error)),
  );
  const history = (await newest?.history().finally(() => newest.close())) ?? null;
  const changed = changedRanges(source, { history, origin: (history ?? {}) as DiskOrigin });
  const servers = serversAmong(members);
  const bytes = await compare(
    source,
    servers.find(({ name }) => name === primary?.node) ?? servers[0]!,
    changed,
    work,
  );
  await onEach(servers, ({ link }) => link.call('requireRoom', bytes));
}

/** Returns the new branch unless every host has it. */
async function revertStopped(job: Job, given: Source, undo: string): Promise<number | null> {
  const { place, repository, point, members, interrupt, work, output } = job;
  const [targets, failures] = [[] as Target[], new Map<string, FalconError>()];
  await onEach(serversAmong(members), (member) =>
    member.link.call('hold').then(
      (held) => void targets.push({ ...member, held }),
      (error: unknown) => void failures.set(member.name, asFalconError(error)),
    ),
  );
  for (const { message } of failures.values()) output.say(`warning: a host is left out: ${message}`);
  const name = await newestDisks(place, await fetchAll(place));
  const newest = targets.find((target) => target.name === name);
  if (newest === undefined)
    throw (
      failures.get(name) ??
      new FalconError('HOST_UNREACHABLE', `${name} has the newest disks, and was left out`)
    );
  await storePoint(place, repository, { name: undo, retention: null }, output);
  // A member that is left out must not take its disks for related to the new ones.
  const source = isSplitByDamage(given, newest.held.origin)
    ? { ...given, history: unknownHistory(given.sizes) }
    : given;
  const isRelated = changedRanges(source, newest.held) !== null;
  // A resync while the VM serves is better than a longer outage.
  const others = targets.filter(
    (target) =>
      target !== newest &&
      target.held.history !== null &&
      (!isRelated || changedRanges(source, target.held) !== null),
  );
  const branch = newBranchId();
  const update = new PointUpdate(source, branch);
  await update.stage([newest, ...others], work);
  interrupt.check();
  await update.commit(newest, others);
  for (const { message } of update.failures.values())
    output.say(`warning: ${message}; a resync updates that host`);
  output.out(
    `the disks are those of ${point.label ?? point.name}; ${formatBytes(update.transferredBytes)} differed`,
  );
  const more = job.params.repository === undefined ? [] : ['--repository', formatTarget(repository.target)];
  output.out(`to undo this: ${falconCommand('revert', place.directory, undo, ...more)}`);
  if (!isRelated)
    output.say('the next backup is a full one, since the point shares no generation with the previous disks');
  const reverted = 1 + others.length - update.failures.size;
  return reverted === place.config.nodes.filter(({ vm }) => vm).length ? null : branch;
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
