/** Daemons crash or are restarted, and their guests stay. Nothing here allows a boot: the same one must continue. */
import { utimesSync } from 'node:fs';

import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import { pagesOf } from './host-storage.js';
import { bootTimes, limits } from './settings.js';
import type { SimNode } from './world.js';

export function crash(drill: Drill, nodes: readonly SimNode[]): void {
  drill.fault();
  // The dirty log has ended with the daemon.
  drill.judge.expectIncremental(null);
  // Only a guest that executes input beside another one chooses other sequence numbers.
  if (drill.world.options.backups !== 'passive') drill.ledger.allowResets();
  for (const node of nodes) drill.world.killDaemon(node);
}

/** In any order. */
async function startInTurn(drill: Drill): Promise<void> {
  const { random, world } = drill;
  const startsApartMs = world.seated.length > 3 ? 150 : 400;
  while (drill.alive.length < world.seated.length) {
    await drill.pass(random.below(random.pick([5, startsApartMs])));
    drill.start(random.pick(world.seated.filter(({ alive }) => !alive)));
  }
}

async function allCrash(drill: Drill): Promise<void> {
  await drill.pass(drill.random.below(100));
  crash(drill, drill.alive);
  await startInTurn(drill);
}

/** So a failover has come to any of its steps. */
async function crashInTurn(drill: Drill): Promise<void> {
  const { random } = drill;
  crash(drill, [await drill.primary()]);
  while (drill.alive.length > 0) {
    await drill.pass(random.below(random.pick([10, 100, 400])));
    crash(drill, [random.pick(drill.alive)]);
  }
  await startInTurn(drill);
}

/** So an adoption has come to any of its steps. */
async function crashLoop(drill: Drill): Promise<void> {
  for (let rounds = 0; rounds < 4; rounds++) {
    crash(drill, drill.alive);
    drill.startAll();
    await drill.pass(drill.random.below(drill.random.pick([30, 500])));
  }
}

async function allRestart(drill: Drill): Promise<void> {
  const nodes = drill.alive;
  drill.fault();
  if (drill.random.chance(0.5)) void engine.transfer(await drill.primary(), null);
  await drill.pass(drill.random.below(30));
  const seals = await drill.answer('SIGTERM', Promise.all(nodes.map((node) => engine.leave(node, true))));
  await drill.pass(bounds.farewellMs);
  drill.judge.expectIncremental(null);
  for (const node of nodes) drill.world.killDaemon(node, true);
  for (const seal of seals) await seal();
  await startInTurn(drill);
}

/** The first primary's guest has its mark still, and is the only one left. It must not serve. */
async function staleOrphan(drill: Drill): Promise<void> {
  const first = await drill.primary();
  drill.ledger.drawnShare = 1;
  crash(drill, [first]);
  await drill.served();
  await drill.served();
  drill.judge.allowBoot();
  for (const node of drill.alive) drill.killSilently(node);
  drill.start(first);
  await startInTurn(drill);
}

/** Each start fails before the replica is online, as when another program has its port. */
export async function failStarts(drill: Drill, node: SimNode): Promise<void> {
  const { world, random } = drill;
  for (let left = 1 + random.below(4); left > 0; left--) {
    world.log(`a start of ${node.id} fails`);
    world.setFaults(node, { adoptionFails: true });
    drill.start(node);
    node.paused = true;
    // Its QEMU answers whatever the start has asked, and finds the data plane closed.
    await drill.pass(random.below(10), () => (node.guest?.step(), false));
    world.killDaemon(node);
    world.setFaults(node, { adoptionFails: false });
    await drill.pass(random.below(20));
  }
}

/** Returns the primary, whose guest is now the only one, and has no daemon. */
async function orphanLastGuest(drill: Drill): Promise<SimNode> {
  // Just after a handover, the guest of the previous primary can still be adopted.
  const isMarked = ({ guest }: SimNode): boolean => guest?.mark != null;
  await drill.until('two guests keep their marks', () => drill.hosts.filter(isMarked).length === 1);
  const primary = await drill.primary();
  crash(drill, [primary, ...drill.backups]);
  return primary;
}

async function startsFail(drill: Drill): Promise<void> {
  await failStarts(drill, await orphanLastGuest(drill));
  await startInTurn(drill);
}

/** For longer than a majority waits for a silent member, and than any timeout of a hung QEMU. */
async function adoptionStalls(drill: Drill, how: 'silent' | 'hangs' | 'fails'): Promise<void> {
  const { world, random } = drill;
  const node = await orphanLastGuest(drill);
  if (how !== 'hangs')
    world.setFaults(node, how === 'silent' ? { hypervisorHangs: true } : { adoptionFails: true });
  drill.startAll();
  if (how === 'hangs') world.setFaults(node, { hypervisorHangs: true });
  await drill.pass(limits.namedMs + random.below(2 * bootTimes.silentMemberWaitMs));
  const isNamed = (primary: SimNode): boolean =>
    engine.verdictOf(primary)?.members.find((one) => one.node === node.id)?.reason !== undefined;
  await drill.until('the verdict does not say what the VM waits for', () => drill.alive.some(isNamed));
  world.setFaults(node, { hypervisorHangs: false, adoptionFails: false });
  if (how !== 'silent') return;
  crash(drill, [node]);
  drill.start(node);
}

