/** One falcond: the ports of a real replica, joined to the engine, until it is told to stop or must. */
import { randomBytes, randomInt } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Logger } from 'pino';

import { giveSigns } from '../adapters/alive.js';
import { Bootstrap, noRefusals } from '../adapters/bootstrap.js';
import { DiskNoteFile } from '../adapters/disk-files.js';
import { realFileSystem } from '../adapters/file-system.js';
import { openHardState } from '../adapters/hard-state.js';
import { takeLock } from '../adapters/lock.js';
import { convertEvent, NativePlane } from '../adapters/native-plane.js';
import { loadNative, openReplica } from '../adapters/native.js';
import { HostVolumes } from '../adapters/volume-probe.js';
import { eventsFrom } from '../api/events.js';
import type { EventRecord } from '../api/events.js';
import { claimCluster } from '../api/claim.js';
import { diskPlaces, nodePaths, shmDirectory } from '../api/cluster.js';
import type { Cluster } from '../api/cluster.js';
import type { ClusterConfig, NodeConfig } from '../api/config.js';
import { ownGarbage } from '../api/lifecycle.js';
import { membershipOf, withMembership } from '../api/membership.js';
import { placementOf } from '../api/placement-config.js';
import { startAdminServer } from '../api/server.js';
import type { AdminHandlers, AdminServer } from '../api/server.js';
import { seatsOf } from '../consensus/membership.js';
import { longestWaits } from '../consensus/patience.js';
import { forces, safetyAtStart, safetyOf, waitedFor } from '../consensus/safety.js';
import { ReplicaEngine } from '../engine/replica.js';
import type { TransferFiles } from '../engine/types.js';
import { bounds } from '../lib/bounds.js';
import { FalconError, messageOf, remoteError } from '../lib/errors.js';
import { formats, spokenFrom } from '../lib/formats.js';
import { Random } from '../lib/random.js';
import { sleep } from '../lib/time.js';
import type { GuestRunner } from '../ports/guest.js';
import { transferOptions } from '../transfer/defaults.js';
import { sessionKeyBytes } from '../wire/transfer-messages.js';
import { clusterEvent } from './cluster-events.js';
import { RecordFile, withRecord } from './cluster-record.js';
import { consoleGuest } from './console-guest.js';
import { startConsoleServer } from './console-server.js';
import type { ConsoleServer } from './console-server.js';
import { checkDisks } from './disk-check.js';
import { growDisk } from './disk-growth.js';
import { engineSettings } from './engine-settings.js';
import { FleetMember } from './fleet.js';
import { ForcedLog, hadCleanStop } from './forced-log.js';
import { makeGuest } from './guest.js';
import { logIdentity } from './log-identity.js';
import { MemberCpus } from './member-cpus.js';
import { MemberNames } from './member-names.js';
import { replaceMember } from './member-replace.js';
import { memberHandlers } from './member-requests.js';
import { Members, withCurrentMembers } from './members.js';
import { startMetrics, Tally } from './metrics.js';
import { nativeOptions, nsPerMs, realtime } from './native-options.js';
import {
  backup,
  boot,
  changeSafety,
  discardGuest,
  dumpGuest,
  power,
  sync,
  transferLeader,
  verify,
  withSafety,
} from './requests.js';
import { Journal } from './journal.js';
import { latenciesOf } from './latencies.js';
import { LimitWatch } from './limit-watch.js';
import { Placement } from './placement.js';
import { logRdmaLink } from './rdma-link.js';
import { Recorder } from './recorder.js';
import { Memory } from './remembered.js';
import { withRequestLog } from './request-log.js';
import { restartVm } from './restart-vm.js';
import { reshape } from './reshape.js';
import { RunningConfig } from './running-config.js';
import { ShapeFollower } from './shape-follower.js';
import { divergenceReport, replicaStatus } from './status.js';
import type { StatusSources } from './status.js';
import { termsOf } from './terms.js';
import { startTicks } from './ticks.js';
import { eventOf, notify, report, startWatch } from './watch.js';

export interface Daemon {
  /** Settles when the daemon has stopped; the code is what ended it, null after a stop that was asked for. */
  readonly ended: Promise<FalconError | null>;
  /** It has stopped to restart with another shape of the VM. */
  restarts(): boolean;
  stop(): void;
}

