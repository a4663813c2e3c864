/** Daemons crash or are restarted, and their guests stay. Nothing here allows a boot: the same one must continue. */
import { bounds } from '../../src/lib/bounds.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import type { SimNode } from './world.js';

function crash(drill: Drill, nodes: readonly SimNode[]): void {
  drill.fault();
  // The dirty log has ended with the daemon.
  drill.judge.expectIncremental(null);
  // Only a guest that executes input beside another one chooses other sequence numbers.
  if (drill.world.options.backups !== 'passive') drill.ledger.allowResets();
  for (const node of nodes) drill.world.killDaemon(node);
}

/** In any order. All are back before a majority gives up waiting for a silent member, and boots. */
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
  crash(drill, nodes);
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

export const daemonFaults = {
  'all daemons crash': allCrash,
  'daemons crash in turn': crashInTurn,
  'daemons crash again and again': crashLoop,
  'all daemons are restarted': allRestart,
  'only a stale guest outlives its daemon': staleOrphan,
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
