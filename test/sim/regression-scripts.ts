/** Scripts for the situations that random episodes seldom reach. Each ends with a cluster that serves again. */
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { Drill } from './drill.js';
import { scriptedPlan } from './drill-run.js';
import { sessionsOf, verdictOf } from './engine.js';
import { exchange } from './exchange.js';
import { grayFault, isNamed, mend, suffer } from './gray-faults.js';
import { down } from './operations.js';
import { SeedFailure } from './run.js';
import { limits, timeScale, watchfulGuard } from './settings.js';
import type { SimNode, WorldOptions } from './world.js';

type Run = (seed: number) => Promise<void>;

/** Makes a run of `script` on a protected VM, which must be protected again afterwards. */
function drillOf(world: Partial<WorldOptions>, script: (drill: Drill) => Promise<void>): Run {
  return async (seed) => {
    const drill = new Drill(scriptedPlan(seed, [], world).world);
    try {
      drill.ledger.quiet = true;
      await drill.until('the VM does not boot', () => drill.tolerated > 0);
      await drill.recover();
      drill.fault();
      await script(drill);
      await drill.recover();
    } catch (error) {
      throw new SeedFailure(seed, error, drill.world.trace);
    } finally {
      drill.world.close();
    }
  };
}

const resyncsForOutput = { release: 'synchronised', backups: 'active' } as const;

async function quiesce(drill: Drill): Promise<void> {
  drill.ledger.quiet = true;
  await drill.until('clients are not served', () => drill.ledger.idle);
}

/** The target of a handover receives none of its votes. Its recent slow fsyncs give the handover a long deadline. */
export const handoverTargetGetsNoVotes = drillOf({ witness: true }, async (drill) => {
  const { world } = drill;
  const primary = await drill.primary();
  const target = drill.backups[0]!;
  const { view } = primary.hard;
  world.setFsync(target, 120);
  await drill.pass(limits.verdictMs);
  world.setFsync(target, 0);
  // A cut link would end the handover, since the target's reports would stop counting.
  const { core } = target.engine!;
  const restore = exchange(core, 'step', (step) => (event, out) => {
    if (event.type !== 'mail' || !event.message.type.endsWith('vote-reply')) step.call(core, event, out);
  });
  void primary.engine!.transferLeadership(target.id);
  await drill.until('nobody is elected', () => (drill.judge.server?.hard.view ?? 0) > view);
  restore();
});

/** Checkpoints hang on an idle primary, so it holds no output when the next requests arrive. */
export const checkpointsHangWhileIdle = drillOf({ backups: 'passive' }, async (drill) => {
  const { world, ledger, judge } = drill;
  const primary = await drill.primary();
  await quiesce(drill);
  await drill.pass(limits.verdictMs);
  world.setFaults(primary, { checkpointsHang: true });
  world.sim.writeBurst(primary.id, 64);
  await drill.pass(50);
  ledger.resume();
  await drill.pass(limits.hungPrimaryMs);
  assert(
    judge.server !== primary || verdictOf(primary)?.serving === false,
    'no client is answered, and the VM counts as serving',
  );
  mend(drill);
});

/** The VM boots on the former backup alone. Clients stay idle until then, so its first output is a SYN-ACK. */
export const bootsWithoutBackup = drillOf({ witness: true, backups: 'active' }, async (drill) => {
  const { world, judge } = drill;
  const away = await drill.primary();
  const { boots } = judge;
  await quiesce(drill);
  await down(drill);
  drill.ledger.quiet = true;
  for (const node of world.nodes) if (node !== away) drill.start(node);
  await drill.until('the VM does not boot', () => judge.boots > boots);
  await drill.served();
});

