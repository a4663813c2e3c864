/** What can happen to a protected VM besides planned work: failures, reboots, and storage that comes back changed. */
import { rmSync } from 'node:fs';

import { assert } from '../../src/lib/assert.js';
import { detectionMs, type Drill } from './drill.js';
import * as engine from './engine.js';
import { backupsLoseEachOther, failoverWithoutNic, stalls } from './gray-faults.js';
import { noFaults } from './host-faults.js';
import { pagesOf } from './host-storage.js';
import { bootFrom, down, replaceMember, stopMember, untilOff } from './operations.js';
import { watchfulGuard } from './settings.js';
import type { SimNode } from './world.js';

/** So long an operator watches a VM that waits. */
const operatorMs = 700;

/** The primary more often than any other. */
function victimOf(drill: Drill, among = drill.alive): SimNode {
  const primary = among.find(engine.isPrimary);
  return primary !== undefined && drill.random.chance(0.4) ? primary : drill.random.pick(among);
}

/** Lossless failover: as many hosts die as the primary says may, and the others must serve on. */
export async function killTolerated(drill: Drill): Promise<void> {
  const count = drill.tolerated;
  for (let killed = 0; killed < count; killed++) drill.killSilently(victimOf(drill));
  drill.toleratedDeaths += count;
  if (drill.ledger.quiet) await drill.pass(2 * watchfulGuard.silentMs);
  await drill.served(`lossless failover: ${count} tolerated hosts died, and clients are not served`);
  // A host that lost its power cannot know what reached its disk.
  drill.judge.expectIncremental(null);
}

/** No rollback: any hosts die, whatever is tolerated, and come back in any order. */
export async function killAny(drill: Drill): Promise<void> {
  const { random, world } = drill;
  drill.judge.allowBoot();
  drill.judge.expectIncremental(null);
  drill.fault();
  for (let left = 1 + random.below(drill.alive.length); left > 0; left--) {
    if (random.chance(0.7)) drill.killSilently(victimOf(drill));
    else world.kill(victimOf(drill), false);
    if (random.chance(0.5)) await drill.pass(random.below(200));
  }
  while (drill.alive.length < world.seated.length) {
    await drill.pass(random.below(200));
    drill.start(random.pick(world.seated.filter(({ alive }) => !alive)));
  }
}

/** The verdict is taken at its word again after a failure, and while the dead host rejoins. */
async function deathsInARow(drill: Drill): Promise<void> {
  drill.killSilently(victimOf(drill));
  await drill.pass(detectionMs);
  if (drill.tolerated === 0) drill.startAll();
  await drill.until('protection does not return', () => drill.tolerated > 0);
  await killTolerated(drill);
}

/** All backups lose their guests. The verdict is taken at its word while their slow resyncs run. */
async function backupsCrash(drill: Drill): Promise<void> {
  drill.fault();
  for (const { guest } of drill.backups) {
    guest?.endByItself();
    guest?.delayCommands(detectionMs + drill.random.below(100));
  }
  await drill.until('protection does not return', () => drill.tolerated > 0);
  await killTolerated(drill);
}

/** The whole in-sync set crashes and restarts. Only stale guests are left. */
async function inSyncSetCrashes(drill: Drill): Promise<void> {
  drill.ledger.drawnShare = 1;
  await drill.served();
  await drill.served();
  drill.judge.allowBoot();
  for (const node of drill.hosts) if (drill.checkers.outputRule!.isIn(node)) drill.killSilently(node);
  await drill.pass(drill.random.below(200));
}

/** A backup's guest stays at an older state while its log keeps up. Then the primary dies. */
async function backupFallsBehind(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  const { id, guest } = drill.random.pick(drill.backups);
  drill.fault();
  drill.ledger.drawnShare = 1;
  guest?.delayCommands(2 * detectionMs);
  drill.world.sim.command(primary.id, 'streamDrop', { peer: id });
  await drill.served();
  await drill.until('protection does not return', () => drill.tolerated > 0);
  drill.killSilently(drill.judge.server!);
  await drill.served('lossless failover: a tolerated host died, and clients are not served');
}

async function partition(drill: Drill): Promise<void> {
  const node = victimOf(drill);
  drill.fault();
  drill.isolate(node, true);
  await drill.pass(drill.random.below(700));
  drill.isolate(node, false);
  await drill.pass(detectionMs);
}

/** The primary's guest halts, and so do some backups' guests, which got the same command. */
async function halt(drill: Drill, cause: 'reset' | 'poweroff'): Promise<void> {
  const { random, judge } = drill;
  if (random.chance(0.3)) await stopMember(drill, random.pick(drill.backups));
  await drill.served();
  await drill.until('the guest does not run', () => judge.server?.guest?.running === true);
  const { boots, server } = judge;
  drill.fault();
  judge.requireBoot();
  drill.world.log(`${cause} in the guest`);
  for (const node of drill.hosts) if (node === server || random.chance(0.4)) node.guest?.halt(cause);
  if (cause === 'poweroff' && drill.world.options.onPoweroff === 'stop') await staysOff(drill);
  await drill.until(
    `a reset is a reboot: the VM does not boot after its ${cause}`,
    () => judge.boots > boots,
  );
}

