/** The replicas of an idle VM sleep, and the VM is as safe and as available as before. */
import t from 'tap';

import { bounds } from '../../../src/lib/bounds.js';
import { scriptedPlan } from '../../sim/drill-run.js';
import { Drill } from '../../sim/drill.js';
import { mishaps } from '../../sim/mishaps.js';
import { requestFrame } from '../../sim/run.js';
import type { SimNode } from '../../sim/world.js';

const otherEthertype = [0x88, 0xb6];

const sleeps = ({ engine }: SimNode): boolean =>
  engine!.pace.loadDetector.load === 'idle' && engine!.pace.restMs > bounds.tickMs;
const leaseMs = ({ engine }: SimNode): number => engine!.detection.waits.leaseMs;

type Script = (drill: Drill, primary: SimNode) => Promise<boolean>;

function whenIdle(name: string, script: Script, { productionTiming = false, logsInput = false } = {}): void {
  void t.test(name, async (t) => {
    for (const backups of [logsInput ? 'auto' : 'passive', 'active'] as const) {
      const drill = new Drill(scriptedPlan(1, [], { backups, productionTiming }).world);
      try {
        await drill.until('the VM does not boot', () => drill.tolerated > 0);
        await drill.recover();
        drill.ledger.quiet = true;
        await drill.until('the replicas do not sleep', () => drill.alive.every(sleeps));
        t.ok(await script(drill, await drill.primary()), backups);
        await drill.recover();
      } finally {
        drill.world.close();
      }
    }
  });
}

whenIdle('a request shortens the lease, which never lapses', async (drill, primary) => {
  const { world } = drill;
  const idleMs = leaseMs(primary);
  drill.ledger.resume();
  const lapsed = await drill.pass(100, () => !world.sim.mayRelease(primary.id, world.localNs(primary)));
  if (lapsed || idleMs !== bounds.idleLeaseMs || leaseMs(primary) >= idleMs) return false;
  // Their data planes watch the new lease at once, and their engines read it at the next tick.
  return drill.pass(60, () => drill.alive.every((node) => leaseMs(node) < idleMs));
});

whenIdle('only checkpoints without a flush let the images go unrecorded', async (drill, primary) => {
  const unflushedMs = (node: SimNode): number => drill.world.progress(node).stream.unflushedMs;
  await drill.pass(300);
  const streams = drill.world.options.backups === 'passive';
  if (!drill.alive.every((node) => unflushedMs(node) >= 300 === (streams && node === primary))) return false;
  drill.ledger.resume();
  return drill.pass(300, () => unflushedMs(primary) < 50);
});

/** Only with production timing is a sleep longer than the lease. */
const whenAsleep = (name: string, script: Script): void => whenIdle(name, script, { productionTiming: true });

whenAsleep('a stall of 120 ms causes no election', async (drill, primary) => {
  primary.paused = true;
  drill.fault();
  await drill.pass(120);
  primary.paused = false;
  return !(await drill.pass(500, () => primary.engine!.role !== 'primary'));
});

whenAsleep(
  "the primary's death is noticed without a client, and its lease is not inherited",
  async (drill, primary) => {
    const configuredMs = primary.engine!.detection.adaptedLeaseMs;
    drill.killSilently(primary);
    const replaced = await drill.pass(300, () =>
      drill.alive.some(({ engine }) => engine!.role === 'primary'),
    );
    await drill.served();
    return replaced && leaseMs(await drill.primary()) === configuredMs;
  },
);

/** Whether the data plane wakes all survivors when the lease ends, and no earlier. */
async function leaseEndWakes(drill: Drill, victims: readonly SimNode[]): Promise<boolean> {
  const heartbeatMs = drill.alive[0]!.engine!.detection.adaptedLeaseMs;
  const isAwake = (node: SimNode): boolean =>
    !node.engine!.pace.isIdle(drill.world.localNs(node) / 1e6, { heldSince: null });
  // Until the longer lease is granted.
  await drill.pass(heartbeatMs);
  for (const victim of victims) drill.killSilently(victim);
  const early = await drill.pass(bounds.idleLeaseMs - heartbeatMs - 2, () => drill.alive.some(isAwake));
  return !early && drill.pass(heartbeatMs + 4, () => drill.alive.every(isAwake));
}

whenAsleep('backups wake before their election timeout', (drill, primary) => leaseEndWakes(drill, [primary]));

whenAsleep('a stall of all hosts past the election timeout causes no election', async (drill, primary) => {
  // It begins with a backup's sleep, and is shorter.
  const sleeper = drill.backups[0]!;
  const { tickedNs } = sleeper;
  await drill.until('it does not tick', () => sleeper.tickedNs !== tickedNs);
  for (const node of drill.alive) node.paused = true;
  drill.fault();
  await drill.pass(280);
  for (const node of drill.alive) node.paused = node === primary;
  await drill.pass(60);
  primary.paused = false;
  return !(await drill.pass(500, () => primary.engine!.role !== 'primary'));
});

whenAsleep('a primary wakes when its lease ends', (drill) => leaseEndWakes(drill, drill.backups));

whenAsleep(
  'a condition of the guest is reported without waiting for the next tick',
  async (drill, primary) => {
    const backup = drill.backups[0]!;
    backup.engine!.vm.guest.reserve(100);
    return drill.pass(3, () => primary.engine!.peers.report(backup.id).conditions.includes('reserved'));
  },
);

whenAsleep('what happens between two ticks is judged by the latest signs of life', async (drill, primary) => {
  const { peers, vm } = primary.engine!;
  return !(await drill.pass(400, () => {
    vm.react();
    const since = drill.world.localNs(primary) / 1e6 - 100;
    return !drill.backups.every(({ id }) => peers.isActiveSince(id, since));
  }));
});

whenIdle(
  'a response that is held wakes the primary, so that it does not wait for a dead backup',
  async (drill, primary) => {
    drill.killSilently(drill.backups[0]!);
    drill.ledger.resume();
    await drill.until('nothing is held', () => drill.world.progress(primary).heldSince !== null);
    return drill.pass(bounds.streamLateMs + 2, () => !primary.engine!.pace.loadDetector.isLow);
  },
);

whenIdle('a rollback of the primary is noticed under a light load too', async (drill) => {
  const { boots } = drill.judge;
  await mishaps['primary is rolled back after a crash'](drill);
  await drill.served();
  return drill.judge.boots > boots;
});

whenIdle('frames that the guest ignores wake nobody', async (drill) => {
  for (let id = 1; id <= 5; id++) {
    const frame = requestFrame(id, 100);
    frame.set(otherEthertype, 12);
    for (const node of drill.alive) drill.world.sim.inject(node.id, frame);
    if (await drill.pass(200, () => !drill.alive.every(({ engine }) => engine!.pace.loadDetector.isLow)))
      return false;
  }
  return true;
});

whenIdle(
  'a renewal of the in-sync set leaves the backups at their slow rate',
  async (drill, primary) => {
    const backup = drill.backups[0]!;
    const { pace } = backup.engine!;
    const { roster } = backup.engine!.vm;
    const before = roster.inSync.current!.count;
    const frame = requestFrame(1, 100);
    frame.set(otherEthertype, 12);
    await drill.until('the set is not renewed', () => {
      drill.world.sim.inject(primary.id, frame);
      return roster.inSync.current!.count > before;
    });
    return drill.pass(50, () => pace.restMs > bounds.tickMs);
  },
  { logsInput: true },
);
