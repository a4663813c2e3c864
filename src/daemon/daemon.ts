/** One falcond: the steps that start it, and those that stop it. */
import { closeSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';

import type { Logger } from 'pino';

import { takeLock } from '../adapters/lock.js';
import { refuseStandbyStart } from '../api/directory/standby.js';
import { convertEvent } from '../adapters/addon/native-plane.js';
import { claimCluster } from '../api/host/claim.js';
import { stopOrder } from '../api/host/lifecycle.js';
import { type Cluster, nodePaths } from '../api/directory/cluster.js';
import type { NodeConfig } from '../api/config/config.js';
import { lastStartOrStop } from '../api/admin/events.js';
import { type AdminHandlers, type AdminServer, startAdminServer } from '../api/admin/server.js';
import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import type { SideJob } from '../lib/side-job.js';
import { monotonicMs, sleep } from '../lib/time.js';
import type { EndReason } from '../guest/disruptions.js';
import type { GuestRunner } from '../ports/guest.js';
import { adminHandlers } from './admin/admin-handlers.js';
import type { Beacon } from './beacon/beacon.js';
import { consoleGuest } from './console/console-guest.js';
import { type ConsoleServer, startConsoleServer } from './console/console-server.js';
import { joinPeers } from './join-peers.js';
import { Parts } from './parts.js';
import { startPeriodicJobs } from './periodic-jobs.js';
import { withRequestLog } from './observe/request-log.js';
import { inherit } from './setup/guest.js';
import { readStorage } from './state/storage.js';
import { startTicks } from './ticks.js';

export interface Daemon {
  /** Settles when the daemon has stopped; the code is what ended it, null after a stop that was asked for. */
  readonly ended: Promise<FalconError | null>;
  /** It has stopped to restart: with another shape of the VM, or because a silent QEMU responds or is gone. */
  restarts(): boolean;
  stop(): void;
}

interface Servers {
  admin?: AdminServer;
  consoles?: ConsoleServer;
}

interface Timers {
  readonly jobs: readonly SideJob[];
  readonly endTicks: () => void;
}

export async function startDaemon(
  given: Cluster,
  node: NodeConfig,
  logger: Logger,
  beacon: Beacon,
): Promise<Daemon> {
  const { promise: ended, resolve: end } = Promise.withResolvers<FalconError | null>();
  let stopWanted = false;
  const shutDown = (): void => {
    stopWanted = true;
    setImmediate(() => end(null));
  };

  let restartWanted = false;
  const restart = (): void => {
    restartWanted = true;
    end(null);
  };

  refuseStandbyStart(nodePaths(given.directory, node.name).directory);
  claimCluster(given);
  const stored = readStorage(given, node);
  const inherited = await inherit(stored.cluster, node, restart);
  const parts = new Parts(stored, inherited, logger, end);
  const servers = await goOnline(parts, adminHandlers(parts, shutDown));
  const endTicks = startTicks(parts.engine);
  parts.manager?.start(parts.engine, parts.plane, parts.now);
  const jobs = startPeriodicJobs(parts, beacon);
  announceStart(parts);

  const restarts = (): boolean => (parts.shapes.restarts || restartWanted) && !stopWanted;
  const finished = ended.then(async (error) => {
    const reason = stopWanted ? stopOrder : whyGuestEnds(parts, error);
    await stop(parts, servers, { jobs, endTicks }, { error, reason });
    closeSync(inherited.flowRecord);
    return error;
  });
  return { ended: finished, restarts, stop: () => end(null) };
}

const frozenForGood: EndReason = {
  cause: 'dead',
  detail: 'GUEST_FROZEN a frozen guest ends with its daemon',
};

/** null: the guest is left to the next daemon, as after any signal or error. */
function whyGuestEnds({ engine, shapes, departure }: Parts, error: FalconError | null): EndReason | null {
  const { state, mark } = engine.vm.guest;
  if (error?.code === 'MEMBER_REMOVED' || error?.code === 'MEMBER_REPLACED')
    return { cause: 'order', order: 'remove' };
  if (shapes.endsGuest) return { cause: 'hardware-changed' };
  if (state.phase === 'quarantined') return frozenForGood;
  // Its memory would shorten the next resync, but no daemon follows soon.
  return departure.isFinal && mark === null ? { cause: 'not-adoptable' } : null;
}

/**
 * Excludes other daemons of the node until this process ends. It must precede `startDaemon`, so that a second
 * daemon changes nothing. Errors: ALREADY_RUNNING, LOCK_UNUSABLE.
 */
export function lockNode(given: Cluster, node: NodeConfig): void {
  const paths = nodePaths(given.directory, node.name);
  mkdirSync(paths.directory, { recursive: true, mode: 0o700 });
  if (takeLock(paths.lock) === null)
    throw new FalconError('ALREADY_RUNNING', `another daemon has ${paths.directory}`);
}

/**
 * Opens the sockets, starts the data plane and joins the peers. After an error all of them are closed.
 * Admin requests wait until the end, because `falcon up` takes an answer as proof that the daemon has started.
 */
async function goOnline(parts: Parts, handlers: AdminHandlers): Promise<Servers> {
  const { paths, config } = parts.stored;
  const { engine, warn } = parts;
  const { replica } = parts.log;
  const servers: Servers = {};
  const { promise: ready, resolve: markOnline } = Promise.withResolvers<void>();
  try {
    servers.admin = await startAdminServer(paths.adminSocket, withRequestLog(handlers, parts.recorder), {
      warn,
      ready,
    });
    if (config.vm.kind === 'qemu')
      servers.consoles = await startConsoleServer(
        paths.consoleSocket,
        consoleGuest(engine.vm, parts.vm.qemu ?? null),
        warn,
      );
    replica.start((events) => engine.onPlaneEvents(events.map(convertEvent)));
    parts.bootstrap = await joinPeers(parts);
    markOnline();
    return servers;
  } catch (error) {
    await parts.bootstrap?.close();
    replica.close();
    servers.consoles?.close();
    await servers.admin?.close();
    throw error;
  }
}

function announceStart({ stored, log, logger, recorder, journal }: Parts): void {
  writeFileSync(stored.paths.pidFile, `${process.pid}\n`, { mode: 0o600 });
  logger.info({ pid: process.pid, view: log.hardState.view }, 'falcond runs');
  recorder.started(lastStartOrStop(journal.read()));
}

async function stop(
  parts: Parts,
  servers: Servers,
  { jobs, endTicks }: Timers,
  { error, reason }: { readonly error: FalconError | null; readonly reason: EndReason | null },
): Promise<void> {
  const { engine, log } = parts;
  if (reason === null) parts.vm.qemu?.leaveToNextDaemon();
  // All members restart for a hot-plug, so no other backup could relieve this one.
  if (error !== null || (parts.shapes.restarts && !parts.shapes.endsGuest)) engine.stop();
  for (const job of jobs) job.stop();
  parts.manager?.stop();
  servers.consoles?.close();
  await engine.leave(reason);
  // The guest has begun to serve since the reason was found.
  if (engine.vm.guest.mark !== null) parts.vm.qemu?.leaveToNextDaemon();
  endTicks();
  parts.volumes.close();
  parts.cpus.stop();
  await sleep(bounds.farewellMs);
  await parts.bootstrap?.close();
  const disksWritten = parts.vm.guest === null || (await endGuest(parts, parts.vm.guest, reason));
  const isStill = (await parts.vm.qemu?.close()) ?? true;
  const logWritten = log.replica.close(isStill && engine.vm.guest.mark !== null);
  await engine.idle();
  log.store.close();
  await parts.stored.memory.idle();
  if (disksWritten && isStill) await engine.vm.seal();
  await servers.admin?.close();
  parts.recorder.stopped(error);
  await parts.journal.close();
  rmSync(parts.stored.paths.pidFile, { force: true });
  if (error === null && logWritten) log.forced.force();
}

/**
 * A QEMU that hangs is not waited for: its last writes are unknown then, and the next resync compares all. Nor are disks that
 * take no checkpoint. It returns false then, and the next start recovers them as after a crash.
 */
async function endGuest(
  { engine: { vm }, plane }: Parts,
  guest: GuestRunner,
  reason: EndReason | null,
): Promise<boolean> {
  const { state } = vm.guest;
  if (state.phase === 'quarantined') vm.guest.end(reason?.cause === 'order' ? reason : frozenForGood);
  const drain = async (): Promise<void> => {
    const until = monotonicMs() + bounds.guestStopMs;
    // Once QEMU is gone, the queue waits only for the disks.
    const waits = (): boolean => monotonicMs() < until || guest.pid === null;
    while (vm.queue.busy && waits() && !plane.progress().stream.disksHang)
      await Promise.race([vm.queue.drained, sleep(bounds.farewellMs)]);
  };
  await drain();
  await guest.stop();
  await drain();
  await guest.stop();
  return !vm.queue.busy;
}
