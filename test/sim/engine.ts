/** The simulator's access to the engine: it stands in for falcond's wiring, status and admin requests. */
import { rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { removeJournal } from '../../src/adapters/disks/disk-journal.js';
import type { OrphanWrites } from '../../src/adapters/disks/fingerprint.js';
import { pulseText } from '../../src/adapters/disks/disk-pulse.js';
import { NativePlane } from '../../src/adapters/addon/native-plane.js';
import type { NativeRecovered } from '../../src/adapters/addon/native.js';
import { memberNamed, seatsOf } from '../../src/consensus/membership.js';
import { forces, safetyOf, type SafetyState, type Timing, waitedFor } from '../../src/consensus/safety.js';
import type { NodeId } from '../../src/consensus/types.js';
import { engineSettings } from '../../src/daemon/setup/engine-settings.js';
import { ReplicaEngine } from '../../src/engine/replica.js';
import type { SessionDriver } from '../../src/engine/sessions/driver.js';
import type { DisruptionRecord } from '../../src/guest/disruptions.js';
import type { ClusterRecord } from '../../src/guest/record.js';
import type { Verdict } from '../../src/guest/verdict.js';
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import { replaceSector } from '../../src/lib/forced-file.js';
import { formats, type Range } from '../../src/lib/formats.js';
import { transferOptions } from '../../src/transfer/defaults.js';
import type { TransferRecord, VerifyRecord } from '../../src/transfer/types.js';
import { followRecord } from './devices.js';
import { noSpace } from './host-faults.js';
import type { HostStorage } from './host-storage.js';
import { keepMembership } from './members.js';
import { SimScrub } from './scrubs.js';
import {
  backupPolicy,
  bootTimes,
  crashRecord,
  guard,
  scaled,
  sessionWaitMs,
  watchfulGuard,
} from './settings.js';
import type { SimNode, World } from './world.js';

const nsPerMs = 1e6;
const replacedFile = { fsyncs: 2, allocates: true };

export function makeEngine(
  world: World,
  node: SimNode,
  recovered: NativeRecovered,
  safety: SafetyState,
): ReplicaEngine {
  const { sim } = world;
  const { id } = node;
  const plane = new NativePlane({
    command: (name, fields) => {
      if ('agreeOp' in fields && name === 'follow') noteCut(world, node, fields.agreeOp);
      return sim.command(id, name, fields);
    },
    connect: (peer, connection, descriptor) => sim.connect(id, peer, connection, descriptor),
    tick: () => sim.tick(id, world.localNs(node)),
    progress: (into) => sim.progress(id, into),
    counters: () => sim.counters(id),
    outputs: () => [],
    expectVm: (links) => sim.expectVm(id, links !== undefined),
  });
  // Drills make hosts slow, which no session may take for a failure.
  const waitMs = node.storage === null ? 400 : sessionWaitMs;
  const random = world.random.fork();
  const { membership } = node.seat;
  const production = world.options.productionTiming === true;
  const settings = engineSettings(world.config, { vm: world.runsGuest(id) });
  const engine = new ReplicaEngine(
    {
      ...settings,
      ...(world.options.arrival?.guarded === true && { firstHost: world.options.arrival.on }),
      core: {
        self: id,
        ...seatsOf(membership),
        ...waitedFor(safety),
        retryMs: node.timing.retryMs,
        random: () => random.float(),
      },
      membership,
      safety,
      hardState: node.hard,
      tail: {
        last: { view: recovered.lastView, op: recovered.lastOp },
        commitOp: 0,
        table: recovered.table,
      },
      setEntries: recovered.setEntries,
      baseView: recovered.baseView,
      ...scaled(settings),
      boot: { ...settings.boot, ...bootTimes },
      transfer: {
        core: {
          // The simulated fabric closes a region at once, as `tcp` does.
          ...transferOptions(id, id === 2 ? 'verbs' : 'tcp'),
          offerRetryMs: 10,
          offerWaitMs: waitMs,
          progressWaitMs: waitMs,
          pauseMaxMs: 200,
          confirmWaitMs: waitMs,
          backOffMinMs: 20,
          backOffMaxMs: 200,
          sliceMiB: 1,
          settledPages: 4,
          roundsMax: 6,
          failingMs: 2000,
          ...(production && transferOptions(id, 'tcp')),
        },
        machine: `sim ${node.machine.running}`,
        files: world.files(id),
        key: () => Uint8Array.from({ length: 32 }, () => random.below(256)),
        recordsMax: 16,
      },
      reportIntervalMs: 20,
      mailSilenceMs: 500,
      outputs: { ...settings.outputs, waitMs: 500 },
      backupPolicy: world.options.backups === 'auto' ? backupPolicy : undefined,
      lan: { ...settings.lan, deafMs: 200 },
      guard: node.storage === null ? guard : watchfulGuard,
      record: node.record,
      shape: { id: node.machine.running, spec: '' },
      ...(production && settings),
      protocols: protocolsOf(world, node),
    },
    {
      plane,
      store: {
        write: async (state) => {
          await world.writeDirectory(node, { fsyncs: 2, allocates: false });
          node.hard = state;
        },
      },
      keepSafety: async (state) => {
        await world.writeDirectory(node, replacedFile);
        node.unforced ||= !forces(state);
        node.keptSafety = state;
        if (state.next !== null) return;
        const { durability, ...timing } = state.inForce;
        node.timing = { ...node.timing, ...timing };
        node.durability = durability;
      },
      markLogFsynced: async () => {
        await world.writeDirectory(node, replacedFile);
        node.unforced = false;
      },
      keepRecord: async (record) => {
        await world.writeDirectory(node, replacedFile);
        assert(
          (record.protocol ?? 0) <= protocolsOf(world, node).newest,
          `${id} does not speak the cluster's protocol`,
        );
        keepRecord(world, node, record);
      },
      keepMembership: async (next) => {
        await world.writeDirectory(node, replacedFile);
        // As the bootstrap does: its connections to those who have left are not kept.
        for (const { id: peer, name } of node.seat.membership.members)
          if (!node.seat.readOnly && memberNamed(next, name) === undefined) world.reconnect(id, peer);
        keepMembership(world, node, next);
      },
      announce: (event) => world.log(`${id} announces ${event.type}`),
      activity: (activity) => {
        if (activity.type === 'disruption') journal(world, node, activity.record);
      },
      protocolOf: (peer) => protocolsOf(world, world.nodes[peer]!).newest,
      decided: ({ decision }) => {
        world.decisions[decision]++;
        if (decision === 'boot') world.bootsAnew();
      },
      guest: node.guest,
      restarts: {
        prepare: () => (node.machine.lacksRoom ? Promise.reject(noSpace()) : Promise.resolve()),
        restart: async ({ id: configured }) => {
          await world.writeDirectory(node, replacedFile);
          Object.assign(node.machine, { configured, restarts: true });
        },
      },
      onScrubMessage: (from, bytes) => {
        assert(!world.outdated.has(node), 'a member of the previous protocol gets a message of the scrub');
        void node.scrub?.scrub.onMail(from, bytes);
      },
      onMarked: () => world.beacons.instruct(node),
      suspectPath: (peer) => world.paths?.suspect(id, peer),
      sendUrgent: (peer, bytes) => world.sideChannel.send(id, peer, bytes),
      volumes: {
        log: () => world.probeVolume(node, 'logVolume'),
        images: () => world.probeVolume(node, 'imageVolume'),
      },
      disks: node.storage && openNotes(world, node, node.storage),
      clock: { now: () => world.localNs(node) / nsPerMs },
      reconnect: (peer) => {
        world.reconnect(id, peer);
      },
      fail: (why) => {
        node.failure = why;
      },
      log: (level, text, fields) => {
        if (text.endsWith('so the log restarts')) world.rebases++;
        if (level !== 'debug' || process.env['SIM_TRACE'] === '1')
          world.log(`${id} ${text} ${JSON.stringify(fields ?? {})}`);
      },
    },
  );
  node.scrub = node.storage && world.runsGuest(id) ? new SimScrub(world, node, { engine, plane }) : null;
  return engine;
}

/** Unless the world mixes releases, its cluster has always had the present protocol. */
function protocolsOf({ options, outdated }: World, node: SimNode): Range {
  const { oldest, newest } = formats.protocol;
  return {
    oldest: options.outdated === undefined ? newest : oldest,
    newest: outdated.has(node) ? oldest : newest,
  };
}

/** The frames may have been taken by a guest that has ended since. */
function noteCut(world: World, node: SimNode, agreeOp: number): void {
  if (agreeOp < world.progress(node).lastOp) world.noteLostInput(bootOpOf(node) || node.lastBootOp);
}

function keepRecord(world: World, node: SimNode, record: ClusterRecord): void {
  const known = node.record?.hosts ?? [];
  followRecord(node.machine, node.record, record);
  node.record = record;
  for (const { sizeMiB } of record.disks) node.storage!.bytes = sizeMiB * mebibyte;
  for (const host of record.hosts) {
    const isNew = !known.some((one) => one.node === host.node && one.incarnation === host.incarnation);
    if (!isNew || host.node === node.id) continue;
    node.engine?.onPeerReplaced(host.node);
    world.reconnect(node.id, host.node);
  }
}

function journal(world: World, node: SimNode, record: DisruptionRecord): void {
  world.log(`${node.id} ${record.allowed ? 'decides' : 'refuses'} ${record.act}: ${record.text}`);
  world.onDisruption(node, record);
}

function writesOfOrphan({ guest }: SimNode): OrphanWrites | undefined {
  const mark = guest?.survival.orphan?.mark;
  if (mark === undefined) return undefined;
  return { files: mark === 'unknown' ? null : guest!.survival.pausedFiles(), isOnlyWriter: mark !== null };
}

function openNotes(world: World, node: SimNode, storage: HostStorage): DiskNoteFile {
  const notes = new DiskNoteFile(
    storage.directory,
    storage.places,
    undefined,
    {
      replaceSector: async (path, line) => {
        await world.writeDirectory(node, { fsyncs: 1, allocates: false });
        replaceSector(path, line);
      },
      removeJournal: (disks) => Promise.resolve(removeJournal(disks)),
      ...crashRecord,
      syncImage: async (path) => {
        await node.storageTime.take(node.storageTime.fileFsyncMs, () => node.faults.imageVolume === 'hung');
        world.sim.syncDisk(node.id);
        return statSync(path).mtimeMs;
      },
      replaceFile: async (path, bytes) => {
        await world.writeDirectory(node, replacedFile);
        writeFileSync(path, bytes);
      },
      removeFile: async (path) => {
        await world.writeDirectory(node, { fsyncs: 1, allocates: false });
        rmSync(path, { force: true });
      },
    },
    { orphan: writesOfOrphan(node), recordDisruption: (record) => journal(world, node, record) },
  );
  if (notes.crashRecord.recovered !== null) world.recoveredHistories++;
  notes.now = () => Math.floor(world.nowNs / nsPerMs);
  // The seed fixes neither when a background write lands, nor the wall clock that file times are compared with.
  notes.beat = (note) =>
    writeFileSync(join(storage.directory, 'disk-pulse'), pulseText(note, Number.MAX_SAFE_INTEGER));
  return notes;
}

function engineOf({ id, engine }: SimNode): ReplicaEngine {
  assert(engine !== null, `${id} is not running`);
  return engine;
}

// ---- status

export function isPrimary(node: SimNode): boolean {
  return node.engine?.role === 'primary';
}

/** null: the member is not the primary. */
export function verdictOf(node: SimNode): Verdict<NodeId> | null {
  return node.engine?.vm.verdict() ?? null;
}

export function syncsDisks(node: SimNode): boolean {
  return node.engine?.vm.admin.status.syncing === true;
}

export function guestRuns(node: SimNode): boolean {
  return node.engine?.vm.guest.runs === true;
}

/** It has no guest, and not because the last one crashed. */
export function guestWasEnded(node: SimNode): boolean {
  const state = node.engine?.vm.guest.state;
  return state?.phase === 'absent' && !state.crashed;
}

export function isStale(node: SimNode): boolean {
  return node.engine?.vm.guest.has('stale') === true;
}

export function isPassive(node: SimNode): boolean {
  return node.engine?.vm.guest.has('passive') === true;
}

/** Whether the guest is passive only for a repair. */
export function isRepaired(node: SimNode): boolean {
  return node.engine?.vm.guest.isRepaired === true;
}

export function guestIsBusy(node: SimNode): boolean {
  return engineOf(node).vm.queue.busy;
}

export function backupModeOf(primary: SimNode): 'active' | 'passive' {
  return engineOf(primary).vm.admin.status.backupMode.mode;
}

/** 0: it has no guest. */
export function bootOpOf(node: SimNode): number {
  const state = node.engine?.vm.guest.state;
  return state !== undefined && 'bootOp' in state ? state.bootOp : 0;
}

/** 0: it runs no guest that came from a checkpoint. */
export function syncOpOf(node: SimNode): number {
  const state = node.engine?.vm.guest.state;
  return state?.phase === 'running' ? state.syncOp : 0;
}

export function sessionsOf(node: SimNode): SessionDriver | undefined {
  return node.engine?.vm['parts'].transfer;
}

/** For the trace of a failed run. */
export function describe({ engine }: SimNode): string {
  if (engine === null) return 'is down';
  const { members, succession } = engine.vm.roster.survey();
  const ranks = members.map(({ rank, set }) => `${rank}/${set}`);
  return JSON.stringify([
    engine.role,
    engine.vm.guest.summary,
    engine.vm.admin.status.diskNote?.content,
    ranks,
    succession,
  ]);
}

/** The members without which the VM does not go on, unless an operator gives them up. */
export function awaited(node: SimNode): readonly NodeId[] {
  return node.engine?.vm.admin.status.bootWait?.members ?? [];
}

/** Whether the primary waits for the member without a limit, because its host shows its guest. */
export function showsGuest(primary: SimNode, member: NodeId): boolean {
  const { roster, admin } = engineOf(primary).vm;
  return (
    awaited(primary).includes(member) && roster.showsGuest(member) && admin.status.bootWait?.bootAt === null
  );
}

// ---- admin requests

export async function transfer(primary: SimNode, to: NodeId | null): Promise<boolean> {
  return (await engineOf(primary).plannedTransfer(to)).ok;
}

/** `mended` is `sync --whole`. null: the request has to be repeated. */
export async function sync(
  primary: SimNode,
  to: NodeId,
  reason: 'operator' | 'mended',
): Promise<TransferRecord | null> {
  const record = await engineOf(primary).vm.sync(to, reason);
  return reason === 'operator' || record?.reason === reason ? record : null;
}

export async function verify(primary: SimNode, to: NodeId): Promise<VerifyRecord | null> {
  const outcome = await engineOf(primary).vm.sessions.verify(to);
  return outcome !== null && 'findings' in outcome ? outcome : null;
}

export function reserve(backup: SimNode): boolean {
  return engineOf(backup).vm.guest.reserve(bounds.backupKeepMs);
}

/** Returns whether the timing is in force; to be repeated until then. */
export function reload(primary: SimNode, timing: Timing): boolean {
  const { safety } = engineOf(primary);
  if (safety.state.next !== null) return false;
  if (safety.state.inForce.leaseMs === timing.leaseMs) return true;
  safety.ask(safetyOf({ timing, durability: primary.durability }));
  return false;
}

export async function growDisk(primary: SimNode, sizeMiB: number): Promise<boolean> {
  const { vm, core } = engineOf(primary);
  return (await vm.record.commit({ disks: [{ name: 'data', sizeMiB }] }, core.status.view)) === 'done';
}

export async function replaceMember(primary: SimNode, node: NodeId, incarnation: number): Promise<boolean> {
  const { vm, core } = engineOf(primary);
  if (vm.roster.isReachable(node) || !vm.admin.isReplaceable(node)) return false;
  const host = { node, incarnation, address: `host${node}`, port: 1, ssh: null };
  return (await vm.record.commit({ hosts: [host] }, core.status.view)) === 'done';
}

export async function power(primary: SimNode, desired: 'running' | 'down', graceMs = 0): Promise<boolean> {
  const { vm } = engineOf(primary);
  return (await vm.admin.setPower(desired, graceMs)) === 'done';
}

export function discard(node: SimNode): void {
  const guest = node.engine?.vm.guest;
  if (guest?.state.phase === 'quarantined') guest.end({ cause: 'order', order: 'discard' });
}

/** Begins a clean stop. Resolves to its last step, for when the data plane is closed. */
export async function leave(node: SimNode, keepsGuest = false): Promise<() => Promise<void>> {
  const engine = engineOf(node);
  await engine.leave(keepsGuest ? null : { cause: 'order', order: 'stop' });
  await engine.vm.queue.drained;
  return () => engine.vm.seal();
}

/** `falcon boot`. Returns why it was refused, or null. */
export function boot(primary: SimNode, from: NodeId | null): string | null {
  return engineOf(primary).vm.discardMembers(awaited(primary), from);
}