/**
 * The others run for longer than they wait for a silent member, while the daemon of the last guest is stopped or
 * hangs. Returns its member, and the primary that waits for it.
 */
async function lastGuestIsAwaited(drill: Drill, how: 'stopped' | 'hung'): Promise<[SimNode, SimNode]> {
  const node = await orphanLastGuest(drill);
  if (how === 'hung') {
    drill.start(node);
    node.paused = true;
  }
  for (const other of drill.world.seated) if (other !== node && !other.alive) drill.start(other);
  await drill.pass(2 * bootTimes.silentMemberWaitMs);
  const waits = (other: SimNode): boolean => other !== node && engine.showsGuest(other, node.id);
  await drill.until('no primary waits for the guest that is shown', () => drill.alive.some(waits));
  return [node, drill.alive.find(waits)!];
}

async function returnsLate(drill: Drill, how: 'stopped' | 'hung'): Promise<void> {
  const [node] = await lastGuestIsAwaited(drill, how);
  if (how === 'stopped') drill.start(node);
  else node.paused = false;
}

/** The VM boots from a backup's disks if they are in sync, and otherwise when the member is back. */
async function shownGuestIsLost(drill: Drill, how: 'exits' | 'given up'): Promise<void> {
  const { world } = drill;
  const [node, primary] = await lastGuestIsAwaited(drill, 'stopped');
  const hasOtherDisks = primary.engine!.vm.roster.survey().origin?.member != null;
  drill.judge.allowBoot();
  world.onOrder(node);
  if (how === 'exits' || !hasOtherDisks) world.endOrphan(node);
  else assert(engine.boot(primary, null) === null, 'in-sync disks boot without a choice of the operator');
  if (hasOtherDisks) await drill.until('the VM does not boot', () => drill.alive.some(engine.guestRuns));
  drill.start(node);
}

/** With `hold` the primary never serves alone, so its adoption leaves the backups' disks able to boot. */
async function adoptionUnderHold(drill: Drill): Promise<void> {
  const { world } = drill;
  if (world.options.whenUnprotected !== 'hold' || drill.backups.length > 1) return allCrash(drill);
  const [primary, backup] = [await drill.primary(), drill.backups[0]!];
  drill.killSilently(backup);
  await drill.pass(limits.verdictMs);
  crash(drill, [primary]);
  drill.start(primary);
  await drill.until('the guest is not adopted', () => engine.guestRuns(primary));
  await drill.pass(limits.verdictMs);
  drill.judge.allowBoot();
  drill.killSilently(primary);
  drill.start(backup);
  await drill.until("an adoption revokes no disks: the backup's do not boot", () => engine.guestRuns(backup));
}

/** An older image is copied over that of the paused guest. The backups' disks have every record. */
async function imageIsEdited(drill: Drill): Promise<void> {
  const { world, judge } = drill;
  // The previous fault may still move leadership.
  await drill.served();
  const primary = await drill.primary();
  const older = pagesOf(judge.imageOf(primary));
  await drill.served();
  await drill.until('protection does not return', () => drill.tolerated > 0 && judge.server === primary);
  judge.allowBoot();
  crash(drill, drill.alive);
  world.onOrder(primary);
  primary.storage!.writeImage(older);
  // Simulated time passes faster than the file system's clock ticks.
  utimesSync(primary.storage!.imagePath, new Date(), new Date(Date.now() + 1000));
  await startInTurn(drill);
  const { bootOp } = await drill.primary();
  assert(bootOp > primary.lastBootOp || judge.server !== primary, 'an adoption hides an edit of the image');
}

export const daemonFaults = {
  'all daemons crash': allCrash,
  'daemons crash in turn': crashInTurn,
  'daemons crash again and again': crashLoop,
  'all daemons are restarted': allRestart,
  'only a stale guest outlives its daemon': staleOrphan,
  'starts fail': startsFail,
  'QEMU is silent at the start': (drill) => adoptionStalls(drill, 'silent'),
  'QEMU hangs during the adoption': (drill) => adoptionStalls(drill, 'hangs'),
  'the adoption fails for a while': (drill) => adoptionStalls(drill, 'fails'),
  'an adoption while output is held': adoptionUnderHold,
  'an image is edited beside its paused guest': imageIsEdited,
  'the daemon of the last guest starts late': (drill) => returnsLate(drill, 'stopped'),
  'the daemon of the last guest hangs in its start': (drill) => returnsLate(drill, 'hung'),
  'the guest that is waited for exits': (drill) => shownGuestIsLost(drill, 'exits'),
  'the guest that is waited for is given up': (drill) => shownGuestIsLost(drill, 'given up'),
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;

export type DaemonFault = keyof typeof daemonFaults;
export const daemonFaultNames = Object.keys(daemonFaults) as DaemonFault[];

/** All daemons crash so long after the start of `script`. */
export async function crashDuring(drill: Drill, script: () => Promise<void>, afterMs: number): Promise<void> {
  const atMs = drill.nowMs + afterMs;
  await drill.interrupt(
    async () => {
      await script();
      await drill.pass(afterMs);
    },
    () => drill.nowMs >= atMs,
  );
  crash(drill, drill.alive);
  await startInTurn(drill);
}
