/** Making a standby the running site. */
import { idOf } from '../../api/config/membership.js';
import { openCluster } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { formatDuration } from '../../lib/units.js';
import { originOf, refuseRunningOriginal, refuseTwin, writeOrigin } from '../lifecycle/twins.js';
import { readStandby } from '../observe/standby.js';
import type { Output } from '../output.js';
import { onEach, withMembers } from './members.js';
import type { Member } from './members.js';
import { updateStandby } from './standby.js';

/**
 * Takes the newest point if the repository can be reached, and allows the replicas to start. It does nothing to a cluster
 * that is no standby. Errors: TWIN_RUNNING, STANDBY_REFUSED, HOST_UNREACHABLE, INTERRUPTED.
 */
export async function promote(directory: string, allowTwin: boolean, output: Output): Promise<void> {
  if ((await readStandby(openCluster(directory))) === null) return;
  if (!allowTwin) await refuseRunningOriginal(openCluster(directory));
  await refuseTwin(openCluster(directory), allowTwin, output);
  const interrupt = new Interrupt();
  try {
    await updateStandby(directory, null, interrupt, output);
  } catch (error) {
    interrupt.check();
    output.say(`warning: the standby gets no last update: ${asFalconError(error).message}`);
  } finally {
    interrupt.dispose();
  }
  // The update may have grown its disks.
  const place = openCluster(directory);
  await withMembers(place, 'majority', output, async (members) => {
    const waiting = members.filter(({ state }) => state.standby !== null);
    // Otherwise an earlier promotion has chosen the disks, and the VM may have served since.
    if (waiting.length === members.length) await chooseNewest(place, members, output);
    await onEach(waiting, ({ link }) => link.call('setStandby', null));
  });
  const origin = originOf(place.directory);
  if (origin !== null) writeOrigin(place.directory, { ...origin, promotedAt: new Date().toISOString() });
}

/** The hosts may hold different points, and their notes may name any host as the last that served. */
async function chooseNewest(
  { config }: OpenCluster,
  members: readonly Member[],
  output: Output,
): Promise<void> {
  const holds = await onEach(members, ({ link }) => link.call('hold'));
  const timeOf = ({ state }: Member): number => Date.parse(state.standby?.point?.at ?? '');
  const candidates = members.filter(
    (member, at) => holds[at]!.history !== null && !Number.isNaN(timeOf(member)),
  );
  const [newest] = candidates.sort((a, b) => timeOf(b) - timeOf(a));
  if (newest === undefined) {
    if (members.length === config.nodes.length)
      return output.say('no host has received a point, so the VM boots its own disks');
    throw new FalconError('STANDBY_REFUSED', 'no host that can be reached has received a point');
  }
  const term = {
    servedView: Math.max(1, ...members.map(({ state }) => state.servedView)),
    count: 1 + Math.max(...members.map(({ state }) => state.count)),
  };
  await onEach(members, ({ link }) => link.call('choose', idOf(config, newest.name), term));
  const [at, age] = [
    new Date(timeOf(newest)).toISOString(),
    formatDuration(Math.max(0, Date.now() - timeOf(newest))),
  ];
  output.out(`promoted at the point of ${at.replace(/\.\d+/, '')}, which is ${age} old`);
}
