/** Planned work on a protected VM, in the steps that the CLI takes. None of it may cost protection. */
import { assert } from '../../src/lib/assert.js';
import { bounds } from '../../src/lib/bounds.js';
import { mebibyte } from '../../src/lib/disks.js';
import type { Drill } from './drill.js';
import * as engine from './engine.js';
import { scrubSound } from './rot.js';
import { otherTimes, overshootPages, stagedPages, watchfulGuard } from './settings.js';
import type { SimNode } from './world.js';

const triesMax = 20;
const retryMs = 50;

/** Repeats a request to the primary until it succeeds. */
async function ask(
  drill: Drill,
  what: string,
  request: (primary: SimNode) => Promise<boolean>,
): Promise<void> {
  for (let tries = 0; tries < triesMax; tries++) {
    if (await drill.answer(what, request(await drill.primary()))) return;
    await drill.pass(retryMs);
  }
  assert(false, `${what} fails ${triesMax} times`);
}

async function transfer(drill: Drill): Promise<void> {
  const { random } = drill;
  await ask(drill, 'transfer-leader', (primary) =>
    engine.transfer(primary, random.chance(0.5) ? null : random.pick(drill.backups).id),
  );
}

async function sync(drill: Drill, reason: 'operator' | 'mended', node?: SimNode): Promise<void> {
  if (reason !== 'operator') drill.judge.expectIncremental(null);
  await ask(drill, `sync (${reason})`, async (primary) => {
    const record = await engine.sync(primary, (node ?? drill.random.pick(drill.backups)).id, reason);
    return record?.ok === true;
  });
}

async function verify(drill: Drill): Promise<void> {
  await ask(drill, 'verify', async (primary) => {
    const record = await engine.verify(primary, drill.random.pick(drill.backups).id);
    if (record !== null) drill.checkers.comparison(primary, record);
    return record?.ok === true;
  });
}

/** Moves the protection to other members. */
async function relieve(drill: Drill, node: SimNode): Promise<void> {
  await drill.until(`${node.id} is still needed`, () => {
    engine.reserve(node);
    const { server } = drill.judge;
    return server !== null && engine.verdictOf(server)?.members[node.id]?.neededFor === null;
  });
}

async function backup(drill: Drill): Promise<void> {
  const node = drill.random.pick(drill.backups);
  const flushed = new Map(drill.ledger.acknowledged);
  await relieve(drill, node);
  await sync(drill, 'operator', node);
  drill.judge.checkBackup(node, flushed);
  await drill.pass(drill.random.chance(0.1) ? 1300 : 100);
}

async function resize(drill: Drill): Promise<void> {
  const sizeMiB = drill.ledger.diskMiB + 1;
  await ask(drill, 'disk resize', (primary) => engine.growDisk(primary, sizeMiB));
  await drill.until('the disk does not grow', () =>
    drill.hosts.every(({ guest }) => guest?.disks[0]?.bytes === sizeMiB * mebibyte),
  );
  drill.ledger.diskMiB = sizeMiB;
}

async function reload(drill: Drill): Promise<void> {
  const timing = drill.random.pick(otherTimes);
  await ask(drill, 'reload', (primary) => Promise.resolve(engine.reload(primary, timing)));
}

/** `falcon down --node`. */
export async function stopMember(drill: Drill, node: SimNode): Promise<void> {
  if (engine.isPrimary(node)) await transfer(drill);
  await relieve(drill, node);
  // One guest cannot be in sync with another.
  if (drill.hosts.length === 2 && drill.hosts.includes(node)) drill.judge.expectProtection(null);
  await drill.stop(node);
}

async function restart(drill: Drill): Promise<void> {
  await stopMember(drill, drill.random.pick(drill.alive));
  await drill.pass(drill.random.below(drill.random.chance(0.1) ? 1300 : 100));
  drill.startAll();
}

/** `falcon down`. */
export async function down(drill: Drill): Promise<void> {
  drill.judge.expectProtection(null);
  drill.judge.allowBoot();
  const graceMs = drill.random.pick([0, 30, 1000]);
  drill.world.onOrder(null);
  await ask(drill, 'power', (primary) => engine.power(primary, 'down', graceMs));
  await untilOff(drill);
  drill.judge.requireBoot();
  if (drill.random.chance(0.5)) return drill.stop(...drill.alive);
  while (drill.alive.length > 0) await drill.stop(drill.random.pick(drill.alive));
}

/** Returns the primary that reports the VM as stopped. */
export async function untilOff(drill: Drill): Promise<SimNode> {
  const primary = (): SimNode | undefined =>
    drill.alive.find(
      (node) =>
        engine.isPrimary(node) && engine.verdictOf(node)?.outage === 'stopped' && !engine.syncsDisks(node),
    );
  await drill.until('the VM is not off', () => primary() !== undefined);
  return primary()!;
}

/** An empty host takes the place of a dead member. */
export async function replaceMember(drill: Drill, node: SimNode): Promise<void> {
  const incarnation = Math.floor(drill.nowMs);
  await ask(drill, 'member replace', (primary) => engine.replaceMember(primary, node.id, incarnation));
  drill.world.replace(node, await drill.primary());
}

/** `falcon boot --from`, once the VM says that it waits. */
export async function bootFrom(drill: Drill, candidates: readonly SimNode[]): Promise<void> {
  await drill.until('falcon boot is not accepted', () => {
    const primary = drill.alive.find((node) => engine.awaited(node).length > 0);
    const from = drill.random.pick(candidates);
    if (primary === undefined || engine.boot(primary, from.id) !== null) return false;
    drill.world.log(`an operator boots from ${from.id}`);
    drill.judge.operatorChose(from);
    return true;
  });
}

/** A client waits for longer than the guard's patience, and nobody else asks. */
async function longRequest(drill: Drill): Promise<void> {
  const { ledger } = drill;
  ledger.quiet = true;
  await drill.until('clients are not served', () => ledger.idle);
  ledger.block();
  await drill.pass(2 * watchfulGuard.silentMs);
}

/** Load is no failure: checkpoints take longer than output would wait for a backup that has failed. */
async function slowBackups(drill: Drill): Promise<void> {
  const ms = bounds.releaseAloneMs + 200;
  for (const { guest } of drill.backups) guest?.delayCommands(ms);
  await drill.pass(ms);
}

/** The first burst stalls a guest that is streamed, the second exceeds the budget, and the third is too large for a checkpoint. */
async function writeBursts(drill: Drill): Promise<void> {
  for (const pages of [stagedPages / 2, stagedPages, stagedPages + overshootPages]) {
    await drill.until('the guest does not run', () => drill.judge.server?.guest?.running === true);
    drill.world.sim.writeBurst(drill.judge.server!.id, pages);
    await drill.served();
  }
}

export const operations = {
  load: async (drill) => {
    await drill.pass(100);
  },
  'long request': longRequest,
  'slow backups': slowBackups,
  transfer,
  sync: (drill) => sync(drill, 'operator'),
  'sync --whole': (drill) => sync(drill, 'mended'),
  verify,
  'verify --disks': scrubSound,
  backup,
  'disk resize': resize,
  reload,
  restart,
  'write bursts': writeBursts,
} as const satisfies Record<string, (drill: Drill) => Promise<void>>;
