/** What a daemon is made of: the engine, and the ports of a real replica around it. */
import { randomBytes, randomInt } from 'node:crypto';
import { existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

import type { Logger } from 'pino';

import { type Bootstrap, noRefusals } from '../adapters/control/bootstrap.js';
import { DiskNoteFile } from '../adapters/disks/disk-files.js';
import { scrubFiles } from '../adapters/disks/scrub-files.js';
import { NativePlane } from '../adapters/addon/native-plane.js';
import { loadNative } from '../adapters/addon/native.js';
import { HostVolumes } from '../adapters/disks/volume-probe.js';
import { RunDelays } from '../adapters/host/run-delays.js';
import { SpanningTree } from '../adapters/host/spanning-tree.js';
import { TurnFiles } from '../adapters/host/turn-files.js';
import type { EventRecord } from '../api/admin/events.js';
import { machineIdentity } from '../api/archive/repository-state.js';
import { type Cluster, diskPlaces } from '../api/directory/cluster.js';
import { idOf, membershipOf } from '../api/config/membership.js';
import { isOnOneMachine } from '../api/config/one-machine.js';
import { placementOf } from '../api/config/placement-config.js';
import { cardsOf } from '../api/config/vm-config.js';
import { seatsOf } from '../consensus/membership.js';
import { forces, type SafetyState, waitedFor } from '../consensus/safety.js';
import type { NodeId } from '../consensus/types.js';
import { DepartureDriver } from '../engine/departure-driver.js';
import { ReplicaEngine } from '../engine/replica.js';
import type { EngineOptions, EnginePorts } from '../engine/types.js';
import type { DepartureFacts } from '../guest/departure.js';
import type { DisruptionRecord } from '../guest/disruptions.js';
import { renamed } from '../guest/verdict.js';
import { bounds } from '../lib/bounds.js';
import { type FalconError, messageOf, remoteError } from '../lib/errors.js';
import { Random } from '../lib/random.js';
import { SideJob } from '../lib/side-job.js';
import { transferOptions } from '../transfer/defaults.js';
import { sessionKeyBytes } from '../wire/transfer-messages.js';
import { ArchiveScheduler } from './archive/scheduler.js';
import { SnapshotExchange } from './archive/snapshot-exchange.js';
import { clusterEvent } from './observe/cluster-events.js';
import { engineSettings } from './setup/engine-settings.js';
import { FleetMember } from './fleet.js';
import { type Inherited, makeGuest, type NodeGuest, writesOf } from './setup/guest.js';
import { MemberCpus } from './setup/member-cpus.js';
import { MemberNames } from './member-names.js';
import { MediaFollower } from './state/media-files.js';
import { Members } from './state/members.js';
import { Tally } from './observe/metrics.js';
import { nsPerMs } from './setup/native-options.js';
import { Notifier } from './observe/notifier.js';
import { withSafety } from './admin/requests.js';
import { Journal } from './observe/journal.js';
import { peerPaths } from './peer-paths.js';
import { Placement } from './placement.js';
import { Recorder } from './observe/recorder.js';
import { Scrub } from './scrub/scrub.js';
import { scrubStatus } from './scrub/status.js';
import { sessionFiles } from './setup/session-files.js';
import { ShapeFollower } from './state/shape-follower.js';
import { namedVerdict, type StatusSources } from './observe/status.js';
import { UsageSampler } from './observe/usage-sampler.js';
import { VerdictRelay } from './observe/verdict-relay.js';
import { type RecoveredLog, recoverLog, type Stored } from './state/storage.js';
import { eventOf } from './observe/watch.js';

export class Parts {
  readonly stored: Stored;
  readonly logger: Logger;
  readonly end: (error: FalconError | null) => void;
  readonly members: Members;
  readonly names: MemberNames;
  readonly log: RecoveredLog;
  /** The cluster, with the VM's shape as of the start. */
  readonly shaped: Cluster;
  readonly shapes: ShapeFollower;
  readonly disks: DiskNoteFile | null;
  readonly vm: NodeGuest;
  readonly volumes: HostVolumes;
  readonly plane: NativePlane;
  readonly journal: Journal<EventRecord>;
  readonly recorder: Recorder;
  readonly cpus: MemberCpus;
  readonly manager: FleetMember | null;
  readonly engine: ReplicaEngine;
  readonly placement: Placement | null;
  readonly scheduler: ArchiveScheduler;
  readonly usage: UsageSampler;
  readonly snapshots: SnapshotExchange;
  /** null: this member has no disks. */
  readonly scrub: Scrub | null;
  readonly scrubJob = new SideJob('scrub', (text) => this.warn(text));
  readonly tally = new Tally();
  readonly departure: DepartureDriver;
  /** null until the peers are joined. */
  bootstrap: Bootstrap | null = null;
  /** Called when the guest's adoption mark has changed. */
  onMarked: () => void = () => undefined;
  private readonly startedAt = performance.now();
  private readonly random = new Random(randomInt(2 ** 47));
  private readonly native = loadNative();

  readonly now = (): number => this.native.monotonicNs() / nsPerMs;
  readonly warn = (text: string): void => this.logger.warn(text);
  private readonly logNamed: EnginePorts['log'] = (level, text, fields) =>
    this.logger[level](this.names.inFields(fields ?? {}), this.names.in(text));
  /** For what the engine calls: the journal, counters, and the messages of other side jobs. */
  private readonly reporting = new SideJob('reporting', this.warn);
  private readonly notifier: Notifier;

  constructor(stored: Stored, inherited: Inherited, logger: Logger, end: Parts['end']) {
    const { node, paths, config, cluster, running, memory } = stored;
    const { now, warn } = this;
    this.stored = stored;
    this.logger = logger;
    this.end = end;
    this.notifier = new Notifier(
      config.guard.notify ?? [],
      warn,
      () => this.engine.primary !== null && this.engine.role !== 'primary',
    );
    this.members = new Members(node, {
      ...{ running, memory, end, warn },
      bootstrap: () => this.bootstrap,
      record: () => this.engine.vm.record.current,
    });
    const { names } = this.members;
    this.log = recoverLog(stored, this.members.self.index, inherited, logger);
    const { replica } = this.log;
    this.shaped = { ...cluster, config: running.current };
    this.shapes = new ShapeFollower(this.shaped, node.name, stored.record.shape, {
      ...{ running, engine: () => this.engine, stop: () => end(null) },
      log: (level, text) => logger[level](text),
    });
    this.names = new MemberNames(names);
    this.journal = new Journal(paths.events, warn);
    this.recorder = new Recorder({
      ...{ node: node.name, names, now },
      // The start may decide about the disks and the guest before there is an engine.
      view: () => (this.engine as ReplicaEngine | undefined)?.core.status.view ?? this.log.hardState.view,
      write: (event) => this.journal.write(event),
    });
    const hasDisks = config.vm.kind === 'qemu' && config.vm.disks.length > 0;
    const isOnlyHost = config.nodes.filter(({ vm }) => vm).length === 1;
    const recordDisruption = (record: DisruptionRecord): void =>
      this.recorder.observe({ type: 'disruption', record });
    const facts = { isOnlyHost, orphan: writesOf(inherited), recordDisruption };
    this.disks = hasDisks
      ? new DiskNoteFile(paths.directory, diskPlaces(this.shaped, node), warn, undefined, facts)
      : null;
    const record = (): { hasMedia: boolean; isHotPlugged: boolean } => {
      const { media, shape } = this.engine.vm.record.current;
      const isHotPlugged = shape?.hotPlug !== undefined && shape.current.id === this.shapes.own?.id;
      return { hasMedia: media !== undefined, isHotPlugged };
    };
    const intents = this.disks?.crashRecord.intents;
    this.vm = makeGuest(this.shaped, node, replica, inherited, { intents, record, warn });
    this.volumes = new HostVolumes({
      logDirectories: [paths.directory, paths.wal],
      disks: this.vm.guest?.disks ?? [],
    });
    this.plane = new NativePlane(replica);
    this.cpus = new MemberCpus(this.vm.cpu ?? null, names, {
      warn,
      recovered: () => names.forEach((_name, peer) => this.bootstrap?.reset(peer)),
    });
    this.manager = config.fleet ? new FleetMember(cluster, node, { replica, logger }) : null;
    this.engine = new ReplicaEngine(this.engineOptions(), this.enginePorts());
    this.departure = new DepartureDriver(this.engine, {
      ...{ clock: { now }, log: this.logNamed, hasPower: config.vm.kind === 'qemu' },
      led: () => this.led(),
    });
    this.usage = new UsageSampler({
      qemu: this.vm.qemu ?? null,
      isVm: () => this.engine.vm.hasConsole,
      taps: () => cardsOf(running.current.vm).map(({ tap }) => tap),
    });
    this.snapshots = this.makeSnapshotExchange();
    this.placement = this.makePlacement();
    this.scheduler = this.makeScheduler();
    this.scrub = node.vm && hasDisks ? this.makeScrub() : null;
  }

  readonly relay = new VerdictRelay({
    own: () => namedVerdict(this.sources()),
    usage: () => this.usage.current,
    primary: () => this.engine.primary,
    send: (peer, bytes) => this.plane.sendMail(peer, bytes),
  });

  readonly sources = (): StatusSources => ({
    cluster: this.stored.cluster,
    node: this.stored.node,
    self: this.members.self.index,
    engine: this.engine,
    plane: this.plane,
    link: this.log.replica.link(),
    guest: this.vm.guest,
    lacksAgent: this.vm.qemu?.agent?.isMissing ?? false,
    hardware: this.vm.hardware,
    cpu: this.cpus.guest,
    disks: this.disks,
    startedAt: this.startedAt,
    refused: this.bootstrap?.refused ?? noRefusals,
    refusals: this.bootstrap?.refusals ?? new Map(),
    members: this.members.all,
    pathsTo: (peer) => this.bootstrap?.routes.statusOf(peer, this.engine.vm.roster.receivesFrom(peer)) ?? [],
    schedule: this.scheduler.status,
    usage: this.usage.current,
    scrub: () => this.scrub && scrubStatus(this.scrub),
  });

  private engineOptions(): EngineOptions {
    const { node, paths, config, safety, record } = this.stored;
    const { hardState, recovered } = this.log;
    const { random, shapes } = this;
    const { machine } = this.vm;
    const membership = membershipOf(config);
    const self = this.members.self.index;
    return {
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
      baseView: recovered.baseView,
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
    };
  }

  private enginePorts(): EnginePorts {
    const { node, running, recordFile } = this.stored;
    const { store, forced } = this.log;
    const { members, names, plane, disks, volumes, logger, reporting, now, warn } = this;
    const view = (): number => this.engine.core.status.view;
    const media = new MediaFollower(this.stored.cluster.directory, running, this.stored.record.media, warn);
    const stp = new SpanningTree();
    const taps = node.vm ? cardsOf(this.shaped.config.vm).map(({ tap }) => tap) : [];
    return {
      ...{
        plane,
        store,
        protocolOf: (peer: NodeId) => this.bootstrap?.versionOf(peer) ?? null,
        disks,
        volumes,
        guest: this.vm.guest,
        reader: this.manager,
        clock: { now },
      },
      blockedPort: () => Promise.resolve(stp.blockedPort(taps)),
      keepSafety: (state) => this.keepSafety(state),
      markLogFsynced: () => forced.isForced(),
      unforcedMark: {
        isDue: () => !forces(this.engine.safety.state) && !forced.isMarkedUnforced,
        write: () => forced.writes(),
      },
      keepRecord: (next) =>
        this.shapes.learn(next.shape, async () => {
          const replaced = members.replaced.bind(members);
          await media.learn(next, () => recordFile.keep(next, { running, replaced, warn }));
          members.follow();
        }),
      restarts: this.shapes.own && this.shapes,
      keepMembership: (next) => members.keep(next),
      scheduler: new RunDelays(() => this.vm.guest?.pid ?? null),
      ...(this.vm.qemu && {
        turnBoard: new TurnFiles({ cluster: this.stored.config.cluster, node: node.name, warn }),
      }),
      cpuMismatch: (peer) => this.cpus.mismatch(peer),
      reconnect: (peer, why, broke) => {
        logger.debug({ peer, why }, 'reconnects');
        if (broke) this.bootstrap?.routes.broke(peer);
        this.bootstrap?.reset(peer);
      },
      suspectPath: (peer) => this.bootstrap?.routes.suspect(peer),
      sendUrgent: (peer, bytes) => this.bootstrap?.send(peer, bytes),
      onMarked: () => this.onMarked(),
      fail: (why) => this.end(failure(names.in(why))),
      decided: (verdict) => reporting.run(() => this.publish(eventOf(verdict, node.name, view()))),
      announce: (event) =>
        reporting.run(() => {
          const awaitsGuest = event.type === 'boot' && existsSync(this.stored.paths.handover);
          const now = { awaitsGuest, isOnOneMachine: isOnOneMachine(this.stored.config) };
          this.publish(clusterEvent(event, members.names, members.self.index, view(), now));
        }),
      activity: (activity) =>
        reporting.run(() => [this.recorder, this.tally].forEach((one) => one.observe(activity))),
      onVerdictMessage: (from, bytes) => reporting.run(() => this.relay.onMail(from, bytes)),
      onPlacementMessage: (from, bytes) => reporting.run(() => this.placement?.onMail(from, bytes)),
      onScrubMessage: (from, bytes) => this.scrubJob.run(() => this.scrub?.onMail(from, bytes)),
      log: this.logNamed,
    };
  }

  private async led(): Promise<DepartureFacts['led']> {
    const { verdict } = await this.relay.ask();
    const { primary } = this.engine;
    if (verdict === null || primary === null) return null;
    return { primary, verdict: renamed(verdict, (name) => idOf(this.stored.running.current, name)) };
  }

  private async keepSafety(state: SafetyState): Promise<void> {
    // Must precede the first entry that is not fsynced.
    if (!forces(state)) await this.log.forced.writes();
    try {
      if (state.next === null)
        await this.stored.running.change((before) => withSafety(before, state.inForce));
    } catch (error) {
      // The stored state is valid with both the old and the new settings. The next start learns which are in
      // force.
      return this.warn(`falcon.json keeps the settings that it has: ${messageOf(error)}`);
    }
    await this.stored.memory.keepSafety(state);
  }

  private publish(event: EventRecord): void {
    if (event.decision === 'failover') this.tally.failedOver();
    this.journal.write(this.recorder.explainFailover(event, this.engine.failovers.last));
    this.notifier.notify(event);
  }

  private makeScheduler(): ArchiveScheduler {
    const { engine, recorder, warn } = this;
    const { cluster, node, paths } = this.stored;
    const own = { directory: cluster.directory, node: node.name, nodeDirectory: paths.directory };
    const notify = (event: EventRecord): void => this.notifier.notify(event);
    const { cluster: name, vm } = this.stored.config;
    const machine = node.vm && vm.kind === 'qemu' ? machineIdentity(vm) : null;
    return new ArchiveScheduler({ cluster: name, machine, engine, recorder, notify, warn, ...own });
  }

  private makeSnapshotExchange(): SnapshotExchange {
    const { cluster, config, node } = this.stored;
    return new SnapshotExchange({
      ...{ directory: cluster.directory, cluster: config.cluster, isServer: node.vm, warn: this.warn },
      secrets: () => this.bootstrap?.secrets ?? [cluster.secret],
      // Replicas on one machine share one copy.
      peers: () =>
        node.ssh === null ? [] : peerPaths(this.members, this.engine).filter(({ isReached }) => isReached),
    });
  }

  private makeScrub(): Scrub {
    const { engine, plane, members, now, warn } = this;
    return new Scrub({
      ...{ self: members.self.index, engine, plane, now, warn, date: () => Date.now() },
      files: scrubFiles(this.stored.paths.directory, this.native.digestExtent),
      disks: () => this.vm.guest?.disks ?? [],
      nameOf: (node) => members.names[node] ?? String(node),
      sleep: (ms) => setTimeout(ms, undefined, { ref: false }),
      report: ({ isDamage, ...texts }) => {
        const event = this.recorder.record({ source: 'replica', event: 'scrub', failed: isDamage, ...texts });
        if (isDamage) this.notifier.notify(event);
      },
    });
  }

  private makePlacement(): Placement | null {
    const { engine, plane, recorder, now, random } = this;
    const policy = placementOf(this.stored.config);
    const ports = {
      engine,
      plane,
      recorder,
      names: this.members.names,
      guest: this.vm.guest,
      now,
      random,
    };
    return policy && new Placement(policy, this.stored.node.priority ?? 0, ports);
  }
}

/** Parses "CODE detail", the form in which the data plane and the engine report a fatal error. */
function failure(why: string): FalconError {
  const space = why.indexOf(' ');
  const [code, detail] = space < 0 ? [why, ''] : [why.slice(0, space), why.slice(space + 1)];
  return remoteError(code, detail);
}