/** A backup's LAN link dies while clients never idle, and each resync pauses its guest for longer than it runs. */
export const linkDiesDuringResyncs = drillOf({ ...resyncsForOutput, witness: true }, async (drill) => {
  const node = drill.backups[0]!;
  const guest = node.guest!;
  let wasRunning = true;
  drill.world.setFaults(node, { lanDropsOutput: true });
  // Half of the promised time suffices only if the pauses do not delay the detection.
  const isFound = await drill.pass(limits.namedMs / 2, () => {
    // A pause counts as listening time only up to half of the interval of QEMU's pings.
    if (wasRunning && !guest.running) guest.delayCommands((0.4 * bounds.qemuPingMs) / timeScale);
    wasRunning = guest.running;
    drill.ledger.probe()();
    return isNamed(drill, node, false);
  });
  assert(isFound, 'the verdict does not name the dead link');
  await drill.served();
  mend(drill);
});

/** The primary's event loop hangs while the QEMUs of all backups are delayed beyond the deadline of a failover. */
export const primaryHangsDuringDelay = drillOf({}, async (drill) => {
  for (const { guest } of drill.backups) guest!.delayCommands(limits.hungPrimaryMs + 200);
  await grayFault(drill, 'event loop hangs', 'primary');
});

/** The only guest is lost during the initial sync of the backups, alone or with its host. */
export const sourceIsLost = (lost: 'guest' | 'host'): Run =>
  drillOf({ backups: 'active' }, async (drill) => {
    const { world, judge } = drill;
    const primary = await drill.primary();
    for (const { guest } of drill.backups) guest!.endByItself();
    const isReceiving = (node: SimNode): boolean => {
      const session = sessionsOf(node)?.receiving;
      return session?.initial === true && session.phase === 'filling';
    };
    await drill.until('no initial sync begins', () => drill.backups.some(isReceiving));
    const { boots } = judge;
    judge.allowBoot();
    if (lost === 'guest') primary.guest!.endByItself();
    else world.kill(primary, false);
    drill.startAll();
    await drill.until('the VM does not boot', () => judge.boots > boots);
  });

/** A backup's image volume hangs between the arrival of a checkpoint and its load, while others are resynced. */
export const volumeHangsBeforeLoad = (members: number): Run =>
  drillOf({ ...resyncsForOutput, members }, async (drill) => {
    const isLoading = (): SimNode | undefined =>
      drill.backups.find((node) => sessionsOf(node)?.receiving?.phase === 'loading');
    await drill.until('no backup loads a checkpoint', () => isLoading() !== undefined);
    drill.world.setFaults(isLoading()!, { imageVolume: 'hung' });
    const { copies } = drill.checkers;
    await drill.until('no other backup is resynced', () => drill.checkers.copies > copies + 20);
    mend(drill);
  });

/** One backup is slow once, and then the other's log volume fills. */
export const fastBackupFails = drillOf(resyncsForOutput, async (drill) => {
  const { queue } = sessionsOf(await drill.primary())!;
  const [slow, fast] = drill.backups as [SimNode, SimNode];
  await drill.until('the backup does not count as slow', () => {
    if (!slow.guest!.isDelayed) slow.guest!.delayCommands(3 * bounds.streamLateMs);
    return queue.wasSlow(slow.id);
  });
  await suffer(drill, 'log volume is full', fast);
  await drill.served();
  mend(drill);
});

/** The primary dies after an entry has reached the witness, and not the backup. */
export const backupMissesLastEntry = drillOf({ witness: true, backups: 'active' }, async (drill) => {
  const { world } = drill;
  const primary = await drill.primary();
  const backup = drill.backups[0]!;
  const witness = world.nodes.at(-1)!;
  world.cut(primary.id, backup.id, true);
  await drill.until(
    'the log does not grow',
    () => world.progress(witness).lastOp > world.progress(backup).lastOp,
  );
  drill.killSilently(primary);
  await drill.served();
});

