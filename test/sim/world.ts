/**
 * A simulated world: whole replicas (the real engine, the real consensus core, the real native log, rings and
 * gates) on a simulated network and simulated disks, all from one seed.
 *
 * Time moves in steps. In each step every process that is alive and not paused runs a little, by its own
 * drifting clock, disks force when the seed says so, and the network delivers some of what is under way, whole or
 * torn. The world itself injects no faults (nemesis.ts does) and judges nothing (checkers.ts does).
 */
import { existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { intentsOf } from '../../src/adapters/disks/write-intents.js';
import { convertEvent } from '../../src/adapters/addon/native-plane.js';
import { progressBuffer, readProgress } from '../../src/adapters/addon/plane-progress.js';
import { type ClusterConfig, defaultTiming, type TimingConfig } from '../../src/api/config/config.js';
import type { HardState, NodeId } from '../../src/consensus/types.js';
import type { EngineOptions, TransferFiles } from '../../src/engine/types.js';
import {
  type Durability,
  forces,
  safetyAtStart,
  safetyOf,
  type SafetyState,
} from '../../src/consensus/safety.js';
import { planeOptions } from '../../src/daemon/setup/native-options.js';
import type { ReplicaEngine } from '../../src/engine/replica.js';
import type { DisruptionRecord } from '../../src/guest/disruptions.js';
import { assert } from '../../src/lib/assert.js';
import { Random } from '../../src/lib/random.js';
import type { PlaneEvent, PlaneProgress } from '../../src/ports/data-plane.js';
import type { VolumeState } from '../../src/ports/volumes.js';
import { loadTestAddon } from '../support/test-addon.js';
import { Beacons } from './beacons.js';
import { firstMachine, type HostMachine } from './devices.js';
import { bootOpOf, guestRuns, isPassive, makeEngine, sessionsOf } from './engine.js';
import { exchangeByte, type Flipped } from './flipped.js';
import { type GuestMemoryImage, sameImage, SimGuest } from './guest.js';
import { type HostFaults, noFaults, noSpace } from './host-faults.js';
import { HostStorage } from './host-storage.js';
import { LinkDelays } from './link-delays.js';
import { firstSeat, type Seat, shakeHands } from './members.js';
import type { NativeSimulation } from './native-simulation.js';
import type { SimPaths } from './paths.js';
import {
  crashRecord,
  agree,
  configOf,
  overshootPages,
  productionPlane,
  stagedPages,
  stream,
  timeScale,
  withDefaults,
} from './settings.js';
import type { SimScrub } from './scrubs.js';
import { SideChannel } from './side-channel.js';
import { StorageTime } from './storage-time.js';

export const stepNs = 500_000;
const nsPerMs = 1e6;
const stepMs = stepNs / nsPerMs;
const fileFsyncsMs = [0.5, 1, 2, 5];
const capturesMax = 16;
const flippedBit = 0x40;
const observedFields = 9;
/** Steps between two turns of the event loop. */
const stepsATurn = 500;

const longLog = { segmentBytes: 512 << 10, retainBytes: 1 << 28, batchBytes: 256 << 10, releaseNs: 1e9 };
/** The smallest segments that hold the largest entry, and only the newest one kept. */
const shortLog = { segmentBytes: 136 << 10, retainBytes: 1, batchBytes: 129 << 10, releaseNs: 10e6 };

export interface WorldOptions {
  /** Hosts. */
  readonly members: number;
  /** How many of them are members at first; absent: all. */
  readonly founders?: number;
  readonly seed: number;
  /** Until the log changes it. */
  readonly durability: Durability;
  /** Relative drift of each clock, at most. */
  readonly drift: number;
  /** The last member votes and stores, and runs no guest. */
  readonly witness: boolean;
  /** Logs keep so little that whoever is away for a while begins anew. */
  readonly shortLogs: boolean;
  readonly release: EngineOptions['release'];
  /** Absent: as a new cluster with these members has it. With `auto` they switch far more often than that. */
  readonly backups?: EngineOptions['backups'];
  readonly lan?: ClusterConfig['lan'];
  /** The VM has a disk, and the guard watches its service's port. */
  readonly disk?: boolean;
  /** The guest may send from any address. */
  readonly routes?: boolean;
  /** The first guest comes from outside, once `guestHasArrived`, and all disks start empty. `guarded`: the engines know. */
  readonly arrival?: { readonly on: NodeId; readonly guarded: boolean };
  /** Deadlines, intervals and rings are the daemon's, and not shrunk. */
  readonly productionTiming?: boolean;
  /** These members speak only the previous protocol, until their second start. */
  readonly outdated?: readonly NodeId[];
  readonly onPoweroff?: EngineOptions['onPoweroff'];
  readonly whenUnprotected?: EngineOptions['whenUnprotected'];
}

export interface SimNode {
  readonly id: NodeId;
  alive: boolean;
  paused: boolean;
  faults: HostFaults;
  /** Local time = offsetNs + rate * world time. */
  readonly offsetNs: number;
  readonly rate: number;
  /** What survives the process. */
  hard: HardState;
  record: EngineOptions['record'];
  readonly machine: HostMachine;
  seat: Seat;
  started: boolean;
  engine: ReplicaEngine | null;
  scrub?: SimScrub | null;
  tickedNs: number;
  /** As its host's configuration has it. Another one counts from the next start on. */
  timing: TimingConfig;
  durability: Durability;
  /** What the log has made of both; null: nothing yet. */
  keptSafety: SafetyState | null;
  /** Its log may lack what was acknowledged if it dies now. */
  unforced: boolean;
  /** What the last start found. A log reports it again until something is appended. */
  knownDamage?: string;
  /** Probability that the disk finishes a force in a step. */
  diskSpeed: number;
  readonly storageTime: StorageTime;
  /** Op of the vm-boot that the running guest was started by; 0: none. */
  bootOp: number;
  /** Likewise of its last guest, which may have ended. */
  lastBootOp: number;
  /** The last op of its log, if it died before that was committed and followed no primary; else 0. */
  uncommittedOp: number;
  guest: SimGuest | null;
  /** It has outlived its daemon, and no other has started yet. */
  orphan: SimGuest | null;
  failure: string | null;
  /** World time of its death. */
  diedAtNs: number;
  /** null: the VM has no disk. */
  readonly storage: HostStorage | null;
  /** As of the end of the last step. `outputs`: frames on the wire that nobody has taken yet. */
  readonly seen: {
    gateOpen: boolean;
    frames: number;
    digest: number;
    outputs: number;
    /** Of the last checkpoint that the memory has had. */
    stamp: number;
    /** The guest is asked for a checkpoint. */
    requested: boolean;
  };
}

/** A guest that stood still while it was copied. */
export interface Capture {
  readonly node: NodeId;
  readonly image: GuestMemoryImage;
  readonly frames: number;
  readonly digest: number;
}

interface Link {
  /** World time at which the two are connected (again); null: they are. */
  connectAtNs: number | null;
  /** Who still uses the connection that was made last. */
  readonly usedBy: Set<NodeId>;
}

export const vmMac = Uint8Array.from([0x52, 0x54, 0, 0, 0, 1]);

export class World {
  readonly options: WorldOptions;
  readonly random: Random;
  readonly sim: NativeSimulation;
  readonly nodes: SimNode[] = [];
  nowNs = 1_000_000_000;
  /** Probability that a channel delivers its next operation in a step, and that it is torn when it does. */
  deliveryChance = 0.9;
  tearChance = 0.02;
  readonly trace: string[] = [];
  private readonly numbers = progressBuffer();
  private readonly links = new Map<number, Link>();
  private readonly delays: LinkDelays;
  readonly sideChannel: SideChannel;
  readonly beacons = new Beacons(this);
  /** null: each pair of members has one path. */
  paths: SimPaths | null = null;
  private readonly directory = mkdtempSync('/dev/shm/falcon-sim-');
  readonly config: ClusterConfig;
  /** Of every guest's memory. */
  private readonly pages: number;
  private readonly observed: Float64Array;
  private steps = 0;
  private memories = 0;
  guestHasArrived = false;
  /** Logs that began anew behind what the primary keeps. */
  rebases = 0;
  /** Boots of which a guest may have taken frames that were then cut from its log, or skipped some when it was adopted. */
  readonly forkedBoots = new Set<number>();
  /** Writes of guests that a power loss has undone. */
  unflushedLost = 0;
  /** Starts after a crash that knew where the disks may have changed. */
  recoveredHistories = 0;
  /** Sees what each data plane reports to its engine. */
  onPlaneEvent: (node: SimNode, event: PlaneEvent) => void = () => undefined;
  /** Sees each guest that an engine is about to end, and each decision that an engine journals. */
  onGuestEnds: (node: SimNode, hasStopped: boolean) => void = () => undefined;
  onDisruption: (node: SimNode, record: DisruptionRecord) => void = () => undefined;
  /** An operator has ordered the end of this member's guest; null: of the VM's boot. */
  onOrder: (node: SimNode | null) => void = () => undefined;
  private synced = 0;
  private based = 0;
  private abandoned = 0;

  constructor(given: WorldOptions) {
    const options = withDefaults(given);
    this.options = options;
    this.random = new Random(options.seed);
    this.config = configOf(options, options.disk === true || this.random.chance(0.5));
    this.pages = options.disk === true ? 64 : 64 + this.random.below(193);
    this.observed = new Float64Array(options.members * observedFields);
    this.sim = new (loadTestAddon().Simulation)(options.members, this.random.uint32()) as NativeSimulation;
    this.delays = new LinkDelays(this.sim, options.members);
    this.sideChannel = new SideChannel(this, this.delays);
    const storageRandom = new Random(options.seed + 2);
    for (let id = 0; id < options.members; id++) {
      this.nodes.push({
        id,
        alive: false,
        paused: false,
        faults: noFaults,
        offsetNs: this.random.below(1_000_000_000),
        rate: 1 + (this.random.float() * 2 - 1) * options.drift,
        hard: { view: 0, votedFor: null, recovering: false },
        record: undefined,
        machine: firstMachine(),
        seat: firstSeat(options, id),
        started: false,
        engine: null,
        tickedNs: -Infinity,
        timing: defaultTiming,
        durability: options.durability,
        keptSafety: null,
        unforced: false,
        diskSpeed: 0.7,
        storageTime: new StorageTime(storageRandom.pick(fileFsyncsMs)),
        bootOp: 0,
        lastBootOp: 0,
        uncommittedOp: 0,
        guest: null,
        orphan: null,
        failure: null,
        diedAtNs: 0,
        storage:
          options.disk === true
            ? new HostStorage(join(this.directory, `host${id}`), this.runsGuest(id))
            : null,
        seen: { gateOpen: false, frames: 0, digest: 0, outputs: 0, stamp: 0, requested: false },
      });
    }
    if (options.arrival === undefined)
      this.random.pick(this.seated.filter(({ id }) => this.runsGuest(id))).storage?.install(1);
    for (const node of this.seated) this.start(node);
  }

  /** The hosts that are members. */
  get seated(): SimNode[] {
    return this.nodes.filter(({ seat }) => seat.taken);
  }

  progress(node: SimNode): PlaneProgress {
    this.sim.progress(node.id, this.numbers);
    return readProgress(this.numbers);
  }

  log(text: string): void {
    this.trace.push(`${(this.nowNs / nsPerMs).toFixed(1)} ${text}`);
    if (this.trace.length > 5000) this.trace.splice(0, 1000);
  }

  runsGuest(id: NodeId): boolean {
    return !this.options.witness || id !== this.options.members - 1;
  }

  localNs(node: SimNode): number {
    return Math.floor(node.offsetNs + node.rate * this.nowNs);
  }

  // ---- processes

  start(node: SimNode): void {
    assert(!node.alive, 'a live process is not started');
    const members = node.seat.membership.members.at(-1)!.id + 1;
    const safety = safetyAtStart(safetyOf(node), node.keptSafety);
    const shipped = planeOptions(this.config, { self: node.id, promisedView: node.hard.view, safety });
    const recovered = this.sim.start(node.id, {
      ...shipped,
      members,
      spareMembers: this.options.members - members,
      logBytes: 1 << 20,
      logEntries: 1 << 12,
      // Small, so that every ring goes round many times and torn records meet bytes of earlier laps.
      ringBytes: 1 << 13,
      inflightEntries: 512,
      deciderStallNs: 250 * nsPerMs,
      lanProbe: { ...shipped.lanProbe!, intervalNs: shipped.lanProbe!.intervalNs / timeScale },
      hashSeed: 1 + this.options.seed,
      ...(shipped.streamRingBytes !== undefined && stream),
      ...(this.options.productionTiming === true && productionPlane(shipped)),
      stagedPages,
      overshootPages,
      ...(this.options.shortLogs ? shortLog : longLog),
      vm: this.runsGuest(node.id),
      keepsFlowRecord: node.orphan !== null,
    });
    const damage = `${recovered.damageDetail}, after op ${recovered.lastOp}`;
    assert(
      !recovered.damaged || node.unforced || damage === node.knownDamage,
      `the log of ${node.id} is damaged: ${damage}`,
    );
    node.knownDamage = damage;
    if (recovered.lastOp < node.uncommittedOp) this.noteLostInput(node.lastBootOp);
    node.hard = { ...node.hard, recovering: node.hard.recovering || node.unforced || recovered.damaged };
    node.unforced = !forces(safety);
    node.alive = true;
    node.paused = false;
    if (!node.started && this.options.outdated?.includes(node.id) === true) this.outdated.add(node);
    else this.outdated.delete(node);
    node.started = true;
    node.bootOp = 0;
    Object.assign(node.machine, { running: node.machine.configured, restarts: false });
    node.guest = node.orphan ?? (this.runsGuest(node.id) ? this.makeGuest(node) : null);
    if (node.orphan !== null && node.faults.hypervisorHangs)
      node.orphan.survival.orphan = { mark: 'unknown' };
    node.orphan = null;
    node.failure = null;
    node.tickedNs = -Infinity;
    node.engine = makeEngine(this, node, recovered, safety);
    this.log(`start ${node.id} view ${node.hard.view} last ${recovered.lastOp}`);
    for (const peer of this.nodes) {
      if (peer !== node && peer.alive) this.scheduleConnect(node.id, peer.id);
    }
  }

  /** An empty host takes the place of a dead one: the configuration names it, its log is empty and it does not vote yet. */
  replace(node: SimNode, { hard: { view }, timing, durability, storage }: SimNode): void {
    assert(!node.alive, 'a live process is not replaced');
    this.log(`replace ${node.id}`);
    this.endOrphan(node);
    this.sim.loseDisk(node.id);
    node.storage?.erase(storage!.bytes);
    node.record = undefined;
    node.hard = { view, votedFor: null, recovering: true };
    node.timing = timing;
    node.durability = durability;
    node.keptSafety = null;
    node.unforced = false;
  }

  /** SIGKILL for the daemon and its guest, or with `losePower` the machine under them. */
  kill(node: SimNode, losePower: boolean): void {
    this.log(`kill ${node.id}${losePower ? ' with its power' : ''}`);
    this.endProcess(node, losePower);
  }

  /** SIGKILL for the daemon alone. `isClean`: it ends a clean stop, which has paused the guest. */
  killDaemon(node: SimNode, isClean = false): void {
    this.log(`kill the daemon of ${node.id}`);
    this.unflip(node);
    node.orphan = node.guest?.ramPath == null ? null : node.guest;
    this.endProcess(node, false, isClean && node.orphan?.mark != null && !node.orphan.running);
  }

  /** A guest of this boot may have taken frames that no log has any more. */
  noteLostInput(bootOp: number): void {
    if (this.options.release !== 'immediate' && bootOp !== 0) this.forkedBoots.add(bootOp);
  }

  endOrphan(node: SimNode): void {
    node.orphan?.end();
    node.orphan = null;
  }

  private endProcess(node: SimNode, losePower: boolean, keepsFlows = false): void {
    assert(node.alive, 'a dead process is not killed');
    this.countSyncs(node);
    const { role, lastOp, commitOp } = this.progress(node);
    node.uncommittedOp = role !== 'following' && lastOp > commitOp ? lastOp : 0;
    node.engine?.stop();
    node.scrub?.scrub.stop();
    node.engine = node.scrub = null;
    node.storageTime.abort();
    if (losePower) this.unflushedLost += this.sim.loseUnflushed(node.id);
    if (node.orphan === null) node.guest?.end();
    else node.orphan.orphan();
    node.seen.gateOpen = false;
    this.standing.delete(node.id);
    this.flipped.delete(node.id);
    node.guest = null;
    node.alive = false;
    node.diedAtNs = this.nowNs;
    node.bootOp = 0;
    this.sim.kill(node.id, losePower, this.random.chance(0.5), node.orphan !== null, keepsFlows);
    node.orphan?.recordPause();
    for (const peer of this.nodes) {
      if (peer === node) continue;
      this.links.delete(linkKey(node.id, peer.id));
      // The hint of a closed connection; a host that loses power sends none.
      if (peer.alive && !losePower && this.random.chance(0.7)) peer.engine?.onPeerDown(node.id);
    }
  }

  setFaults(node: SimNode, change: Partial<HostFaults>): void {
    this.log(`faults of ${node.id}: ${JSON.stringify(change)}`);
    if (node.faults.imageVolume !== null) this.sim.hangGuest(node.id, false);
    node.faults = { ...node.faults, ...change };
    for (const retry of this.hungProbes.splice(0)) retry();
    const { logVolume } = node.faults;
    this.sim.setFaults(node.id, {
      ...node.faults,
      logFull: logVolume === 'full',
      logFails: logVolume === 'failed',
    });
  }

  private readonly hungProbes: (() => void)[] = [];

  /** Of the host's log, votes, notes, records and volume probes. */
  setFsync(node: SimNode, ms: number): void {
    this.log(`an fsync on ${node.id} takes ${ms} ms`);
    node.storageTime.fsyncMs = ms;
  }

  /** In one direction. */
  setLinkDelay(from: NodeId, to: NodeId, ms: number): void {
    this.log(`${from}>${to} takes ${ms} ms`);
    this.delays.set(from, to, ms);
  }

  async probeVolume(node: SimNode, volume: 'logVolume' | 'imageVolume'): Promise<VolumeState> {
    const { storageTime } = node;
    await storageTime.take(storageTime.fsyncMs, () => false).catch(() => undefined);
    while (node.faults[volume] === 'hung')
      await new Promise<void>((resolve) => this.hungProbes.push(resolve));
    return node.faults[volume] === 'full' ? 'full' : 'ok';
  }

  /** Resolves when a file in the daemon's directory may count as written. `allocates`: not in place. */
  async writeDirectory(
    node: SimNode,
    { fsyncs, allocates }: { fsyncs: number; allocates: boolean },
  ): Promise<void> {
    const { storageTime, engine } = node;
    // A clean stop seals the disks after the simulated process has ended.
    if (engine === null) return;
    await storageTime.take(fsyncs * storageTime.fileFsyncMs, () => node.faults.logVolume === 'hung');
    if (node.engine !== engine) throw new Error('the process has died');
    if (node.faults.logVolume === 'full' && allocates) throw noSpace();
    if (node.faults.logVolume === 'failed') throw new Error('EIO');
  }

  private makeGuest(node: SimNode): SimGuest {
    const { sim } = this;
    const { id } = node;
    const now = (): number => this.nowNs;
    return new SimGuest(
      {
        awaitsGuest: () => this.options.arrival?.on === id && !this.guestHasArrived,
        get nowNs() {
          return now();
        },
        pages: this.pages,
        faults: () => node.faults,
        machine: node.machine,
        isHotPlugged: () => node.engine?.vm.record.current.shape?.hotPlug !== undefined,
        killed: () => {
          if (node.faults.hypervisorHangs) this.setFaults(node, { hypervisorHangs: false });
        },
        ends: (hasStopped) => this.judge(() => this.onGuestEnds(node, hasStopped)),
        disks: node.storage?.places ?? [],
        attachDisk: (place) =>
          sim.attachDisk(id, place.path, place.bytes, intentsOf(place), crashRecord.intentTermMs * nsPerMs),
        readImage: (path) => sim.readImage(path),
        startGuest: (path, pages, seed) => sim.startGuest(id, path, pages, seed),
        reattachGuest: (seed) => sim.reattachGuest(id, seed),
        stopGuest: () => sim.stopGuest(id),
        runGuest: (run) => sim.runGuest(id, run),
        logDirty: (on) => sim.logDirty(id, on),
        takeDirty: () => sim.takeDirty(id),
        ramPath: () => join(this.directory, `${id}.ram.${++this.memories}`),
        collecting: (path) => this.flip(node, path),
        captured: (image) => this.captureOfTwo(node, image),
        stands: (image) => this.stand(node, image),
        loaded: () => this.standing.delete(id),
        goesOn: (image) => this.goOn(node, image),
      },
      this.random.fork(),
    );
  }

  /** What both guests of a verification held, by the op of its vm-sync, then by node. */
  readonly stood = new Map<number, Map<NodeId, Capture>>();
  private readonly flipped = new Map<NodeId, Flipped>();
  flips = 0;
  /** The members that run the previous release. */
  readonly outdated = new Set<SimNode>();
  /** An image has planted damage, so it differs from its checkpoints. */
  hasRot = false;
  /** The date is so far ahead of the world's time. */
  skippedMs = 0;
  /** Of guests that stand still to be compared, or to become copies: what they held. */
  private readonly standing = new Map<NodeId, GuestMemoryImage>();

  /** Of a guest that is about to be compared: now and then one byte of it is another until that is over. */
  private flip(node: SimNode, path: string): void {
    if (sessionsOf(node)?.find('verify', 'target')?.phase !== 'looking') return;
    if (this.flipped.has(node.id) || !this.random.chance(0.5)) return;
    const at = this.random.below(this.pages * 4096);
    const was = exchangeByte(path, at, (value) => value ^ flippedBit);
    this.flipped.set(node.id, { path, at, was });
    this.flips++;
  }

  private unflip(node: SimNode): void {
    const flipped = this.flipped.get(node.id);
    this.flipped.delete(node.id);
    if (flipped === undefined || !existsSync(flipped.path)) return;
    const { path, at, was } = flipped;
    // Unless the guest has written there meanwhile.
    exchangeByte(path, at, (value) => (value === (was ^ flippedBit) ? was : value));
  }

  /** Guests that were to become copies and went on as what they were. */
  restored = 0;

  private stand(node: SimNode, image: () => GuestMemoryImage): void {
    if (sessionsOf(node)?.receiving != null) this.standing.set(node.id, image());
  }

  /** Comparing has changed nothing, and nor has a transfer that was given up. */
  private goOn(node: SimNode, image: () => GuestMemoryImage): void {
    const before = this.standing.get(node.id);
    this.standing.delete(node.id);
    if (before !== undefined && sessionsOf(node)?.verifies === false) this.restored++;
    assert(
      before === undefined || this.hasRot || sameImage(before, image()),
      `a session that leaves the guest of ${node.id} what it was has changed its memory or disk`,
    );
    this.unflip(node);
  }

  /** A guard ends all guests, since all have the same trouble. */
  bootsAnew: () => void = () => undefined;
  /** Of all guards. */
  readonly decisions = { note: 0, leave: 0, freeze: 0, heal: 0, boot: 0, mend: 0 };

  private misjudged: Error | null = null;

  /** What a judge throws where nobody hears it ends the run with the next step. */
  judge(verdict: () => void): void {
    try {
      verdict();
    } catch (error) {
      this.misjudged ??= error instanceof Error ? error : new Error(String(error));
    }
  }

  private captureOfTwo(node: SimNode, image: GuestMemoryImage): void {
    if (sessionsOf(node)?.verifies !== true) return;
    const op = this.progress(node).deliveredOp;
    this.standing.set(node.id, image);
    const both = this.stood.get(op) ?? new Map<NodeId, Capture>();
    both.set(node.id, { node: node.id, image, ...this.sim.service(node.id) });
    this.stood.set(op, both);
    for (const old of this.stood.keys()) {
      if (this.stood.size <= capturesMax) break;
      this.stood.delete(old);
    }
  }

  files(id: NodeId): TransferFiles {
    const file = (kind: string): string => join(this.directory, `${id}.${kind}`);
    return {
      inbox: file('inbox'),
      beside: file('beside'),
      dirty: (index) => file(`dirty${index}`),
      state: file('state'),
    };
  }

  /** No inbox can be made on this host until what is returned is called; null: there is something already. */
  blockInbox(node: SimNode): (() => void) | null {
    const { inbox } = this.files(node.id);
    if (existsSync(inbox)) return null;
    this.log(`no inbox on ${node.id}`);
    mkdirSync(join(inbox, 'in-the-way'), { recursive: true });
    return () => rmSync(inbox, { recursive: true });
  }

  /** Sessions of state transfer so far, those of processes that are gone included. */
  syncs(): { syncs: number; syncsBased: number; syncsAbandoned: number } {
    for (const node of this.nodes) this.countSyncs(node);
    return { syncs: this.synced, syncsBased: this.based, syncsAbandoned: this.abandoned };
  }

  private countSyncs(node: SimNode): void {
    const records = sessionsOf(node)?.records.splice(0) ?? [];
    this.synced += records.filter((record) => record.ok).length;
    this.based += records.filter((record) => record.ok && record.based).length;
    this.abandoned += records.filter((record) => !record.ok).length;
  }

  /** Files of sessions go with the world. */
  close(): void {
    for (const node of this.nodes) if (node.alive) this.kill(node, false);
    for (const node of this.nodes) this.endOrphan(node);
    rmSync(this.directory, { recursive: true, force: true });
  }

  // ---- connections

  /** A member drops its connection to a peer, and asks for a new one. */
  reconnect(id: NodeId, peer: NodeId): void {
    this.links.get(linkKey(id, peer))?.usedBy.delete(id);
    this.scheduleConnect(id, peer);
  }

  scheduleConnect(a: NodeId, b: NodeId): void {
    const link = this.links.get(linkKey(a, b)) ?? { connectAtNs: null, usedBy: new Set() };
    link.connectAtNs ??= this.nowNs + (1 + this.random.below(20)) * nsPerMs;
    this.links.set(linkKey(a, b), link);
  }

  private connectDue(): void {
    for (let a = 0; a < this.nodes.length; a++) {
      for (let b = a + 1; b < this.nodes.length; b++) {
        const link = this.links.get(linkKey(a, b));
        const [left, right] = [this.nodes[a]!, this.nodes[b]!];
        if (link === undefined || link.connectAtNs === null || link.connectAtNs > this.nowNs) continue;
        if (!left.alive || !right.alive || left.paused || right.paused) continue;
        // The bootstrap runs over the same network.
        if (this.isCut(a, b) || this.isCut(b, a)) continue;
        link.connectAtNs = null;
        if (!shakeHands(left, right) || !agree(left, right)) {
          this.scheduleConnect(a, b);
          continue;
        }
        // As the bootstrap does it: what both use still is not made anew.
        if (link.usedBy.has(a) && link.usedBy.has(b)) {
          left.engine?.onPeerBack(b);
          right.engine?.onPeerBack(a);
          continue;
        }
        const connection = new Uint8Array(
          new Uint32Array([this.random.uint32(), this.random.uint32()]).buffer,
        );
        link.usedBy.add(a).add(b);
        left.engine?.onPeerUp(b, connection, this.sim.descriptor(b));
        right.engine?.onPeerUp(a, connection, this.sim.descriptor(a));
      }
    }
  }

  hasBootstrap(a: NodeId, b: NodeId): boolean {
    return this.links.get(linkKey(a, b))?.connectAtNs === null;
  }

  /** The bootstrap's connection between two members ends, and for `forMs` none is made. One of them may not notice. */
  loseBootstrap(a: NodeId, b: NodeId, forMs: number, noticed: readonly NodeId[]): void {
    const link = this.links.get(linkKey(a, b));
    if (link === undefined || link.connectAtNs !== null) return;
    this.log(`no bootstrap between ${a} and ${b} for ${forMs} ms`);
    link.connectAtNs = this.nowNs + forMs * nsPerMs;
    for (const [node, peer] of [
      [a, b],
      [b, a],
    ] as const)
      if (noticed.includes(node)) this.nodes[node]?.engine?.onPeerDown(peer);
  }

  private readonly cuts = new Set<string>();

  isCut(from: NodeId, to: NodeId): boolean {
    return this.cuts.has(`${from}>${to}`);
  }

  cut(from: NodeId, to: NodeId, on: boolean): void {
    this.log(`${on ? 'cut' : 'heal'} ${from}>${to}`);
    if (on) this.cuts.add(`${from}>${to}`);
    else this.cuts.delete(`${from}>${to}`);
    this.sim.cut(from, to, on);
  }

  /** The connection from `from` to `to` breaks; the sender finds out at once, stale packets may stay behind. */
  break(from: NodeId, to: NodeId, keepStale: boolean): void {
    this.log(`break ${from}>${to}`);
    this.sim.break(from, to, true, keepStale);
  }

  // ---- time

  /** One step, and whatever its promises lead to. */
  async step(): Promise<void> {
    if (this.misjudged !== null) throw this.misjudged;
    this.nowNs += stepNs;
    this.paths?.step();
    this.connectDue();
    this.beacons.step();
    const order = [...this.nodes.keys()];
    for (let i = order.length - 1; i > 0; i--) {
      const j = this.random.below(i + 1);
      [order[i], order[j]] = [order[j]!, order[i]!];
    }
    for (const index of order) this.run(this.nodes[index]!);
    this.delays.deliver(this.nowNs / nsPerMs, this.deliveryChance, this.tearChance);
    // Either way every promise that can settle does so first.
    if (++this.steps % stepsATurn === 0) await nextTurn();
    else await new Promise((resolve) => process.nextTick(resolve));
    this.observe();
  }

  private run(node: SimNode): void {
    if (!node.alive || node.paused || node.engine === null) return;
    const localNs = this.localNs(node);
    const { eventLoopHangs, logVolume, imageVolume } = node.faults;
    if (imageVolume !== null) this.sim.hangGuest(node.id, true);
    const events = this.sim.poll(
      node.id,
      localNs,
      this.random.chance(node.diskSpeed) &&
        logVolume !== 'hung' &&
        node.storageTime.finishesBatch(stepMs / node.diskSpeed, () => this.progress(node)),
    );
    if (eventLoopHangs) return;
    node.storageTime.step(stepMs);
    node.scrub?.step();
    if (events > 0) {
      const events = this.sim.events(node.id).map(convertEvent);
      for (const event of events) this.onPlaneEvent(node, event);
      node.engine.onPlaneEvents(events);
    }
    this.sideChannel.deliver(node);
    if (localNs >= node.tickedNs + node.engine.pace.restMs * nsPerMs) {
      node.tickedNs = localNs;
      node.engine.tick();
    }
    // A session that ended early ends what was flipped for it, before the guest does anything else.
    if (this.flipped.has(node.id) && sessionsOf(node)?.find('verify', 'target') === null) this.unflip(node);
    node.guest?.step();
    if (node.failure !== null) assert(false, `node ${node.id} failed: ${node.failure}`);
  }

  private observe(): void {
    const { observed } = this;
    for (const node of this.nodes) observed[node.id * observedFields] = this.localNs(node);
    this.sim.observe(observed);
    for (const node of this.nodes) {
      const { id, seen } = node;
      // While it boots, what the service says is of the guest before.
      node.bootOp = guestRuns(node) ? bootOpOf(node) : 0;
      node.lastBootOp = node.bootOp || node.lastBootOp;
      const row = id * observedFields;
      seen.gateOpen = observed[row + 1] === 1;
      // A passive guest's service is not loaded, but its memory shows how far that is.
      const service = row + (isPassive(node) ? 5 : 2);
      seen.frames = observed[service]!;
      seen.digest = observed[service + 1]!;
      seen.outputs = observed[row + 4]!;
      seen.stamp = observed[row + 7]!;
      seen.requested = observed[row + 8] === 1;
    }
  }
}

function linkKey(a: NodeId, b: NodeId): number {
  return (1 << a) | (1 << b);
}
