/** Starting all replicas of a cluster, or one. */

import { describeIgnored } from '../../api/config/ignored-settings.js';
import { boundsOf } from '../../api/config/timeouts.js';
import { keepLastGood, loadCluster, nodeNamed } from '../../api/directory/cluster.js';
import { changesOf } from '../../api/config/config-changes.js';
import type { NodeConfig } from '../../api/config/config.js';
import { findDaemon, refuseSecondStart } from '../../api/host/lifecycle.js';
import { keepAddressesUnfiltered } from '../../api/directory/old-config.js';
import type { HostResult } from '../../hosts/host-requests.js';
import { hasMachines, type OpenCluster, withHosts } from '../../hosts/open-cluster.js';
import { localSession } from '../../hosts/sessions.js';
import { releaseLock, withLock } from '../../hosts/vm-lock.js';
import { bounds } from '../../lib/bounds.js';
import { asFalconError, exitCodes, FalconError, formatError } from '../../lib/errors.js';
import { Interrupt } from '../../lib/interrupt.js';
import { nameOfVm } from '../known-vms.js';
import { healthLine, healthOf } from '../observe/health.js';
import type { Output } from '../output.js';
import { reachLines } from './reach.js';
import { answered, fetchAll } from '../replicas.js';
import { pinSlots } from '../hardware/shape-sync.js';
import { findReplacement, leaveRepository, replacedError, type Replacement } from './replaced.js';
import { stopReplicas } from './stop.js';
import { refuseTwin } from './twins.js';
import { isPoweredOff, powerOn } from './vm-power.js';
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
  const node = name === null ? null : nodeNamed(place.config, name);
  const replacement = node === null ? await findReplacement(place) : null;
  if (replacement !== null && !allowTwin) throw replacedError(place, replacement);
  const started: Started = { place, node, replacement };
  await refuseTwin(place, allowTwin, output);
  if (hasMachines(place)) {
    if (foreground) throw new FalconError('USAGE', '--foreground is for replicas on this machine');
    return startMachines(started, noWait, output);
  }
  const rows = name === null && !foreground ? await fetchAll(place) : [];
  if (isPoweredOff(rows) || (replacement !== null && answered(rows).length > 0))
    return startMachines(started, noWait, output);
  await refuseSecondStart(place, nodesOf(started));
  const isCold = place.config.nodes.every((node) => findDaemon(place.directory, node.name) === null);
  if (isCold && keepAddressesUnfiltered(place.directory))
    output.say(
      'falcon.json predates the source address filter: set vm.moreAddresses to null, so that the guest keeps all its addresses',
    );
  using interrupt = new Interrupt();
  const daemons = await launchHere(started, interrupt, output);
  return await serve(started, { noWait, foreground, daemons }, interrupt, output);
}

/** What this call has started: all replicas, or one. */
interface Started {
  readonly place: OpenCluster;
  readonly node: NodeConfig | null;
  /** The operator has allowed it to serve although it was replaced. */
  readonly replacement?: Replacement | null;
}

type Daemons = HostResult<'launch'>;

/** Errors: HOST_WRONG, ALREADY_RUNNING, START_FAILED, INTERRUPTED. */
async function launchHere({ place, node }: Started, interrupt: Interrupt, output: Output): Promise<Daemons> {
  const session = localSession(place.directory);
  using watch = setInterval(() => {
    if (interrupt.signal === null) return;
    clearInterval(watch);
    // The launch reports the outcome.
    session.request('abort-launch', { signal: interrupt.signal }, bounds.adminSlowMs).catch(() => undefined);
  }, bounds.pollMs);
  // In a source tree, the first start builds QEMU.
  const params = { cluster: place.config.cluster, node: node?.name ?? null };
  const daemons = await session.request('launch', params, bounds.adminDisksMs);
  for (const { node, pid } of daemons) output.out(`${node}: process ${pid}`);
  return daemons;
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
  using interrupt = new Interrupt();
  const code = await tellService(started, noWait, interrupt, output);
  return first === undefined ? code : first.exit;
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
  {
    noWait,
    foreground,
    daemons,
  }: { readonly noWait: boolean; readonly foreground: boolean; readonly daemons: Daemons },
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  const { place, node } = started;
  const stop = (): Promise<void> =>
    withLock(place.directory, { needs: 'any' }, () =>
      stopReplicas(place.directory, { node: node?.name ?? null, cutAfterMs: null }, output),
    );
  const warn = (error: unknown): void =>
    output.say(`warning: the replicas keep running: ${formatError(error)}`);
  try {
    const code = await tellService(started, noWait, interrupt, output);
    if (!foreground) return code;
    await releaseLock();
    await stay(started, interrupt, output);
  } catch (error) {
    if (error instanceof StillStartingError && !foreground) throw error;
    const params = { cluster: place.config.cluster, daemons, adopts: daemons.some(({ adopts }) => adopts) };
    await localSession(place.directory)
      .request('undo-start', params, boundsOf(place).hostStopMs + boundsOf(place).hostScriptMs)
      .catch(warn);
    const isLeft = daemons.some(({ node: name, pid }) => findDaemon(place.directory, name) === pid);
    if (foreground && isLeft) await stop().catch(warn);
    throw error instanceof StillStartingError ? new FalconError('START_FAILED', error.reason) : error;
  }
  await stop();
  return exitCodes.ok;
}

/** Powers on a VM whose replicas run, and waits until it serves. Returns an exit code, and fails, as `startCluster`. */
export function awaitService(place: OpenCluster, interrupt: Interrupt, output: Output): Promise<number> {
  return tellService({ place, node: null }, false, interrupt, output);
}

/** Waits for what was started, and reports the outcome. */
async function tellService(
  { place, node, replacement = null }: Started,
  noWait: boolean,
  interrupt: Interrupt,
  output: Output,
): Promise<number> {
  if (replacement !== null) await leaveRepository(place, replacement, interrupt, output);
  if (node === null) await powerOn(place, interrupt);
  if (noWait) {
    output.out(`${node?.name ?? nameOfVm(place)} is starting`);
    return exitCodes.ok;
  }
  await releaseLock();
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
