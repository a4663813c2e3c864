/** Storage or links are slow on all hosts. With the daemon's own deadlines the VM serves, moves and fails over, and never boots again. */
import t from 'tap';

import type { Slowdown } from '../../src/api/admin/status.js';
import { slowdownsOf } from '../../src/daemon/observe/slowdowns.js';
import { assert } from '../../src/lib/assert.js';
import { scriptedPlan } from './drill-run.js';
import { Drill } from './drill.js';
import { describe, sync, transfer, verdictOf } from './engine.js';
import type { World, WorldOptions } from './world.js';

export interface Slowness {
  readonly fsyncMs?: number;
  readonly roundTripMs?: number;
  /** Else it sets in while the VM serves. */
  readonly fromStart?: boolean;
  /** Without the resync and the transfer, which take long to simulate. */
  readonly failoverOnly?: boolean;
}

const traceLines = 80;

function slowDown(world: World, { fsyncMs = 0, roundTripMs = 0 }: Slowness): void {
  for (const node of world.nodes) {
    world.setFsync(node, fsyncMs);
    for (const peer of world.nodes)
      if (peer !== node && roundTripMs > 0) world.setLinkDelay(node.id, peer.id, roundTripMs / 2);
  }
}

function viewOf({ alive }: Drill): number {
  return Math.max(...alive.map(({ hard }) => hard.view));
}

async function serveSlowly(drill: Drill, slowness: Slowness): Promise<void> {
  const { world, judge, ledger } = drill;
  const { fsyncMs = 0, roundTripMs = 0, fromStart = false } = slowness;
  const isNamed = (code: Slowdown['code']): boolean =>
    drill.alive.some(({ engine }) => slowdownsOf(engine!).some((one) => one.code === code));
  const isSettled = (): boolean =>
    judge.server !== null &&
    verdictOf(judge.server)?.members.every(({ standing }) => ['in-sync', 'witness'].includes(standing)) ===
      true;

  drill.patienceMs += 40 * (fsyncMs + roundTripMs);
  if (fromStart) slowDown(world, slowness);
  ledger.quiet = true;
  await drill.until('the VM does not boot', isSettled);
  await drill.recover();

  const first = viewOf(drill);
  slowDown(world, slowness);
  await drill.served();
  ledger.quiet = true;
  if (fsyncMs > 0) await drill.until('slow storage is not named', () => isNamed('STORAGE_SLOW'));
  if (roundTripMs > 0) await drill.until('slow links are not named', () => isNamed('LINK_SLOW'));
  assert(viewOf(drill) === first, 'slowness has caused an election');
}

async function operate(drill: Drill): Promise<void> {
  const first = viewOf(drill);
  const resync = await drill.answer(
    'a resync',
    sync(await drill.primary(), drill.backups[0]!.id, 'operator'),
  );
  assert(resync?.ok === true, `the resync has failed: ${resync?.why}`);
  await drill.recover();
  assert(await drill.answer('a transfer', transfer(await drill.primary(), null)), 'the transfer has failed');
  await drill.recover();
  assert(viewOf(drill) === first + 1, `the transfer took ${viewOf(drill) - first} elections`);
}

async function failOver(drill: Drill): Promise<void> {
  const first = viewOf(drill);
  drill.killSilently(await drill.primary());
  await drill.until('no backup takes over', () => drill.judge.server?.alive === true);
  await drill.served();
  drill.judge.checkRecords(await drill.primary());
  // A winner without an in-sync guest transfers leadership.
  assert(viewOf(drill) <= first + 2, `the failover took ${viewOf(drill) - first} elections`);
}

export function testSlowness(seed: number, slowness: Slowness, layout: Partial<WorldOptions> = {}): void {
  void t.test(JSON.stringify({ seed, ...slowness, ...layout }), async (t) => {
    const drill = new Drill(scriptedPlan(seed, [], { ...layout, productionTiming: true }).world);
    const { world } = drill;
    t.teardown(() => world.close());
    try {
      await serveSlowly(drill, slowness);
      if (slowness.failoverOnly !== true) await operate(drill);
      await failOver(drill);
    } catch (error) {
      for (const node of world.nodes) world.log(`${node.id} ${describe(node)}`);
      t.comment(world.trace.slice(-traceLines).join('\n'));
      throw error;
    }
    t.ok(drill.ledger.acknowledged.size > 0, 'the same boot serves, with all acknowledged records');
  });
}