/** Until `falcon up`, even if all replicas restart. */
async function staysOff(drill: Drill): Promise<void> {
  await untilOff(drill);
  if (drill.random.chance(0.5)) {
    await drill.stop(...drill.alive);
    drill.startAll();
  }
  const booted = await drill.pass(operatorMs, () => drill.judge.server !== null);
  assert(!booted, 'a VM that powered itself off runs again without an operator');
  assert(await drill.answer('power', engine.power(await untilOff(drill), 'running')), 'falcon up fails');
}

/** That is a fault of one guest, and no reboot of the VM. */
async function backupResets(drill: Drill): Promise<void> {
  const node = drill.random.pick(drill.backups);
  drill.fault();
  await drill.until('the guest does not run', () => {
    // That activates it.
    if (engine.isPassive(node)) engine.reserve(node);
    return node.guest?.halt('reset') === true;
  });
}

async function guestCrashes(drill: Drill): Promise<void> {
  drill.fault();
  victimOf(drill, drill.hosts).guest?.endByItself();
  await drill.served('lossless failover: one guest crashed, and clients are not served');
}

async function serviceHangs(drill: Drill): Promise<void> {
  const { id } = victimOf(drill, drill.hosts);
  drill.fault();
  drill.world.log(`the service of ${id} hangs`);
  drill.world.sim.hangGuest(id, true);
  // Passive backups share the primary's hang, so nobody takes over. It must cost nothing but the wait.
  if (drill.world.options.backups !== 'active') {
    await drill.pass(2 * watchfulGuard.silentMs);
    drill.world.sim.hangGuest(id, false);
  }
  await drill.served('the service hangs in one guest, and clients are not served');
}

async function hostIsReplaced(drill: Drill): Promise<void> {
  const node = victimOf(drill);
  drill.killSilently(node);
  await drill.served('lossless failover: a tolerated host died, and clients are not served');
  await replaceMember(drill, node);
}

/** Starts every host but this one. The VM must come back on them, with every record, and without an operator. */
async function bootWithout(drill: Drill, away: SimNode, what: string): Promise<void> {
  drill.judge.expectIncremental(null);
  for (const node of drill.world.seated) if (node !== away && !node.alive) drill.start(node);
  await drill.served(`automatic recovery: ${what}, and the VM does not come back`);
}

/** All hosts lose power, and the primary's stays away. */
async function lastDiskStaysAway(drill: Drill): Promise<void> {
  await drill.until('protection does not return', () => drill.tolerated > 0);
  const primary = await drill.primary();
  drill.judge.allowBoot();
  for (const node of drill.alive) drill.killSilently(node);
  await bootWithout(drill, primary, 'the last primary stays away after a power cut');
}

/** The primary has served alone when the power fails. No other disk may boot until the operator has given it up. */
async function onlyDiskStaysAway(drill: Drill): Promise<void> {
  const primary = await drill.primary();
  if (drill.world.options.whenUnprotected === 'hold') return;
  drill.fault();
  for (const node of drill.backups) drill.world.setFaults(node, { hypervisorHangs: true });
  for (const { guest } of drill.backups) guest?.endByItself();
  await drill.served();
  await drill.served();
  drill.judge.allowBoot();
  for (const node of drill.alive) drill.killSilently(node);
  for (const node of drill.world.seated) drill.world.setFaults(node, noFaults);
  for (const node of drill.world.seated) if (node !== primary) drill.start(node);
  await bootIfWaiting(drill, drill.hosts);
  await drill.served();
}

/** A service saves its state as the guest shuts down. No client hears of that. */
function saveOnShutdown(drill: Drill, primary: SimNode): void {
  const [slot, value] = drill.ledger.unannounced();
  drill.world.sim.writeUnflushed(primary.id, slot, value);
}

async function hostDiesDuringReboot(drill: Drill): Promise<void> {
  await drill.until(
    'the guest does not run',
    () => drill.tolerated > 0 && drill.judge.server?.guest?.running === true,
  );
  // One more step might pause the guest for a resync.
  const primary = drill.judge.server!;
  const { bootOp } = primary;
  drill.fault();
  drill.judge.requireBoot();
  saveOnShutdown(drill, primary);
  assert(primary.guest?.halt('reset') === true, 'the guest resets');
  await drill.until('the VM does not boot', () => engine.bootOpOf(primary) > bootOp);
  await drill.pass(drill.random.below(40));
  drill.judge.allowBoot();
  drill.killSilently(primary);
  await bootWithout(drill, primary, "the primary's host died during a reboot");
}

