/** The replicas of an idle VM sleep, and the VM is as safe and as available as before. */
import t from 'tap';

import { bounds } from '../../src/lib/bounds.js';
import { scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import { mishaps } from './mishaps.js';
import { requestFrame } from './run.js';
import type { SimNode } from './world.js';

const otherEthertype = [0x88, 0xb6];

const sleeps = ({ engine }: SimNode): boolean =>
  engine!.pace.loadDetector.load === 'idle' && engine!.pace.restMs > bounds.tickMs;
const leaseMs = ({ engine }: SimNode): number => engine!.detection.waits.leaseMs;

function whenIdle(name: string, script: (drill: Drill, primary: SimNode) => Promise<boolean>): void {
  void t.test(name, async (t) => {
    for (const backups of ['passive', 'active'] as const) {
      const drill = new Drill(scriptedPlan(1, [], { backups }).world);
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
  return !lapsed && idleMs === bounds.idleLeaseMs && drill.alive.every((node) => leaseMs(node) < idleMs);
});

whenIdle('a stall of 120 ms causes no election', async (drill, primary) => {
  primary.paused = true;
  drill.fault();
  await drill.pass(120);
  primary.paused = false;
  return !(await drill.pass(500, () => primary.engine!.role !== 'primary'));
});

whenIdle(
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

whenIdle('a renewal of the in-sync set leaves the backups at their slow rate', async (drill, primary) => {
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
});