export async function startDaemon(given: Cluster, node: NodeConfig, logger: Logger): Promise<Daemon> {
  const paths = nodePaths(given.directory, node.name);
  mkdirSync(paths.directory, { recursive: true, mode: 0o700 });
  // Before anything of the node's is read: a second daemon must not so much as tidy up.
  const lock = takeLock(paths.lock);
  if (lock === null) throw new FalconError('ALREADY_RUNNING', `another daemon has ${paths.directory}`);
  claimCluster(given);
  mkdirSync(paths.wal, { recursive: true, mode: 0o700 });
  const startedAt = performance.now();

  let end: (error: FalconError | null) => void = () => undefined;
  const ended = new Promise<FalconError | null>((resolve) => (end = resolve));

  const config = withMembership(given.config, Memory.membership(paths.directory));
  const membership = membershipOf(config);
  const memory = Memory.open(
    paths.directory,
    membership.members.map(({ name }) => name),
    membership,
  );
  const safety = safetyAtStart(safetyOf(config), memory.safety(config.durability));
  const recordFile = new RecordFile(paths.directory);
  const record = recordFile.read();
  const running = new RunningConfig(given.directory, withRecord(config, record));
  const cluster = withCurrentMembers({ ...given, config }, running);
  const members = new Members(node, {
    ...{ running, memory, end, warn: (text) => logger.warn(text) },
    bootstrap: () => bootstrap,
    record: () => engine.vm.record.current,
  });
  const { names: nodeNames } = members;
  const self = members.self.index;
  const store = openHardState(realFileSystem, paths.directory, { cluster: config.cluster, node: node.name });
  const native = loadNative();
  native.handleMemoryErrors();
  if (realtime(config) && !native.makeRealtime())
    logger.warn('no realtime scheduling: not permitted; a busy host can cost this replica its leadership');
  else if (realtime(config) && !process.execArgv.includes(ownGarbage))
    logger.warn(
      `node was started without ${ownGarbage}: the event loop can occupy a CPU for 0.1 s at a time`,
    );
  const replica = openReplica(
    native,
    nativeOptions(cluster, node, { self, promisedView: store.state.view, safety }),
  );
  const recovered = replica.recovered();
  logger.info({ ...recovered, table: undefined, setEntries: undefined }, 'log recovered');
  const identity = logIdentity(paths.directory, paths.wal, store.state.view > 0);
  if (!identity.same)
    logger.error('LOG_DAMAGED: the log is not the one this node wrote; rejoins by fetching from peers');
  const forced = new ForcedLog(
    paths.wal,
    () => config.durability === 'disk' || store.state.view === 0 || hadCleanStop(paths.directory),
  );
  const lostEntries = !identity.same || recovered.damaged || !forced.whole;
  if (recovered.damaged)
    logger.error({ detail: recovered.damageDetail }, 'LOG_DAMAGED: rejoins by fetching from peers');
  const hardState = { ...store.state, recovering: store.state.recovering || lostEntries };
  if (hardState.recovering !== store.state.recovering) store.write(hardState);
  identity.settle();
  forced.force();

  const hasDisks = config.vm.kind === 'qemu' && config.vm.disks.length > 0;
  const shaped = { ...cluster, config: running.current };
  const shapes = new ShapeFollower(shaped, node.name, record.shape, {
    ...{ running, engine: () => engine, stop: () => end(null) },
    log: (level, text) => logger[level](text),
  });
  let stopWanted = false;
  const disks = hasDisks
    ? new DiskNoteFile(paths.directory, diskPlaces(shaped, node), (text) => logger.warn(text))
    : null;
  const { guest, machine, hardware, qemu = null, cpu = null } = makeGuest(shaped, node, replica);
  const volumes = new HostVolumes({
    logDirectories: [paths.directory, paths.wal],
    segmentBytes: config.log.segmentBytes,
    disks: guest?.disks ?? [],
  });
  const plane = new NativePlane(replica, () => {
    if (!forces(engine.safety.state)) forced.writes();
  });
  logRdmaLink(replica, logger);
  let bootstrap: Bootstrap | null = null;
  const random = new Random(randomInt(2 ** 47));
  const names = new MemberNames(nodeNames);
  const journal = new Journal<EventRecord>(paths.events);
  const now = (): number => native.monotonicNs() / nsPerMs;
  const recorder: Recorder = new Recorder({
    node: node.name,
    names: nodeNames,
    view: () => engine.core.status.view,
    now,
    write: (event) => journal.write(event),
  });
  const tally = new Tally();
  const publish = (event: EventRecord): void => {
    if (event.decision === 'failover') tally.failedOver();
    journal.write(recorder.explainFailover(event, engine.takeovers.last));
    notify(config, event, (what) => logger.warn(what));
  };
  const speaks = (peer: number): number => bootstrap?.versionOf(peer) ?? formats.protocol.oldest;
  const cpus = new MemberCpus(cpu, nodeNames, {
    warn: (text) => logger.warn(text),
    recovered: () => nodeNames.forEach((_name, peer) => bootstrap?.reset(peer)),
  });
  const spoken = (): number => bootstrap?.spoken ?? formats.protocol.oldest;
  const manager = config.fleet ? new FleetMember(cluster, node, { replica, logger, spoken }) : null;
  const engine: ReplicaEngine = new ReplicaEngine(
    {
      core: {
        self,
        ...seatsOf(membership),
        ...waitedFor(safety),
        retryMs: config.timing.retryMs,
        random: () => random.float(),
      },
      membership,
      safety,
      hardState,
      tail: { last: { view: recovered.lastView, op: recovered.lastOp }, commitOp: 0, table: recovered.table },
      setEntries: recovered.setEntries,
      transfer: {
        core: transferOptions(self, config.fabric),
        machine,
        files: sessionFiles(config, node, paths.uefi),
        key: () => randomBytes(sessionKeyBytes),
        recordsMax: bounds.transferRecordsMax,
      },
      ...engineSettings(config, node),
      record,
      shape: shapes.own,
      reshaped: shapes.reshaped,
    },
    {
      plane,
      store,
      keepSafety: (state) => {
        // Before the first entry that is not forced.
        if (!forces(state)) forced.writes();
        try {
          if (state.next === null) running.change((before) => withSafety(before, state.inForce));
        } catch (error) {
          // What is remembered fits the settings before and behind the change: the next start learns which are in force.
          return logger.warn(`falcon.json keeps the settings that it has: ${messageOf(error)}`);
        }
        memory.keepSafety(state);
      },
      logIsForced: () => forced.isForced(),
      keepRecord: (next) => {
        shapes.learn(next.shape);
        recordFile.keep(next, { running, replaced, warn: (text) => logger.warn(text) });
      },
      keepMembership: (next) => members.keep(next),
      speaks,
      cpuMismatch: (peer) => cpus.mismatch(peer),
      guest,
      disks,
      volumes,
      reader: manager,
      clock: { now: () => native.monotonicNs() / nsPerMs },
      reconnect: (peer, why) => {
        logger.debug({ peer, why }, 'reconnects');
        bootstrap?.reset(peer);
      },
      fail: (why) => end(failure(names.in(why))),
      decided: (verdict) => publish(eventOf(verdict, node.name, engine.core.status.view)),
      announce: (event) => publish(clusterEvent(event, nodeNames, self, engine.core.status.view)),
      activity: (activity) => [recorder, tally].forEach((one) => one.observe(activity)),
      placementMail: (from, bytes) => placement?.onMail(from, bytes),
      log: (level, text, fields) => logger[level](names.inFields(fields ?? {}), names.in(text)),
    },
  );
  const policy = placementOf(config);
  const placement: Placement | null =
    policy &&
    new Placement(policy, node.priority ?? 0, {
      engine,
      plane,
      recorder,
      names: nodeNames,
      guest,
      speaks,
      now,
      random,
    });

  const replaced = members.replaced.bind(members);
  const stopping: (() => Promise<void> | void)[] = [];
  let admin: AdminServer | null = null;
  let consoles: ConsoleServer | null = null;
  try {
    const sources = (): StatusSources => {
      const refused = bootstrap?.refused ?? noRefusals;
      const refusals = bootstrap?.refusals ?? new Map();
      const spoken = bootstrap?.spoken ?? formats.protocol.oldest;
      return {
        cluster,
        node,
        self,
        engine,
        plane,
        link: replica.link(),
        guest,
        hardware,
        cpu: cpus.guest,
        disks,
        startedAt,
        spoken,
        refused,
        refusals,
        members: members.all,
      };
    };
    const handlers: AdminHandlers = {
      status: () => ({ ...replicaStatus(sources()), shape: shapes.status }),
      shutdown: () => {
        stopWanted = true;
        setImmediate(() => end(null));
        return { stopping: true, keepsMemory: engine.vm.guest.keepsMemory };
      },
      latencies: () => latenciesOf(plane.progress()),
      divergence: () => divergenceReport(sources()),
      'transfer-leader': (params) => transferLeader(cluster, engine, params, now()),
      sync: (params) => sync(cluster, engine, params),
      verify: (params) => verify(cluster, node, engine, params),
      'check-disks': (params) => checkDisks(cluster.config, engine, self, backup(cluster, engine, params)),
      boot: (params) => boot(cluster, engine, params),
      power: (params) => power(engine, params),
      'restart-vm': (params) => restartVm(engine, params, now()),
      reserve: () => ({ reserved: engine.vm.guest.reserve(bounds.backupKeepMs) }),
      'keep-disks': () => ({ kept: engine.vm.guest.reserve(bounds.backupKeepMs) }),
      'disks-equal': () => {
        engine.vm.disks?.foundEqual();
        return {};
      },
      'grow-disk': (params) => growDisk({ cluster, running, node, engine, qemu }, params),
      reshape: (params) =>
        reshape({ ...cluster, config: running.current }, node.name, engine, shapes.paths, params),
      events: ({ from }) => eventsFrom(journal.read(), from),
      report: (params) => {
        report(engine, params, now());
        return {};
      },
      dump: (params) => dumpGuest(engine, guest, params),
      discard: () => discardGuest(engine, now()),
      config: () => running.current,
      'change-safety': (params) => changeSafety(running, engine, params),
      member: (params) => replaceMember({ running, node, engine, speaks }, params),
      ...memberHandlers({ running, engine, names, plane, now, directory: paths.directory }),
      ...manager?.handlers,
    };
    admin = await startAdminServer(paths.adminSocket, withRequestLog(handlers, recorder));
    if (config.vm.kind === 'qemu')
      consoles = await startConsoleServer(paths.consoleSocket, consoleGuest(engine.vm, qemu));
    replica.start((events) => engine.onPlaneEvents(events.map(convertEvent)));
    const { leaseMs, driftMarginMs } = longestWaits(waitedFor(safety), bounds.leaseCeilingMs);
    await outliveLease(memory, leaseMs + driftMarginMs);
    await cpus.probe();
    bootstrap = await Bootstrap.start({
      cluster: config.cluster,
      secret: cluster.secret,
      self: members.self,
      members: members.all,
      membership: {
        own: () => members.offered,
        met: (theirs) => members.met(theirs, engine.membership),
        excluded: () => members.excluded,
      },
      fabric: config.fabric,
      terms: () => termsOf(cluster.config, engine.safety.state),
      cpus,
      shapes,
      versions: () => spokenFrom(engine.protocolNeeded),
      descriptor: () => replica.descriptor(),
      remember: (member) => members.remember(member),
      onPeerUp: (peer, connection, descriptor) => {
        logger.info({ peer: nodeNames[peer] }, 'peer connected');
        engine.onPeerUp(peer, connection, descriptor);
      },
      onPeerBack: (peer) => {
        logger.info({ peer: nodeNames[peer] }, 'peer met again, its connection is the same');
        engine.onPeerBack(peer);
      },
      onPeerDown: (peer) => {
        logger.info({ peer: nodeNames[peer] }, 'bootstrap connection ended');
        engine.onPeerDown(peer);
      },
      onPeerReplaced: (peer) => {
        logger.info({ peer: nodeNames[peer] }, 'the peer is being replaced by another host');
        engine.onPeerReplaced(peer);
      },
      onRefused: (code, text) => logger.warn(`${code}: ${text}`),
      onMemberRefused: (peer, code, text) => engine.onPeerRefused(peer, code, text),
    });
    const metrics = startMetrics({ tally, logger, sources, replica, manager, now });
    stopping.push(() => void metrics?.close());
  } catch (error) {
    await bootstrap?.close();
    replica.close();
    consoles?.close();
    await admin?.close();
    throw error;
  }
  const endTicks = startTicks(engine);
  const endLimits = new LimitWatch({
    counters: () => plane.counters(),
    isPrimary: () => engine.role === 'primary',
    record: (entry) => recorder.record(entry),
  }).start(now);
  manager?.start(engine, plane, now);
  placement?.start();
  const endWatch = startWatch(config, node, {
    ...{ native, engine, now: () => native.monotonicNs() / nsPerMs },
    files: [paths.directory, paths.wal, ...diskPlaces(shaped, node).map(({ path }) => path)],
    rdma: () => replica.link()?.device ?? null,
    missing: (what) => logger.info(`HOST_EVENTS: ${what}`),
  });
  const endSigns = giveSigns(node, (error) =>
    logger.warn(`cannot write this host's heartbeat to shared storage: ${messageOf(error)}`),
  );
  writeFileSync(paths.pidFile, `${process.pid}\n`, { mode: 0o600 });
  logger.info({ pid: process.pid, view: hardState.view }, 'falcond runs');
  recorder.started(journal.read().at(-1));

  stopping.push(
    () => placement?.stop(),
    () => manager?.stop(),
    () => consoles?.close(),
    () => engine.leave(),
    endTicks,
    endLimits,
    endWatch,
    () => volumes.close(),
    endSigns,
    () => sleep(bounds.farewellMs),
    () => bootstrap?.close(),
    () => (guest === null ? undefined : endGuest(engine, guest)),
    () => replica.close(),
    () => engine.seal(),
    () => admin?.close(),
    async () => recorder.stopped(await ended),
    () => journal.close(),
    () => rmSync(paths.pidFile, { force: true }),
  );
  const finished = ended.then(async (error) => {
    if (error !== null) engine.stop();
    for (const step of stopping) await step();
    if (error === null) forced.force();
    if (shapes.restarts) lock.release();
    return error;
  });
  return { ended: finished, restarts: () => shapes.restarts && !stopWanted, stop: () => end(null) };
}

