/** Starting all replicas of a cluster, or one. */

import { describeIgnored } from '../../api/config/ignored-settings.js';
import { keepLastGood, loadCluster, nodeNamed } from '../../api/directory/cluster.js';
import { changesOf } from '../../api/config/config-changes.js';
import type { NodeConfig } from '../../api/config/config.js';
import { findDaemon, refuseSecondStart } from '../../api/host/lifecycle.js';
import { keepAddressesUnfiltered } from '../../api/directory/old-config.js';
import { launch, takeBack, undoStart } from '../../hosts/launch.js';
import { hasMachines, withHosts } from '../../hosts/open-cluster.js';
import type { OpenCluster } from '../../hosts/open-cluster.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { nameOfVm } from '../known-vms.js';
import { healthLine, healthOf } from '../observe/health.js';
import type { Output } from '../output.js';
import { reachLines } from './reach.js';
import { fetchAll } from '../replicas.js';
import { pinSlots } from '../hardware/shape-sync.js';
import { refuseTwin } from './twins.js';
import { isPoweredOff, powerOn, shutDownGuest } from './vm-power.js';
import { StillStartingError, waitForReplica, waitForService } from './waiting.js';

export interface StartParams {
  /** Start this replica alone. */
  readonly node?: string | null;
  /** Stay until a signal, then stop what was started. */
  readonly foreground?: boolean;
  /** Return before the cluster serves. */
  readonly noWait?: boolean;
  /** Start a restored VM beside its original, or the reverse. */
  readonly allowTwin?: boolean;
}

/** Returns an exit code: not 0 if the VM is stopped, waits for a member, or lacks a replica. Errors: START_FAILED, ALREADY_RUNNING, INTERRUPTED. */
export async function startCluster(
  directory: string,
  { node: name = null, foreground = false, noWait = false, allowTwin = false }: StartParams,
  output: Output,
): Promise<number> {
  const found = withHosts(loadCluster(directory));
  const place = !hasMachines(found) && (await pinSlots(found)) ? withHosts(loadCluster(directory)) : found;
  keepLastGood(place);
  for (const text of describeIgnored(place.config)) output.say(`warning: ${text}`);
  const started: Started = { place, node: name === null ? null : nodeNamed(place.config, name) };
  await refuseTwin(place, allowTwin, output);
  if (hasMachines(place)) {
    if (foreground) throw new FalconError('USAGE', '--foreground is for replicas on this machine');
    return startMachines(started, noWait, output);
  }
  if (name === null && !foreground && isPoweredOff(await fetchAll(place)))
    return startMachines(started, noWait, output);
  await refuseSecondStart(place, nodesOf(started));
  const isCold = place.config.nodes.every((node) => findDaemon(place.directory, node.name) === null);
  if (isCold && keepAddressesUnfiltered(place.directory))
    output.say(
      'falcon.json predates the source address filter: set vm.moreAddresses to null, so that the guest keeps all its addresses',
    );
  const interrupt = new Interrupt();
  try {
    const adopts = (await launch(place.directory, name, interrupt, output)).some((one) => one.adopts);
    return await serve(started, { noWait, foreground, adopts }, interrupt, output);
  } finally {
    interrupt.dispose();
  }
}

/** What this call has started: all replicas, or one. */
interface Started {
  readonly place: OpenCluster;
  readonly node: NodeConfig | null;
}

/**
 * Starts what does not run, each on its host. Nothing is taken back: what serves already is somebody's VM. Errors: the first of
 * those that were not started, when the others serve.
 */
async function startMachines(started: Started, noWait: boolean, output: Output): Promise<number> {
  const { place } = started;
  const failed: FalconError[] = [];
  const start = async ({ name }: NodeConfig): Promise<void> => {
    try {
      output.say(`${name}: ${(await place.host(name).start()) ? 'started' : 'runs already'}`);
    } catch (error) {
      failed.push(asFalconError(error));
      output.say(`${name}: ${formatError(error)}`);
    }
  };
  await Promise.all(nodesOf(started).map(start));
  for (const { name } of nodesOf(started)) await tellDifference(place, name, output);
  const [first] = failed;
  if (first !== undefined && 2 * failed.length > nodesOf(started).length) throw first;
  const interrupt = new Interrupt();
  try {
    const code = await tellService(started, noWait, interrupt, output);
    return first === undefined ? code : first.exit;
  } finally {
    interrupt.dispose();
  }
}

/** An edited falcon.json has no effect before the hosts have it. */
async function tellDifference(place: OpenCluster, node: string, output: Output): Promise<void> {
  try {
    if (changesOf(await place.host(node).config(), place.config).length > 0)
      output.say(`${node}: its falcon.json differs from the one here; falcon reload shows how`);
  } catch {
    // It was not started, which has been reported already.
  }
}

function nodesOf({ place, node }: Started): readonly NodeConfig[] {
  return node === null ? place.config.nodes : [node];
}

async function serve(
  started: Started,
  { noWait, foreground, adopts }: Readonly<Record<'noWait' | 'foreground' | 'adopts', boolean>>,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  try {
    const code = await tellService(started, noWait, interrupt, output);
    if (!foreground) return code;
    await stay(started, interrupt, output);
  } catch (error) {
    // In the foreground, the replicas always end with the command.
    if (error instanceof StillStartingError && !foreground) throw error;
    if (foreground && !adopts) await takeBack(started.place, nodesOf(started), output.say);
    else await undoStart(started.place, nodesOf(started), { adopts, error }, output.say);
    throw error instanceof StillStartingError ? error.whenStopped : error;
  }
  if (started.node === null) await shutDownGuest(started.place, bounds.guestShutdownMs, output);
  await takeBack(started.place, nodesOf(started), output.say);
  output.out('stopped');
  return exitCodes.ok;
}

/** Powers on a VM whose replicas run, and waits until it serves. Returns an exit code, and fails, as `startCluster`. */
export function awaitService(place: OpenCluster, interrupt: Interrupt, output: Output): Promise<number> {
  return tellService({ place, node: null }, false, interrupt, output);
}

/** Waits for what was started, and reports the outcome. */
async function tellService(
  { place, node }: Started,
  noWait: boolean,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  if (node === null) await powerOn(place, interrupt);
  if (noWait) {
    output.out(`${node?.name ?? nameOfVm(place)} is starting`);
    return exitCodes.ok;
  }
  const waited =
    node === null
      ? await waitForService(place, interrupt, output)
      : await waitForReplica(place, node, interrupt, output);
  output.out(waited.text);
  if (node === null && waited.code === exitCodes.ok)
    for (const line of [
      ...reachLines(place.config, waited.connected),
      healthLine(healthOf(place, waited.rows)),
    ])
      output.out(line);
  return waited.code;
}

/** Until a signal, or until no daemon is left. */
async function stay(started: Started, interrupt: Interrupt, output: Output): Promise<void> {
  output.say('ctrl-C stops the cluster');
  while (interrupt.signal === null) {
    await interrupt.pause(bounds.statusWatchMs);
    if (nodesOf(started).every(({ name }) => findDaemon(started.place.directory, name) === null)) {
      throw new FalconError('START_FAILED', 'all daemons have exited');
    }
  }
}
