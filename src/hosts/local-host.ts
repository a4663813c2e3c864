/** The machine on which this process runs, as that of one replica. */
import { existsSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import type { ArchiveSource } from '../adapters/archive/archive-snapshot.js';
import { joinBridges, leaveBridges } from '../adapters/host/bridge.js';
import { probeCpu } from '../adapters/qemu/cpu-probe.js';
import { clearArchive } from '../adapters/archive/disk-archive.js';
import { readNote, requireStorage } from '../adapters/disks/disk-files.js';
import { DiskPulse } from '../adapters/disks/disk-pulse.js';
import { examineStopped } from '../adapters/disks/stopped-disks.js';
import { guestUser } from '../adapters/qemu/guest-user.js';
import { hostFacts, type HostFacts } from '../adapters/host-facts.js';
import { isOlderProcess } from '../adapters/qemu/qemu-release.js';
import { installedQemuVersion } from '../adapters/qemu/qemu-version.js';
import type { AdminInput, AdminMethod, AdminResult } from '../api/admin/admin-requests.js';
import { refuseElsewhere } from '../api/host/claim.js';
import { callDaemon, type CallOptions, fetchStatus } from '../api/admin/client.js';
import {
  type ClusterPlace,
  diskPlaces,
  loadConfig,
  nodeNamed,
  nodePaths,
  writeConfig,
} from '../api/directory/cluster.js';
import { type ClusterConfig, type NodeConfig, parseConfig } from '../api/config/config.js';
import { endOfDaemon } from '../api/host/last-words.js';
import {
  type EndReason,
  findDaemon,
  hasGuest,
  refuseSecondStart,
  removeShared,
  type Say,
  stopDaemons,
  stopKeepingGuests,
  stopOrder,
} from '../api/host/lifecycle.js';
import { type ConsoleConnection, type ConsoleRequest, requestConsole } from '../api/admin/console.js';
import type { EventRecord } from '../api/admin/events.js';
import type { DiskPlacement } from '../api/directory/disk-placement.js';
import { secretState, type SecretState, type SecretStep, takeSecretStep } from '../api/directory/secret.js';
import { storedOrder } from '../api/directory/next-shape.js';
import { refuseStandbyStart, standbyRecord } from '../api/directory/standby.js';
import { storedRecord } from '../api/directory/stored-record.js';
import { tapsOf } from '../api/config/taps.js';
import { boundsOf, timeoutOf } from '../api/config/timeouts.js';
import type { Shape, ShapeOrder } from '../api/directory/vm-shape.js';
import { guestIdentity } from '../api/host/guest-identity.js';
import { bounds } from '../lib/bounds.js';
import type { CpuReport, CpuSpec } from '../lib/cpu.js';
import { asFalconError, errorAt, FalconError, formatError } from '../lib/errors.js';
import type { Finding } from '../lib/finding.js';
import { formats, version } from '../lib/formats.js';
import { findQemu } from '../lib/guest-processes.js';
import { readJournal } from '../lib/journal-file.js';
import { monotonicMs, sleep, waitUntil } from '../lib/time.js';
import { addressesOf } from '../paths/pairs.js';
import { DiskMove } from './disk-move.js';
import type { Build, DaemonFate, ExaminedHost, Host, MoveTrial, NotedDisks, StoredTargets } from './host.js';
import { launch } from './launch.js';
import { Permit } from './permit.js';
import { type PortProbeStep, runPortProbeStep } from './port-probe.js';
import { type RdmaEndpoint, type RdmaProbeStep, runRdmaProbeStep } from './rdma-probe.js';
import { removeClusterFiles } from './removal.js';
import { ordered, type StopCondition } from './stop-condition.js';
import { isFresh, requireStoppable } from './stop-guard.js';
import { makeStorageFolder } from './storage.js';
import { noNeeds } from './trial/needs.js';
import { tryStart } from './trial/try-start.js';
import { ReplicaUnit } from './unit.js';

export class LocalHost implements Host {
  readonly place: ClusterPlace;
  readonly node: NodeConfig;
  private readonly unit: ReplicaUnit | null;
  private readonly say: Say;

  constructor(place: ClusterPlace, node: NodeConfig, say: Say) {
    this.place = place;
    this.node = node;
    this.unit = ReplicaUnit.of(place);
    this.say = say;
  }

  ask<Method extends AdminMethod>(
    method: Method,
    params?: AdminInput<Method>,
    options: CallOptions = {},
  ): Promise<AdminResult<Method>> {
    const timeoutMs = options.timeoutMs ?? boundsOf(this.place).adminRequestMs;
    return callDaemon(this.adminSocket, method, params, { ...options, timeoutMs }).catch((error: unknown) => {
      throw errorAt(this.node.name, error);
    });
  }

  console(request: ConsoleRequest): Promise<ConsoleConnection> {
    const socket = connect(nodePaths(this.place.directory, this.node.name).consoleSocket);
    return requestConsole(socket, request, boundsOf(this.place).adminSlowMs);
  }

  fate(): Promise<DaemonFate> {
    const running = findDaemon(this.place.directory, this.node.name) !== null;
    const log = nodePaths(this.place.directory, this.node.name).log;
    const ended = running ? null : this.unit === null ? endOfDaemon(log) : this.unit.lastWords;
    const orphan = !running && this.hasGuest();
    return Promise.resolve({ running, ended, ...(orphan && { orphan }), at: monotonicMs() });
  }

  /** Whether its QEMU runs, with or without a daemon. */
  hasGuest(): boolean {
    return hasGuest(this.place, this.node.name);
  }

  journal(): Promise<readonly EventRecord[]> {
    const { events } = nodePaths(this.place.directory, this.node.name);
    return new Promise((resolve) => resolve(readJournal<EventRecord>(events).slice(-bounds.eventsToldMax)));
  }

  async start(): Promise<boolean> {
    this.requireStartable();
    if ((await this.fate()).running) return false;
    if (this.unit === null) {
      await this.launch();
      return true;
    }
    await this.unit.allowStorage(prepareStorage(this.place, this.node));
    await this.unit.start();
    await this.untilItAnswers(this.unit);
    return true;
  }

  async restart(condition: StopCondition): Promise<void> {
    this.requireStartable();
    refuseElsewhere(this.place);
    await requireStoppable(this, this.node.name, condition);
    await this.restartDaemon();
  }

  protected async restartDaemon(): Promise<void> {
    if (this.unit === null) {
      await stopKeepingGuests(this.place, [this.node], this.say);
      return this.launch();
    }
    await this.unit.allowStorage(prepareStorage(this.place, this.node));
    await this.unit.restart();
    await this.untilItAnswers(this.unit);
  }

  /**
   * A signal ends this process as it would at any other time, and the daemon keeps running. Errors:
   * START_FAILED.
   */
  private async launch(): Promise<void> {
    const ignore = (): void => undefined;
    try {
      await launch(
        this.place.directory,
        this.node.name,
        { check: ignore, pause: sleep },
        { out: ignore, say: ignore },
      );
    } catch (error) {
      if (asFalconError(error).code === 'START_FAILED') throw error;
      throw new FalconError('START_FAILED', formatError(error), { cause: error });
    }
  }

  private requireStartable(): void {
    if (this.place.configError !== undefined) throw this.place.configError;
    new Permit(this.place, this.node).check();
    refuseStandbyStart(nodePaths(this.place.directory, this.node.name).directory);
  }

  /** Errors: START_FAILED. */
  private async untilItAnswers(unit: ReplicaUnit): Promise<void> {
    const answers = (): Promise<boolean> =>
      fetchStatus(this.adminSocket, { timeoutMs: timeoutOf(this.place.config, 'adminRequestMs') }).then(
        () => true,
        () => false,
      );
    let ended = false;
    const { restarts } = unit;
    const settled = async (): Promise<boolean> => {
      ended = !unit.active || unit.restarts >= restarts + bounds.unitStartsAwaited;
      return ended || (await answers());
    };
    const timeoutMs = timeoutOf(this.place.config, 'daemonStartMs');
    const inTime = await waitUntil(settled, { timeoutMs, everyMs: boundsOf(this.place).pollMs });
    if (inTime && !ended) return;
    const why = unit.lastWords ?? (ended ? 'it has ended' : 'it does not answer');
    throw new FalconError('START_FAILED', `${this.node.name}: ${why}`);
  }

  /** `startsAtBoot`: the unit stays enabled. */
  async stop(condition: StopCondition, { startsAtBoot = false } = {}): Promise<boolean> {
    refuseElsewhere(this.place);
    await requireStoppable(this, this.node.name, condition);
    const { running } = await this.fate();
    await this.stopDaemon(startsAtBoot);
    return running;
  }

  protected async stopDaemon(startsAtBoot: boolean): Promise<void> {
    // Asked by its socket it does not hand over first: that was done before, or all are stopped.
    await stopDaemons(this.place, [this.node], stopOrder, this.say);
    await this.unit?.stop(startsAtBoot);
    if (this.node.ssh !== null) await tidyHost(this.place, this.node, stopOrder, this.say);
  }

  clearArchive(): Promise<boolean> {
    return clearArchive(backupSource(this.place, this.node.name));
  }

  async disks(): Promise<NotedDisks> {
    const { directory, disks } = backupSource(this.place, this.node.name);
    const { running } = await this.fate();
    const { servedView = 0, count = 0, server = 0, content = 'empty' } = readNote(directory) ?? {};
    return {
      running,
      content: running ? content : examineStopped(directory, disks).content,
      servedView,
      count,
      server,
    };
  }

  targets(): Promise<StoredTargets> {
    const { directory } = nodePaths(this.place.directory, this.node.name);
    return new Promise((resolve) =>
      resolve({ standby: standbyRecord(directory), schedule: storedRecord(directory).schedule }),
    );
  }

  async destroy(step: 'check' | 'remove'): Promise<readonly string[]> {
    refuseElsewhere(this.place);
    if (new Permit(this.place, this.node).isNeeded)
      throw new FalconError('DESTROY_REFUSED', 'a fleet manages it; run falcon vm remove first');
    if (step === 'check') return [];
    await this.stop(ordered);
    await this.unit?.allowStorage(null);
    return removeClusterFiles(this.place);
  }

  async checkShape(shape: Shape | null): Promise<ShapeOrder | null> {
    const { place, node } = this;
    // The fleet would restart it elsewhere with the devices that it had when it was added.
    if (new Permit(place, node).isNeeded)
      throw new FalconError('CHANGE_REFUSED', 'a fleet manages it; run falcon vm remove first');
    if (shape !== null && (await this.fate()).running) await this.ask('reshape', { step: 'check', shape });
    return storedOrder(place, node.name);
  }

  async rehearseDiskMove(to: DiskPlacement): Promise<MoveTrial> {
    return new DiskMove(this.place, this.node.name, to).rehearse(await this.runningConfig());
  }

  async switchDisks(to: DiskPlacement, judgedAfter: number): Promise<void> {
    if (!isFresh(judgedAfter))
      throw new FalconError(
        'CHANGE_REFUSED',
        `the command has stalled, and the VM may need the disks of ${this.node.name} by now`,
      );
    const { running, orphan = false } = await this.fate();
    if (running || orphan) throw new FalconError('CHANGE_REFUSED', `${this.node.name} still uses its disks`);
    new DiskMove(
      { directory: this.place.directory, config: await this.config() },
      this.node.name,
      to,
    ).switchOver();
  }

  planning(config: ClusterConfig): ExaminedHost {
    return new LocalHost(
      { directory: this.place.directory, config },
      nodeNamed(config, this.node.name),
      this.say,
    );
  }

  async tryStart(needs = noNeeds): Promise<Finding[]> {
    const { directory, config } = this.place;
    const isNew = !existsSync(join(directory, 'falcon.json'));
    return tryStart(
      { directory, config, node: this.node, running: await this.runningConfig(), isNew },
      needs,
    );
  }

  /** null: no daemon runs. */
  private async runningConfig(): Promise<ClusterConfig | null> {
    if (findDaemon(this.place.directory, this.node.name) === null) return null;
    return this.ask('config').then(parseConfig, () => this.place.config);
  }

  facts(): Promise<HostFacts> {
    const { directory, config } = this.place;
    return Promise.resolve(hostFacts(directory, config.vm, findDaemon(directory, this.node.name)));
  }

  probeRdma(step: RdmaProbeStep): Promise<RdmaEndpoint | null> {
    return new Promise((resolve) => {
      resolve(runRdmaProbeStep(this.place.config, this.node, step));
    });
  }

  async probePort(step: PortProbeStep): Promise<string | null> {
    const running = step.step === 'listen' ? await this.runningConfig() : null;
    const node = running === null ? null : nodeNamed(running, this.node.name);
    const isHeld = node !== null && addressesOf(node).includes(step.address) && node.port === step.port;
    // The daemon has the port, but the host may have lost the address.
    return runPortProbeStep(isHeld ? { ...step, port: 0 } : step);
  }

  secrets(): Promise<SecretState> {
    return new Promise((resolve) => resolve(secretState(this.place.directory)));
  }

  changeSecret(step: SecretStep, secret: Uint8Array): Promise<void> {
    return new Promise((resolve) => resolve(takeSecretStep(this.place.directory, step, secret)));
  }

  config(): Promise<ClusterConfig> {
    return Promise.resolve(loadConfig(this.place.directory));
  }

  /** Its daemon writes the file too, such as when a disk grows or a member is replaced. */
  async configure(config: ClusterConfig, expected?: ClusterConfig): Promise<void> {
    if (expected !== undefined && !isSameConfig(await this.config(), expected))
      throw new FalconError(
        'CHANGE_REFUSED',
        `the configuration of ${this.node.name} has changed meanwhile; run the command again`,
      );
    writeConfig(this.place.directory, config);
  }

  cpu(spec: CpuSpec): Promise<CpuReport> {
    return probeCpu(spec);
  }

  installed(): Promise<Build> {
    const qemuVersion = this.node.vm ? installedQemuVersion(this.place.config.vm) : null;
    const hasOlderGuest = findQemu(guestIdentity(this.place, this.node.name)).some(isOlderProcess);
    return Promise.resolve({ version, formats, qemuVersion, hasOlderGuest });
  }

  private get adminSocket(): string {
    return nodePaths(this.place.directory, this.node.name).adminSocket;
  }
}

/** As they are stored, where a field that is undefined is absent. */
function isSameConfig(one: ClusterConfig, other: ClusterConfig): boolean {
  return isDeepStrictEqual(JSON.parse(JSON.stringify(one)), JSON.parse(JSON.stringify(other)));
}

/** A replica of this machine, as a backup reads it. */
export function backupSource(place: ClusterPlace, node: string): ArchiveSource {
  const { directory, qmpSocket } = nodePaths(place.directory, node);
  const disks = diskPlaces(place, nodeNamed(place.config, node));
  return { directory, qmpSocket, disks, user: guestUser(`${place.config.cluster}/${node}`) };
}

/** Returns the node's folder on `nodes[].storage`, or null if it has none. Errors: DISK_FAILED, NOT_PRIVATE. */
function prepareStorage(place: ClusterPlace, node: NodeConfig): string | null {
  requireStorage(nodePaths(place.directory, node.name).directory, diskPlaces(place, node));
  return makeStorageFolder(place, node);
}

/** What a replica needs on its host before it starts. Errors: START_REFUSED, DISK_FAILED, ALREADY_RUNNING, CLUSTER_ELSEWHERE, TAP_OPEN, and STOP_FAILED if what an unclean end has left cannot be removed. */
export async function prepareHost(place: ClusterPlace, node: NodeConfig, say: Say): Promise<void> {
  new Permit(place, node).check();
  prepareStorage(place, node);
  await refuseSecondStart(place, [node]);
  await stopKeepingGuests(place, [node], say);
  joinBridges(tapsOf(place.config, node));
}

/** Removes what a replica leaves outside its directory. */
export async function tidyHost(
  place: ClusterPlace,
  node: NodeConfig,
  reason: EndReason,
  say: Say,
): Promise<void> {
  refuseElsewhere(place);
  await stopDaemons(place, [node], reason, say);
  new DiskPulse(nodePaths(place.directory, node.name).directory).ended();
  leaveBridges([...tapsOf(place.config, node).map(({ tap }) => tap), ...addedTaps(place.config, node)]);
  removeShared(place.config.cluster, say);
}

/** Those that `falcon nic add` may have named: the configuration forgets the tap of a NIC that was removed. */
function addedTaps({ cluster }: ClusterConfig, { bridges }: NodeConfig): string[] {
  const names = Array.from({ length: bounds.guestCardsMax }, (_, i) => `vm${cluster.slice(-8)}-${i + 1}`);
  return bridges.length === 0 ? [] : names.filter((name) => existsSync(`/sys/class/net/${name}`));
}