/** A QEMU that hangs is not waited for: its last writes are unknown then, and the next resync compares all. */
async function endGuest({ vm }: ReplicaEngine, guest: GuestRunner): Promise<void> {
  const { state } = vm.guest;
  if (state.phase === 'quarantined' && !state.dumped) await vm.guest.saveEvidence(guest, state.reason);
  const timer = setTimeout(() => void guest.stop(), bounds.guestStopMs);
  await vm.queue.drained;
  clearTimeout(timer);
  await guest.stop();
}

/**
 * A replica that has restarted does not vote for a lease, of its own length. The run before may have promised a longer one: nobody is
 * met before that has passed.
 */
async function outliveLease(memory: Memory, boundMs: number): Promise<void> {
  const before = memory.boundMs;
  memory.bind(Math.max(before, boundMs));
  if (before <= boundMs) return;
  await sleep(before);
  memory.bind(boundMs);
}

/** In shared memory: they live for one session, and a disk would make guests wait. */
function sessionFiles(config: ClusterConfig, node: NodeConfig, uefi: string): TransferFiles {
  const file = (kind: string): string => join(shmDirectory(config.cluster), `${node.name}.${kind}`);
  // A daemon that was killed has left them, as large as a guest.
  for (const large of ['inbox', 'inbox1', 'inbox2', 'beside']) rmSync(file(large), { force: true });
  const files = { inbox: file('inbox'), beside: file('beside'), dirty: file('dirty'), state: file('state') };
  return config.vm.kind === 'qemu' && config.vm.firmware === 'uefi' ? { ...files, firmware: uefi } : files;
}

/** "CODE detail", as the data plane and the engine say why a replica must stop. */
function failure(why: string): FalconError {
  const space = why.indexOf(' ');
  const [code, detail] = space < 0 ? [why, ''] : [why.slice(0, space), why.slice(space + 1)];
  return remoteError(code, detail);
}
