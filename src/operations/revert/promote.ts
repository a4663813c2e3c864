/** Making a standby the running site. */
import { askRepository } from '../../api/archive/ask-repository.js';
import {
  inheritedSchedule,
  machineIdentity,
  type RepositoryState,
} from '../../api/archive/repository-state.js';
import { parseTarget } from '../../api/archive/target.js';
import { qemuVmOf } from '../../api/directory/vm-shape.js';
import { nextOrder } from '../../guest/schedule.js';
import type { Tenure } from '../../guest/tenure.js';
import { hasMachines, openCluster, type OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { falconCommand } from '../../lib/shell.js';
import { monotonicMs } from '../../lib/time.js';
import { formatDuration } from '../../lib/units.js';
import type { StandbyRecord } from '../../state/member-schemas.js';
import { listPoints } from '../archive/point-commands.js';
import { refuseRunningOriginal, refuseTwin } from '../lifecycle/twins.js';
import { scheduleText } from '../observe/schedule-text.js';
import { readStandby } from '../observe/standby.js';
import { storedOrder } from '../observe/stored-order.js';
import type { Output } from '../output.js';
import { bootOnlyFrom, leadLayout } from './cluster-update.js';
import { isPromoted, type Member, onEach, withMembers } from './members.js';
import { standbyRecords } from './standby-report.js';
import { updateStandby } from './standby.js';

/** What a promotion has got from the repository. */
interface Takeover {
  readonly from: string;
  /** The point that the VM has to boot; null: the newest that a host has. */
  readonly point: string | null;
  /** null: the repository has not answered. */
  readonly state: RepositoryState | null;
  /** The monotonic time by which a first site that still runs has read the takeover. */
  readonly noticedAt: number;
}

/**
 * Takes the repository, its newest point and its schedule, and allows the replicas to start. It does nothing to a cluster
 * that is no standby. Returns how long the start has to wait, so that the two sites never serve together.
 * Errors: TWIN_RUNNING, HOST_UNREACHABLE, those of updateStandby.
 */
export async function promote(directory: string, allowTwin: boolean, output: Output): Promise<number> {
  const before = openCluster(directory);
  const standby = await readStandby(before);
  if (standby === null) return 0;
  if (!allowTwin) await refuseRunningOriginal(before);
  await refuseTwin(before, allowTwin, output);
  // If an earlier promotion has released a host, it has chosen the disks, and the VM may have served since.
  const isRepeated = await withMembers(before, 'majority', { ...output, say: () => undefined }, (members) =>
    Promise.resolve(members.some(isPromoted)),
  );
  const takeover = isRepeated ? null : await takeRepository(before, standby.from, output);
  // The update may have changed its disks.
  const place = openCluster(directory);
  await withMembers(place, 'majority', output, async (members) => {
    const waiting = members.filter((member) => !isPromoted(member));
    if (waiting.length === members.length) {
      if (takeover === null)
        throw new FalconError('HOST_UNREACHABLE', 'the host that was promoted before has gone');
      await chooseNewest(place, members, takeover.point, output);
      await inherit(place, members, takeover, output);
    } else await inheritLate(place, waiting);
    await onEach(waiting, ({ link }) => link.call('setStandby', null));
  });
  return Math.max(0, (takeover?.noticedAt ?? 0) - monotonicMs());
}

/** The first site stops serving when it finds the repository taken, so all that can fail comes first. */
async function takeRepository(place: OpenCluster, from: string, output: Output): Promise<Takeover> {
  const { directory, config } = place;
  const found = await askRepository(from, {}).catch(asFalconError);
  // A directory that is not mounted is no repository.
  if (found instanceof FalconError && ['HOST_UNREACHABLE', 'BACKUP_INVALID'].includes(found.code)) {
    output.say(`warning: the standby gets no last update: ${found.message}`);
    return { from, point: null, state: null, noticedAt: 0 };
  }
  await catchUp(directory, from, output);
  const take = { ...machineIdentity(qemuVmOf(openCluster(directory).config)), id: null, term: null };
  const state = await askRepository(from, { cluster: config.cluster, take }).catch((error: unknown) => {
    output.say(`warning: the repository cannot be taken: ${messageOf(error)}`);
    return found instanceof FalconError ? null : found;
  });
  const noticedAt =
    state?.owner === config.cluster && state.schedule !== null
      ? monotonicMs() + bounds.ownerCheckMs + bounds.ownerRetryMs
      : 0;
  // The first site may have stored another point meanwhile.
  const point = await catchUp(directory, from, output).catch((error: unknown) => {
    if (asFalconError(error).code !== 'HOST_UNREACHABLE') throw error;
    output.say(`warning: the repository has become unreachable: ${messageOf(error)}`);
    return null;
  });
  return { from, point, state, noticedAt };
}

/** Returns the newest point, which at least one server then has; null: the standby has a later one. */
async function catchUp(directory: string, from: string, output: Output): Promise<string | null> {
  const held = async (): Promise<string[]> =>
    (await standbyRecords(openCluster(directory))).flatMap((record) => record?.point?.name ?? []);
  const names = (await listPoints({ target: parseTarget(from), host: null })).map(({ name }) => name);
  const newest = names.at(-1);
  const before = await held();
  if (newest === undefined || before.some((name) => name > newest && !names.includes(name))) return null;
  if (before.length > 0 && before.every((name) => name === newest)) return newest;
  using interrupt = new Interrupt();
  try {
    await updateStandby(directory, null, interrupt, output);
    // A later point may have arrived since the listing.
    return (await held()).includes(newest) ? newest : null;
  } catch (error) {
    interrupt.check();
    const { code, detail, message } = asFalconError(error);
    if ((await held()).includes(newest)) {
      output.say(`warning: ${message}; a resync updates that host`);
      return newest;
    }
    const remove = falconCommand('points remove', from, newest);
    const hint = code === 'BACKUP_INVALID' ? `; to give that point up: ${remove}` : '';
    throw new FalconError(code, `${detail}; the standby lacks ${newest}, so nothing was started${hint}`, {
      cause: error,
    });
  }
}

/** The hosts may hold different points, and their notes may name any host as the last that served. */
async function chooseNewest(
  place: OpenCluster,
  members: readonly Member[],
  wanted: string | null,
  output: Output,
): Promise<void> {
  const holds = await onEach(members, ({ link }) => link.call('hold'));
  const timeOf = ({ state }: Member): number => Date.parse(state.standby?.point?.at ?? '');
  const candidates = members.filter(
    (member, at) =>
      holds[at]!.history !== null &&
      !Number.isNaN(timeOf(member)) &&
      (wanted === null || member.state.standby?.point?.name === wanted),
  );
  const [newest] = candidates.sort((a, b) => timeOf(b) - timeOf(a));
  if (newest === undefined) {
    if (wanted === null && members.length === place.config.nodes.length)
      return output.say('no host has received a point, so the VM boots its own disks');
    throw new FalconError(
      'STANDBY_REFUSED',
      `no host that can be reached has received ${wanted ?? 'a point'}`,
    );
  }
  await leadLayout(place, members, newest);
  await bootOnlyFrom(place, members, newest);
  const [at, age] = [
    new Date(timeOf(newest)).toISOString(),
    formatDuration(Math.max(0, Date.now() - timeOf(newest))),
  ];
  output.out(`promoted at the point of ${at.replace(/\.\d+/, '')}, which is ${age} old`);
}

/** Stores the repository and its schedule in the cluster record. If it is not taken yet, the primary does that later. */
async function inherit(
  place: OpenCluster,
  members: readonly Member[],
  { from, state }: Takeover,
  output: Output,
): Promise<void> {
  const known = state ?? lastKnown(members);
  const isTaken = state?.owner === place.config.cluster;
  const target = isTaken ? await targetOnHosts(place, from, state, output) : from;
  const tenure: Tenure = {
    ...{ target, repository: known?.id ?? null, term: known?.term ?? 0 },
    ...(!isTaken && { isClaimed: true }),
  };
  const schedule = known === undefined ? null : inheritedSchedule(known, target);
  const before = (await storedOrder(place))?.order;
  const order = {
    ...nextOrder(before, { schedule, tenure }, before?.view ?? 0, Date.now()),
    since: Date.now(),
  };
  await onEach(members, ({ link }) => link.call('inherit', order));
  if (!isTaken)
    output.say(
      `warning: the first site can still serve until this one has taken ${target}, which it keeps trying`,
    );
  if (schedule !== null) output.out(`it continues the schedule: ${scheduleText(schedule)}`);
  else if (isTaken)
    output.say(
      `warning: the repository has no schedule; ${falconCommand('schedule', place.directory, '--to', target)} sets one`,
    );
}

/** A path on this machine may mean nothing on the hosts. They then use the first site's target, unless `from` is only a copy of that. */
async function targetOnHosts(
  place: OpenCluster,
  from: string,
  { schedule }: RepositoryState,
  output: Output,
): Promise<string> {
  const theirs = schedule?.target;
  if (
    !hasMachines(place) ||
    parseTarget(from).ssh !== null ||
    theirs === undefined ||
    parseTarget(theirs).ssh === null
  )
    return from;
  const there = await askRepository(theirs, {}).catch(() => null);
  if (there === null || there.owner === place.config.cluster) return theirs;
  output.say(
    `warning: ${from} is a copy of ${theirs}, which the first site keeps, so that site can still serve`,
  );
  return from;
}

/** A host that has missed the promotion accepts the repository too, if it is the one that it has followed. */
async function inheritLate(place: OpenCluster, members: readonly Member[]): Promise<void> {
  const order = (await storedOrder(place))?.order;
  const target = order?.tenure?.target;
  await onEach(members, async ({ link, state: { standby } }) => {
    if (target === undefined || ![standby?.from, standby?.repository?.schedule?.target].includes(target))
      return;
    await link.call('hold');
    await link.call('inherit', order!);
  });
}

/** As of the standby's last update. */
function lastKnown(members: readonly Member[]): StandbyRecord['repository'] {
  const records = members.flatMap(({ state }) =>
    state.standby?.repository === undefined ? [] : [state.standby],
  );
  const timeOf = ({ point }: StandbyRecord): string => point?.at ?? '';
  records.sort((a, b) => b.repository!.term - a.repository!.term || timeOf(b).localeCompare(timeOf(a)));
  return records[0]?.repository;
}
