/** Tries what a revert needs while the guest still runs, and changes nothing. `--check` runs the same. */
import { formatTarget } from '../../api/archive/target.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import type { DiskState } from '../../hosts/disk-session.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { Progress } from '../../lib/progress.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { monotonicMs } from '../../lib/time.js';
import { mayBeStopped, newestDisks } from '../archive/archive-stopped.js';
import type { RepositoryPlace } from '../archive/point-commands.js';
import { scheduledRepository } from '../archive/vm-points.js';
import type { Work } from '../archive/work.js';
import type { Output } from '../output.js';
import { fetchElected, primaryOf } from '../replicas.js';
import type { ClosingPoints, Outlook } from './closing-points.js';
import { holdMembers } from './cluster-update.js';
import type { DiskPlan } from './disk-plan.js';
import { type Member, onEach, serversAmong } from './members.js';
import { compare, readRange, type Source } from './point-update.js';
import { type Contents, contentsOf, tryRepository } from './repository-trial.js';

export interface Job {
  readonly place: OpenCluster;
  readonly params: { readonly noUndo?: boolean };
  /** The one that has the point. */
  readonly repository: RepositoryPlace;
  readonly members: readonly Member[];
  readonly closing: ClosingPoints;
  readonly interrupt: Interrupt;
  readonly work: Work;
  readonly output: Output;
}

/** Also plans the closing points. Errors: DISK_FAILED, HOST_UNREACHABLE, those of newestDisks, tryRepository and PointReader. */
export async function rehearse(job: Job, plan: DiskPlan, source: Source): Promise<void> {
  const server = await newestServer(job);
  const servers = serversAmong(job.members);
  const held = (await onEach(servers, (member) => examine(job, member)))[servers.indexOf(server)]!;
  const { disks } = qemuVmOf(plan.present.config);
  const sizes = held.names.map((name) => disks.find((disk) => disk.name === name)?.sizeMiB ?? 0);
  const present = contentsOf(held, sizes, (name, range) => readRange(server.link, name, range));
  const bytes = await compare(source, { ...server, held }, job.work);
  await onEach(servers, ({ link }) => link.call('requireRoom', plan.layout, bytes));
  await tryRepositories(job, present, source);
}

/** For a failure to save the present disks. Errors: the same, with the way around it. */
export function undoFailure(error: unknown): never {
  const { code, detail, node } = asFalconError(error);
  if (code === 'INTERRUPTED') throw error;
  const text = `the present disks cannot be saved: ${detail}; --no-undo reverts without them`;
  throw new FalconError(code, text, { node, cause: error });
}

/** After a crash, disks show their state only once they are recovered. Errors: those of newestDisks. */
async function newestServer({ place, members }: Job): Promise<Member> {
  const [rows, servers] = [await fetchElected(place), serversAmong(members)];
  const stopped = mayBeStopped(rows) ? servers.filter(({ state }) => !state.running) : [];
  await holdMembers(stopped);
  await onEach(stopped, ({ link }) => link.call('end'));
  const name = mayBeStopped(rows) ? await newestDisks(place, rows) : primaryOf(rows)?.node;
  return servers.find((server) => server.name === name) ?? servers[0]!;
}

/** It waits for a backup that is running. */
async function examine({ interrupt, output }: Job, { link }: Member): Promise<DiskState> {
  const progress = new Progress(output, interrupt);
  for (
    const end = monotonicMs() + bounds.scheduledBackupWaitMs;
    ;
    await interrupt.pause(bounds.statusWatchMs)
  ) {
    interrupt.check();
    try {
      return await link.call('examine');
    } catch (error) {
      if (asFalconError(error).code !== 'BACKUP_REFUSED' || monotonicMs() >= end) throw error;
      progress.report('waiting for a backup to end');
    }
  }
}

/** The point's repository gets a closing point, and so does the schedule's. Only the undo point can refuse. */
async function tryRepositories(job: Job, present: Contents, source: Source): Promise<void> {
  const { place, params, repository, closing, work, interrupt, output } = job;
  const trial = { place, context: { work, warn: output.say }, interrupt };
  const outlookOf = async (where: RepositoryPlace, states: readonly Contents[]): Promise<Outlook> =>
    (await tryRepository(trial, where, states)) ? 'incremental' : 'full';
  const isOther = ({ target }: RepositoryPlace): boolean =>
    formatTarget(target) !== formatTarget(repository.target);
  const others = [await scheduledRepository(place)].filter((one) => one !== null).filter(isOther);
  if (params.noUndo !== true)
    closing.plan(repository, await outlookOf(repository, [present, source]).catch(undoFailure));
  for (const where of params.noUndo === true ? [repository, ...others] : others) {
    const outlook = await outlookOf(where, [source]).catch(asFalconError);
    interrupt.check();
    // The repository of another cluster has nothing that this revert discards.
    if (where === repository && outlook instanceof FalconError && outlook.code === 'BACKUP_REFUSED') continue;
    if (outlook instanceof FalconError)
      output.say(`warning: no point of the reverted disks can be stored: ${outlook.detail}`);
    closing.plan(where, outlook);
  }
}
