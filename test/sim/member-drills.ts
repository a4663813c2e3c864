/** A VM with a disk grows, shrinks and is recovered under client load, in the steps that the CLI takes. */
import { type MemberChange, memberNamed } from '../../src/consensus/membership.js';
import { advanceRecovery } from '../../src/engine/recovery.js';
import { ReplicatedValue } from '../../src/engine/members/replicated-value.js';
import { SharedMembership } from '../../src/engine/members/shared-membership.js';
import { assert } from '../../src/lib/assert.js';
import { Random } from '../../src/lib/random.js';
import { compareVersions, isMembership } from '../../src/wire/membership.js';
import { Drill } from './drill.js';
import * as engine from './engine.js';
import { spy } from './events.js';
import { changeMembers, seatMember } from './members.js';
import { killAny, killTolerated } from './mishaps.js';
import { mostlyDefaults, SeedFailure } from './run.js';
import type { SimNode, WorldOptions } from './world.js';

const triesMax = 20;

/** Runs `script` on a VM that serves on `founders` of five hosts. Errors: SeedFailure. */
export async function withMembers(
  seed: number,
  founders: number,
  script: (drill: Drill) => Promise<void>,
  changes: Partial<WorldOptions> = {},
): Promise<void> {
  const random = new Random(seed);
  const drill = new Drill({
    ...{ members: 5, founders, seed, durability: 'disk', drift: 0.01, witness: false },
    shortLogs: random.chance(0.5),
    ...mostlyDefaults(seed, random.chance(0.75) ? 'compared' : 'synchronised'),
    ...changes,
  });
  const { world, ledger } = drill;
  try {
    world.log(JSON.stringify(world.options));
    ledger.drawnShare = random.pick([0, 0.3, 0.6]);
    ledger.quiet = true;
    await drill.until('the VM does not boot', () => drill.judge.server !== null);
    await drill.recover();
    await script(drill);
  } catch (error) {
    for (const node of world.nodes) world.log(`${node.id} ${engine.describe(node)}`);
    throw new SeedFailure(seed, error, world.trace);
  } finally {
    world.close();
  }
}

/** Repeats the request until a primary has confirmed the change, and returns that primary. */
async function confirm(
  drill: Drill,
  change: MemberChange,
  before?: (primary: SimNode) => Promise<void>,
): Promise<SimNode> {
  for (let tries = 0; tries < triesMax; tries++) {
    await before?.(await drill.primary());
    const primary = await drill.primary();
    const outcome = await drill.answer(`member ${change.type}`, changeMembers(primary, change));
    drill.world.log(`member ${change.type}: ${JSON.stringify(outcome)}`);
    if (outcome === 'done') return primary;
    await drill.pass(50);
  }
  assert(false, `member ${change.type} fails ${triesMax} times`);
}

export async function addMember(drill: Drill, name: string): Promise<void> {
  const { world } = drill;
  const primary = await confirm(drill, { type: 'add', member: { name, witness: false, host: {} } });
  if (!world.seated.some(({ seat }) => seat.name === name)) seatMember(world, primary, name);
  drill.startAll();
  await drill.until(`${name} is not promoted`, () =>
    drill.alive.every(({ seat }) => memberNamed(seat.membership, name)?.role === 'voter'),
  );
}

/** The removed host runs on, as one would that the operator cannot reach. */
export async function removeMember(drill: Drill, node: SimNode): Promise<void> {
  await confirm(drill, { type: 'remove', name: node.seat.name }, async (primary) => {
    if (primary === node) await drill.answer('transfer-leader', engine.transfer(primary, null));
    if (node.alive) engine.reserve(node);
  });
  node.seat.taken = false;
  drill.checkers.removed(node);
}

/** An operation on the membership takes at most so many steps: proposals, and members that learn of one. */
export const stepsMax = { add: 16, remove: 12 } as const;

/** Hosts die at the `step`th step of the operation, or after its last. Then they come back, and it is run again. */
export async function withDeaths(
  drill: Drill,
  operation: () => Promise<void>,
  step: number,
  deaths: 'tolerated' | 'any',
): Promise<void> {
  let steps = 0;
  const count = (next: unknown, current: unknown): void => {
    if (isMembership(next) && isMembership(current) && compareVersions(next, current) > 0) steps++;
  };
  const hooks = [
    spy(SharedMembership.prototype, 'propose', ({ current }, next) => count(next, current)),
    spy(ReplicatedValue.prototype, 'learn', ({ stored }, next) => count(next, stored)),
  ];
  try {
    await drill.interrupt(operation, () => steps >= step);
  } finally {
    for (const takeOut of hooks) takeOut();
  }
  drill.world.log(`${deaths} deaths at step ${steps}`);
  await (deaths === 'any' ? killAny(drill) : killTolerated(drill));
  drill.startAll();
  await operation();
  await drill.recover();
}

/** All hosts but one backup die for good, and the VM continues from that one. */
export async function recoverFrom(drill: Drill, survivor: SimNode): Promise<void> {
  for (const node of drill.alive) if (node !== survivor) drill.killSilently(node);
  for (const node of drill.world.nodes) node.seat.taken = node === survivor;
  await drill.pass(500);
  await drill.until('the recovery does not end', () => {
    const step = advanceRecovery(survivor.engine!);
    assert(typeof step === 'string', `the recovery is refused: ${JSON.stringify(step)}`);
    return step === 'done';
  });
}
