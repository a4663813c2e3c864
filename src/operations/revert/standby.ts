/** A second site: a stopped cluster whose disks are updated to each new point of a repository. */
import { askRepository } from '../../api/archive/ask-repository.js';
import { type ArchiveTarget, formatTarget, parseTarget } from '../../api/archive/target.js';
import { openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { withLock } from '../../hosts/vm-lock.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, formatError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { listed } from '../../lib/names.js';
import { falconCommand } from '../../lib/shell.js';
import { monotonicMs } from '../../lib/time.js';
import { formatBytes } from '../../lib/units.js';
import type { StandbyRecord } from '../../state/member-schemas.js';
import { listPoints } from '../archive/point-commands.js';
import { openPoint } from '../archive/point-link.js';
import type { PointReader } from '../archive/point-reader.js';
import { Work } from '../archive/work.js';
import { nameOfVm } from '../known-vms.js';
import { originOf, writeOrigin } from '../lifecycle/twins.js';
import { readStandby, type StandbyStatus } from '../observe/standby.js';
import type { Confirm, Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { updateEach } from './cluster-update.js';
import { isPromoted, type Member, onEach, serversAmong, withMembers } from './members.js';
import { whyIncompatible } from './point-update.js';
import { standbyRecords, StandbyReporter } from './standby-report.js';

export interface Conversion {
  readonly from: ArchiveTarget;
  /** Called before disks that have been in use are overwritten. */
  readonly confirm: Confirm;
}

interface Job {
  readonly place: OpenCluster;
  readonly from: string;
  readonly repository: StandbyRecord['repository'];
  readonly point: PointReader;
  readonly members: readonly Member[];
  readonly work: Work;
  readonly output: Output;
}

const refusal = (why: string): FalconError => new FalconError('STANDBY_REFUSED', why);

/**
 * Updates a standby to the newest point. `conversion` first makes the cluster one, or changes its repository.
 * Errors: STANDBY_REFUSED, HOST_UNREACHABLE, BACKUP_INVALID, DISK_FAILED, INTERRUPTED, those of `confirm`.
 */
export function updateStandby(
  directory: string,
  conversion: Conversion | null,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  return withLock(directory, { needs: 'any' }, () => updateLocked(directory, conversion, interrupt, output));
}

/** As `updateStandby`, and reports the outcome to the repository. */
export async function updateAndReport(
  directory: string,
  conversion: Conversion | null,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const reporter = new StandbyReporter(openCluster(directory), false, output);
  try {
    await updateStandby(directory, conversion, interrupt, output);
  } catch (error) {
    // A conversion that fails leaves the standby as it was.
    if (
      conversion === null &&
      error instanceof FalconError &&
      !['INTERRUPTED', 'VM_LOCKED'].includes(error.code)
    )
      await reporter.report(error.message);
    throw error;
  }
  await reporter.report(null);
}

async function updateLocked(
  directory: string,
  conversion: Conversion | null,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const place = openCluster(directory);
  const from = conversion === null ? (await requireStandby(place)).from : formatTarget(conversion.from);
  const work = new Work(stepProgress(interrupt, output));
  using point = await openPoint(
    { target: parseTarget(from), host: null },
    undefined,
    { work, warn: output.say },
    interrupt,
  );
  const { vm } = place.config;
  const why = vm.kind === 'qemu' ? whyIncompatible(point, vm) : 'the cluster has no VM';
  if (why !== null) throw refusal(why);
  const repository = await askRepository(from, {}).then(
    ({ id, term, schedule, retention }) => ({ id, term, schedule, retention }),
    () => undefined,
  );
  await withMembers(place, 'any', output, async (members) => {
    if (serversAmong(members).length === 0)
      throw new FalconError('HOST_UNREACHABLE', 'no host with disks can be reached');
    const job = { place, from, repository, point, members, work, output };
    const running = members.filter(({ state }) => state.running).map(({ name }) => name);
    if (running.length > 0)
      throw refusal(`the VM's replicas run on ${listed(running)}; stop them with falcon down`);
    if (conversion === null) await requireFollowing(job);
    else await convert(job, conversion);
    await update(job);
  });
}

/** Errors: STANDBY_REFUSED. */
async function requireStandby(place: OpenCluster): Promise<StandbyStatus> {
  const status = await readStandby(place);
  if (status === null)
    throw refusal('no host that can be reached is a standby; --from makes the cluster one');
  return status;
}

/** Without an operator, nothing that is newer than the point is overwritten. Errors: STANDBY_REFUSED. */
async function requireFollowing({ members, point, from, repository }: Job): Promise<void> {
  const promoted = members.find(isPromoted);
  if (promoted !== undefined) throw refusal(`${promoted.name} was promoted; --from overwrites its disks`);
  const ahead = members.find(({ state }) => (state.standby?.point?.at ?? '') > point.manifest.createdAt);
  if (ahead !== undefined)
    throw refusal(`${ahead.name} has a newer point than any in ${from}; --from overwrites it`);
  const emptied = members.filter(({ state }) => state.standby === null);
  await onEach(emptied, ({ link }) => link.call('hold'));
  await onEach(emptied, ({ link }) => link.call('setStandby', { from, repository, point: null }));
}

/** Every member gets its record before any disk changes. */
async function convert(
  { place, from, repository, point, members }: Job,
  { confirm }: Conversion,
): Promise<void> {
  const { directory, config } = place;
  const joining = members.filter(({ state }) => state.standby === null);
  if (joining.length > 0 && members.length < config.nodes.length)
    throw refusal('all of its hosts must be reachable, since one that is left out could start the VM');
  const isFresh = originOf(directory) !== null && joining.every(({ state }) => state.servedView === 0);
  const isAhead = members.some(({ state }) => (state.standby?.point?.at ?? '') > point.manifest.createdAt);
  if (isAhead || (joining.length > 0 && !isFresh)) {
    const keep = falconCommand('backup', directory, '--to', 'FILE', '--download');
    const loss = `The disks of ${config.cluster} are overwritten with the point of ${point.manifest.createdAt}. What only they hold is lost; ${keep} saves it.`;
    confirm({ lines: [loss], wanted: nameOfVm(place) });
  }
  // Its units no longer start with their hosts.
  await onEach(joining, ({ link }) => link.call('stop', { when: 'off' }));
  await onEach(members, ({ link }) => link.call('hold'));
  await onEach(members, ({ link, state }) =>
    link.call('setStandby', { from, repository, point: state.standby?.point ?? null }),
  );
}

async function update(job: Job): Promise<void> {
  const { place, from, point, members, output } = job;
  const { name, manifest } = point;
  if (manifest.cluster !== place.config.cluster && originOf(place.directory)?.from !== manifest.cluster)
    writeOrigin(place.directory, { from: manifest.cluster, allowTwin: false });
  const due = serversAmong(members).filter(({ state }) => state.standby?.point?.at !== manifest.createdAt);
  if (due.length === 0) return output.out(`the standby has the newest point, ${name}`);
  const { update, source } = await updateEach(place, members, due, job);
  const updated = due.filter((member) => !update.failures.has(member.name));
  const { diskDamageAt, readFrom } = source.history;
  const record: StandbyRecord = {
    from,
    repository: job.repository,
    point: { name, at: manifest.createdAt, diskDamageAt, readFrom },
  };
  await onEach(updated, ({ link }) => link.call('setStandby', record));
  if (updated.length > 0)
    output.out(
      `${listed(updated.map((one) => one.name))}: updated to ${name}; ${formatBytes(update.transferredBytes)} transferred`,
    );
  const [failure, ...more] = update.failures.values();
  for (const other of more) output.say(formatError(other));
  if (failure !== undefined) throw failure;
}

/** Updates after each new point, and repeats what fails. Returns after a promotion or a signal. */
export async function followRepository(
  directory: string,
  onStatus: (status: StandbyStatus | null, isFailing: boolean) => void,
  interrupt: Interrupt,
  output: Output,
): Promise<void> {
  const place = openCluster(directory);
  let [retryAt, lastError] = [0, null as string | null];
  using reports = new DisposableStack();
  reports.use(new StandbyReporter(place, true, output).repeat(() => lastError));
  for (; interrupt.signal === null; await interrupt.pause(bounds.standbyPollMs)) {
    const status = await readStandby(place);
    onStatus(status, lastError !== null || status === null);
    if (status === null && (await standbyRecords(place)).includes(null))
      return output.out('the cluster is no standby, so it is not updated');
    if (status === null || monotonicMs() < retryAt) continue;
    try {
      const newest = (await listPoints({ target: parseTarget(status.from), host: null })).findLast(
        ({ kind }) => kind !== null,
      );
      if (newest !== undefined && (await lacks(place, newest.name)))
        await updateStandby(directory, null, interrupt, output);
      lastError = null;
    } catch (error) {
      if (asFalconError(error).code === 'INTERRUPTED') return;
      if (formatError(error) !== lastError) output.say(formatError(error));
      [retryAt, lastError] = [monotonicMs() + bounds.standbyRetryMs, formatError(error)];
    }
    onStatus(await readStandby(place), lastError !== null);
  }
}

/** Whether a host that has disks holds another point, or none of them responds. */
async function lacks({ config, host }: OpenCluster, point: string): Promise<boolean> {
  const asked = await Promise.allSettled(
    config.nodes.filter(({ vm }) => vm).map(({ name }) => host(name).targets()),
  );
  const held = asked.flatMap((one) => (one.status === 'fulfilled' ? [one.value.standby?.point?.name] : []));
  return held.length === 0 || held.some((name) => name !== point);
}