/** The primary's image volume hangs as it hands over, long before a probe can detect that. */
export const volumeHangsDuringHandover = drillOf({ ...resyncsForOutput, members: 5 }, async (drill) => {
  const primary = await drill.primary();
  // It follows its successor only once it has stored the new view.
  drill.world.setFsync(primary, 15);
  void primary.engine!.transferLeadership(null);
  await grayFault(drill, 'image volume hangs', 'primary');
  drill.world.setFsync(primary, 0);
});

/** As in test/sim/native/sim_tcp.h. */
const retransmissionMs = 200;

/** Responses on translated connections wait for a resync until their clients have repeated the requests. */
export const clientsRepeatRequests = drillOf({ ...resyncsForOutput, witness: true }, async (drill) => {
  const { world, ledger } = drill;
  // The guest of the next primary has chosen other sequence numbers than clients know.
  drill.killSilently(await drill.primary());
  await drill.recover();
  await quiesce(drill);
  await drill.pass(limits.verdictMs);
  const primary = await drill.primary();
  const { view } = primary.hard;
  const { replies } = ledger;
  const holdMs = retransmissionMs + watchfulGuard.silentMs + 100;
  drill.fault();
  drill.backups[0]!.guest!.delayCommands(holdMs);
  // Acknowledgements are not held, so the clients must lose them.
  world.setFaults(primary, { lanDropsOutput: true });
  ledger.probe()();
  await drill.pass(retransmissionMs / 4);
  mend(drill);
  const delivered = (): number =>
    (world.sim.counters(primary.id)['flows'] as { framesToGuest: number }).framesToGuest;
  const requests = delivered();
  await drill.pass(holdMs - retransmissionMs, () => {
    assert(world.progress(primary).askedSince === null, 'a repeated request counts as unanswered');
    return false;
  });
  assert(ledger.replies === replies && world.progress(primary).heldSince !== null, 'no response is held');
  assert(delivered() > requests, 'no repeated request reaches the guest');
  await drill.served();
  assert(drill.judge.server === primary && primary.hard.view === view, 'the VM has failed over');
});

/** With `hold`, the primary dies while one backup cannot load a checkpoint. */
export const onlyBackupCannotLoad = drillOf(
  { backups: 'passive', whenUnprotected: 'hold' },
  async (drill) => {
    const { world, ledger, judge } = drill;
    const primary = await drill.primary();
    const [faulty, successor] = drill.backups as [SimNode, SimNode];
    world.setFaults(faulty, { loadsFail: true });
    await drill.until('the backup counts as in sync', () => isNamed(drill, faulty));
    await drill.until('protection does not return', () => drill.tolerated > 0);
    drill.killSilently(primary);
    await drill.until(
      'no output is held',
      () => judge.server === successor && world.progress(successor).heldSince !== null,
    );
    const { replies } = ledger;
    await drill.pass(2 * bounds.releaseAloneMs);
    assert(ledger.replies === replies, 'output leaves without a backup');
    mend(drill);
    await drill.served('the backup can load a checkpoint again, and clients are not served');
  },
);

/** A resync stalls, and keeps the only successor paused while it owes a response. */
export const resyncStallsWithOpenRequest = drillOf({ ...resyncsForOutput, witness: true }, async (drill) => {
  const [backup] = drill.backups as [SimNode];
  const isPaused = (): boolean => sessionsOf(backup)?.receiving?.phase === 'filling';
  const silentMs = (): number => drill.nowMs - (drill.world.progress(backup).askedSince ?? drill.nowMs);
  const primary = await drill.primary();
  await quiesce(drill);
  drill.ledger.block();
  await drill.until('the backup does not get the request', () => silentMs() > 0);
  drill.world.setFaults(primary, { imageVolume: 'hung' });
  void primary.engine!.vm.sync(backup.id);
  await drill.until('no resync pauses the guest', isPaused);
  const before = silentMs();
  await drill.pass(watchfulGuard.silentMs);
  assert(isPaused(), 'the resync has stalled');
  assert(silentMs() - before < watchfulGuard.silentMs / 2, 'a paused guest counts as silent');
  mend(drill);
});