async function hostLostAfterStop(drill: Drill): Promise<void> {
  await drill.until(
    'the guest does not run',
    () => drill.tolerated > 0 && drill.judge.server?.guest?.running === true,
  );
  const primary = await drill.primary();
  saveOnShutdown(drill, primary);
  await down(drill);
  await bootWithout(drill, primary, 'the last primary stays away after a clean stop');
}

async function bootIfWaiting(drill: Drill, candidates: readonly SimNode[]): Promise<void> {
  if (!(await drill.pass(operatorMs, () => drill.judge.server !== null))) await bootFrom(drill, candidates);
}

type StorageChange = 'older directory' | 'older image' | 'foreign image' | 'no image';

/** Takes a snapshot of a host. Returns what changes its storage, once it is down. */
function prepareChange(drill: Drill, node: SimNode, change: StorageChange): (inPlace: boolean) => void {
  const { sim } = drill.world;
  const { hard, keptSafety, record } = node;
  const storage = node.storage!;
  const image = pagesOf(drill.judge.imageOf(node));
  const metadata = storage.readMetadata();
  sim.snapshotLog(node.id);
  return (inPlace) => {
    drill.world.log(`${node.id} comes back with: ${change}${inPlace ? ', written in place' : ''}`);
    if (!inPlace) rmSync(storage.imagePath);
    if (!inPlace && change === 'older directory') storage.erase(storage.bytes);
    if (change === 'no image') return;
    if (change === 'foreign image') return storage.install(2);
    storage.writeImage(image);
    if (change === 'older image') return;
    storage.writeMetadata(metadata);
    sim.restoreLog(node.id);
    node.hard = hard;
    node.record = record;
    node.keptSafety = keptSafety;
  };
}

async function crashAllAtRest(drill: Drill): Promise<void> {
  // A restored log breaks what consensus assumes, unless every committed entry is on another majority too.
  drill.ledger.quiet = true;
  await drill.until('clients are not served', () => drill.ledger.idle);
  await drill.pass(detectionMs);
  drill.judge.allowBoot();
  for (const other of drill.alive) drill.killSilently(other);
}

/** The files keep their identities, so only the progress that the others have recorded exposes the rollback. */
async function primaryIsRolledBack(drill: Drill): Promise<void> {
  const node = drill.hosts.find(engine.isPrimary);
  assert(node !== undefined, 'a drill begins with a primary');
  const apply = prepareChange(drill, node, 'older directory');
  await drill.served();
  await crashAllAtRest(drill);
  apply(true);
  drill.startAll();
  await bootIfWaiting(
    drill,
    drill.hosts.filter((other) => other !== node),
  );
}

async function storageChanges(drill: Drill, change: StorageChange): Promise<void> {
  const { random } = drill;
  const node = victimOf(drill, drill.hosts);
  const apply = prepareChange(drill, node, change);
  await drill.served();
  await drill.pass(random.below(200));
  const crashed = random.chance(0.3);
  if (crashed) await crashAllAtRest(drill);
  else if (random.chance(0.6)) await down(drill);
  else {
    await stopMember(drill, node);
    await drill.served();
  }
  // Just after a crash Falcon cannot tell an image that was overwritten in place from one that its guest wrote.
  apply(change !== 'no image' && !crashed && random.chance(0.5));
  drill.startAll();
  await bootIfWaiting(
    drill,
    drill.hosts.filter((other) => other !== node),
  );
}

export const mishaps = {
  'deaths in a row': deathsInARow,
  'in-sync set crashes': inSyncSetCrashes,
  'backups crash': backupsCrash,
  partition,
  reset: (drill) => halt(drill, 'reset'),
  poweroff: (drill) => halt(drill, 'poweroff'),
  'backup resets': backupResets,
  'guest crashes': guestCrashes,
  'service hangs': serviceHangs,
  'member replace': hostIsReplaced,
  'down and up': async (drill) => {
    drill.judge.expectIncremental('down and up');
    await down(drill);
  },
  'last disk stays away': lastDiskStaysAway,
  'only disk stays away': onlyDiskStaysAway,
  'host dies during a reboot': hostDiesDuringReboot,
  'host is lost after a clean stop': hostLostAfterStop,
  'backups lose each other': backupsLoseEachOther,
  'failover without a NIC': failoverWithoutNic,
  'busy hosts': async (drill) => {
    const elections = await stalls(drill, 8);
    assert(elections <= 4, `detection does not adapt: ${elections} elections in 8 stalls`);
  },
  'older directory': (drill) => storageChanges(drill, 'older directory'),
  'older image': (drill) => storageChanges(drill, 'older image'),
  'foreign image': (drill) => storageChanges(drill, 'foreign image'),
  'no image': (drill) => storageChanges(drill, 'no image'),
  'primary is rolled back after a crash': primaryIsRolledBack,
  'backup falls behind': backupFallsBehind,
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;
