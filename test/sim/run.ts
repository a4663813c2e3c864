/** One seeded run: a cluster under load and faults, then a time of peace in which it must serve again. */
import { safetyOf } from '../../src/consensus/safety.js';
import { assert } from '../../src/lib/assert.js';
import { Random } from '../../src/lib/random.js';
import { type BackupSetting, backupSettings, type ReleaseMode } from '../../src/lib/release-mode.js';
import { Checkers } from './checkers.js';
import { awaited, boot, describe, discard, guestRuns, isStale, sessionsOf, syncOpOf } from './engine.js';
import type { CheckpointCounts } from './native-simulation.js';
import { deployment, isDeploymentSeed, mixedReleases, otherTimes } from './settings.js';
import { type SimNode, stepNs, vmMac, World, type WorldOptions } from './world.js';

export interface RunResult extends CheckpointCounts {
  readonly seed: number;
  readonly members: number;
  readonly commits: number;
  readonly outputs: number;
  readonly views: number;
  readonly kills: number;
  /** State transfers that made a member whole, those of them with a common point, and those that were given up. */
  readonly syncs: number;
  readonly syncsBased: number;
  readonly syncsAbandoned: number;
  /** Guests that were to become copies and went on as what they were. */
  readonly restored: number;
  /** Copies that were compared with their source, byte by byte. */
  readonly copies: number;
  /** Logs that began anew, and members that were replaced. */
  readonly rebases: number;
  readonly replaced: number;
  /** Comparisons of two guests, and bytes that were flipped in one of them for that long. */
  readonly compared: number;
  readonly flips: number;
  /** Guests that ended by themselves, and members that were cut off while they filled another. */
  readonly ends: number;
  readonly cutsWhileFilling: number;
  /** Times that the only whole guest was out of reach. */
  readonly lastCopies: number;
  /** Changes of lease times that were taken over by all. */
  readonly timings: number;
  /** Guests that gave up for trouble of their hosts. */
  readonly frozen: number;
  /** Passive backups that were activated, and compared with their checkpoint. */
  readonly activations: number;
}

export type Totals = { -readonly [Key in Exclude<keyof RunResult, 'seed' | 'members'>]: number };

export function noResult(): Totals {
  return {
    commits: 0,
    outputs: 0,
    views: 0,
    kills: 0,
    syncs: 0,
    syncsBased: 0,
    syncsAbandoned: 0,
    restored: 0,
    copies: 0,
    rebases: 0,
    replaced: 0,
    compared: 0,
    flips: 0,
    ends: 0,
    cutsWhileFilling: 0,
    lastCopies: 0,
    timings: 0,
    frozen: 0,
    activations: 0,
    epochs: 0,
    notRunning: 0,
    tooLarge: 0,
    stalls: 0,
  };
}

export function addUp(total: Totals, result: RunResult): void {
  for (const key of Object.keys(total) as (keyof Totals)[]) total[key] += result[key];
}

export class SeedFailure extends Error {
  readonly seed: number;
  readonly trace: readonly string[];
  constructor(seed: number, cause: unknown, trace: readonly string[]) {
    super(`seed ${seed}: ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
    this.seed = seed;
    this.trace = [...trace];
  }
}

const stepsPerMs = 1e6 / stepNs;
const clientMac = [0x02, 0, 0, 0, 0, 1];

/** A request frame of the built-in service. */
export function requestFrame(id: number, bytes: number): Uint8Array {
  const frame = new Uint8Array(Math.max(18, bytes));
  frame.set(vmMac, 0);
  frame.set(clientMac, 6);
  frame.set([0x88, 0xb5], 12);
  new DataView(frame.buffer).setUint32(14, id, true);
  return frame;
}

interface Nemesis {
  /** Undo whatever is going on. */
  readonly undo: (() => void)[];
}

function releaseOf(seed: number): ReleaseMode {
  if (new Random(seed + 4_000_003).chance(0.3)) return 'synchronised';
  return new Random(seed + 5_000_003).chance(0.4) ? 'compared' : 'immediate';
}

type Modes = Pick<WorldOptions, 'release' | 'backups' | 'lan'>;

/** `backups`: instead of what the seed draws. */
export function modesOf(seed: number, release: ReleaseMode, backups?: BackupSetting): Modes {
  const choices = {
    immediate: ['active'],
    synchronised: ['active', 'passive'],
    compared: backupSettings,
  } as const;
  const allowed: readonly BackupSetting[] = choices[release];
  backups ??= new Random(seed + 8_000_003).pick(allowed);
  return { release: allowed.includes(backups) ? release : 'compared', backups };
}

/** Most seeds get the defaults of a new cluster, on one machine or on real hosts. The others get `modesOf`. */
export function mostlyDefaults(seed: number, release: ReleaseMode, backups?: BackupSetting): Modes {
  const random = new Random(seed + 10_000_019);
  const lan = random.pick(['flood', 'learn'] as const);
  return {
    lan,
    ...(backups === undefined && random.chance(0.6)
      ? { release: 'compared' }
      : modesOf(seed, release, backups)),
  };
}

/** A third of the seeds simulate README's deployment, unless `backups` is given. */
export function runSeed(seed: number, backups?: BackupSetting): Promise<RunResult> {
  const fixed = backups === undefined && isDeploymentSeed(seed) ? deployment : {};
  return runDrawnSeed(seed, backups, { ...fixed, ...mixedReleases(seed) });
}

/** The run that a seed draws, with the settings of `fixed`. */
export async function runDrawnSeed(
  seed: number,
  backups?: BackupSetting,
  fixed: Partial<WorldOptions> = {},
): Promise<RunResult> {
  const random = new Random(seed);
  const world = new World({
    members: random.chance(0.6) ? 3 : 5,
    seed: random.uint32(),
    durability: random.chance(0.8) ? 'disk' : 'memory',
    drift: 0.01,
    witness: random.chance(0.15),
    shortLogs: random.chance(0.5),
    ...mostlyDefaults(seed, releaseOf(seed), backups),
    ...fixed,
  });
  const { members } = world.options;
  const checkers = new Checkers(world);
  world.bootsAnew = () => checkers.expectBoot();
  // Of its own, so that the faults of a seed are the same with and without it.
  const curious = new Random(seed + 1_000_003);
  const fickle = new Random(seed + 3_000_003);
  const guestFaults = new Random(seed + 2_000_003);
  const unlucky = new Random(seed + 7_000_003);
  const hasty = new Random(seed + 6_000_003);
  const crashes = new Random(seed + 13_000_003);
  const nemesis: Nemesis = { undo: [] };
  let ends = 0;
  let cutsWhileFilling = 0;
  let lastCopies = 0;
  let request = 0;
  let kills = 0;
  let replaced = 0;
  try {
    if (world.options.backups !== 'active') await lateBackups(world, checkers, new Random(seed + 9_000_003));
    const faultSteps = 1200 * stepsPerMs;
    for (let i = 0; i < faultSteps; i++) {
      await world.step();
      checkers.check();
      if (random.chance(0.3)) inject(world, random, ++request);
      if (random.chance(0.012)) kills += disturb(world, checkers, random, nemesis);
      if (random.chance(0.004)) replaced += replace(world, random);
      if (curious.chance(0.02)) compare(world, checkers, curious);
      if (unlucky.chance(0.002)) trouble(world, unlucky);
      if (hasty.chance(0.002)) changeSafety(world, hasty);
      if (fickle.chance(0.003)) loseBootstrap(world, fickle);
      if (guestFaults.chance(0.001)) ends += endGuests(world, guestFaults);
      if (guestFaults.chance(0.015)) cutsWhileFilling += cutWhileFilling(world, guestFaults, nemesis);
      if (crashes.chance(0.0005)) kills += crashDaemons(world, checkers, crashes);
      if (i % 200 === 0) checkers.checkLogs();
    }
    if (guestFaults.chance(0.4)) lastCopies += await lastCopy(world, checkers, guestFaults, nemesis);
    heal(world, checkers, nemesis);
    const views = await awaitService(world, checkers, random, request);
    await awaitCopies(world, checkers);
    const outrun = new Random(seed + 14_000_003);
    if (world.options.shortLogs && outrun.chance(0.5) && (await outrunBackup(world, checkers, outrun))) {
      heal(world, checkers, nemesis);
      await awaitService(world, checkers, outrun, request + 1);
      await awaitCopies(world, checkers);
    }
    checkers.checkLogs();
    const { commits, outputs, copies, compared } = checkers;
    const { flips, rebases, restored } = world;
    const told = {
      commits,
      outputs,
      copies,
      compared,
      flips,
      rebases,
      restored,
      replaced,
      ends,
      cutsWhileFilling,
      lastCopies,
      activations: checkers.passive.activations,
      ...world.sim.checkpointCounts(),
      frozen: world.decisions.freeze,
      timings: Math.max(...world.nodes.map(({ engine }) => engine?.safety.state.count ?? 0)),
    };
    return { seed, members, views, kills, ...told, ...world.syncs() };
  } catch (error) {
    for (const node of world.nodes) world.log(`${node.id} ${describe(node)}`);
    throw new SeedFailure(seed, error, world.trace);
  } finally {
    world.close();
  }
}

/** Faults so mild that the stream goes on, while its backups leave the in-sync set and return. */
async function lateBackups(world: World, checkers: Checkers, random: Random): Promise<void> {
  for (let i = 0; i < 800 * stepsPerMs; i++) {
    await world.step();
    checkers.check();
    if (random.chance(0.2)) inject(world, random, 2e6 + i);
    const primary = world.nodes.find(({ seen }) => seen.gateOpen);
    if (primary === undefined || !random.chance(0.015)) continue;
    const backup = random.pick(world.nodes.filter((node) => node !== primary));
    const late = random.chance(0.7) ? backup : null;
    world.log(`pause only ${late?.id}`);
    for (const node of world.nodes) node.paused = node === late;
    if (random.chance(0.1) && world.runsGuest(backup.id)) void primary.engine?.vm.sync(backup.id);
    if (random.chance(0.05)) world.break(primary.id, backup.id, true);
  }
  for (const node of world.nodes) node.paused = false;
}

/**
 * Kills a backup, and sends more input than a short log retains. Random faults seldom last that long.
 * Returns false if there is no primary.
 */
async function outrunBackup(world: World, checkers: Checkers, random: Random): Promise<boolean> {
  const primary = world.nodes.find(({ seen }) => seen.gateOpen);
  if (primary === undefined) return false;
  world.kill(random.pick(world.nodes.filter((node) => node !== primary)), false);
  for (let i = 0; i < 400 * stepsPerMs; i++) {
    await world.step();
    checkers.check();
    if (random.chance(0.9)) inject(world, random, 3e6 + i);
  }
  return true;
}

/** The client's frame comes by every tap, or by most. */
function inject(world: World, random: Random, id: number): void {
  // Short logs are full of long frames, so that they run over.
  const long = random.chance(world.options.shortLogs ? 0.8 : 0.05);
  const frame = requestFrame(id, 18 + random.below(long ? 1400 : 100));
  for (const node of world.nodes) {
    if (node.alive && random.chance(0.97)) world.sim.inject(node.id, frame);
  }
}

function disturb(world: World, checkers: Checkers, random: Random, nemesis: Nemesis): number {
  const alive = world.nodes.filter((node) => node.alive);
  const dead = world.nodes.filter((node) => !node.alive);
  switch (random.below(14)) {
    case 0:
    case 1: {
      if (alive.length <= 1) return 0;
      world.kill(random.pick(alive), random.chance(0.5));
      return 1;
    }
    case 2:
    case 3: {
      if (dead.length === 0) return 0;
      restart(world, checkers, random.pick(dead));
      return 0;
    }
    case 4: {
      const node = random.pick(alive);
      if (node.paused) return 0;
      node.paused = true;
      world.log(`pause ${node.id}`);
      nemesis.undo.push(() => {
        node.paused = false;
      });
      return 0;
    }
    case 5: {
      for (const undo of nemesis.undo.splice(0)) undo();
      return 0;
    }
    case 6: {
      const from = random.pick(world.nodes);
      for (const to of world.nodes) if (to !== from) partition(world, random, nemesis, from, to);
      return 0;
    }
    case 7: {
      const [from, to] = [random.pick(world.nodes), random.pick(world.nodes)];
      if (from !== to && from.alive && to.alive) world.break(from.id, to.id, random.chance(0.7));
      return 0;
    }
    case 8: {
      const primary = alive.find((node) => node.engine?.role === 'primary' && !node.paused);
      if (primary === undefined) return 0;
      const to = random.chance(0.5) ? null : random.pick(world.nodes).id;
      world.log(`transfer from ${primary.id} to ${to ?? 'any'}`);
      void primary.engine
        ?.transferLeadership(to)
        .then(({ ok, reason }) => world.log(`transfer: ${ok} ${reason}`));
      return 0;
    }
    case 9:
    case 10:
    case 11: {
      const primary = alive.find((node) => node.engine?.role === 'primary' && !node.paused);
      if (primary === undefined) return 0;
      // One that is a copy already has a common point with its source.
      const copies = alive.filter((node) => syncOpOf(node) !== 0);
      const to = random.pick(copies.length > 0 && random.chance(0.6) ? copies : alive);
      if (to === primary || !world.runsGuest(to.id)) return 0;
      world.log(`sync from ${primary.id} to ${to.id}`);
      void primary.engine?.vm.sync(to.id).then((record) => world.log(`sync: ${record?.ok} ${record?.why}`));
      return 0;
    }
    case 12: {
      const node = random.pick(alive);
      const clear = world.blockInbox(node);
      if (clear !== null) nemesis.undo.push(clear);
      return 0;
    }
    default: {
      world.deliveryChance = 0.3 + random.float() * 0.69;
      world.tearChance = random.float() * 0.1;
      for (const node of world.nodes) node.diskSpeed = 0.1 + random.float() * 0.9;
      return 0;
    }
  }
}

/** One daemon, or all. Each is started again at once, and finds its guest. */
function crashDaemons(world: World, checkers: Checkers, random: Random): number {
  const alive = world.nodes.filter((node) => node.alive);
  if (alive.length === 0) return 0;
  const dying = random.chance(0.3) ? alive : [random.pick(alive)];
  for (const node of dying) world.killDaemon(node);
  for (const node of dying) restart(world, checkers, node);
  return dying.length;
}

/** As old as anything that a dead member has said, or that is waited for in its name, can be. */
const forgottenMs = 300;

/**
 * What `falcon member replace` does: while a primary serves, an empty host takes the place of a dead member. It is not done
 * while others stand still, which may hold a vote of the dead one that counts when they go on, nor while others lack what
 * they have acknowledged: that would be more losses at once than are promised to be survived.
 */
function replace(world: World, random: Random): number {
  const forgotten = world.nowNs - forgottenMs * 1e6;
  const dead = world.nodes.filter((node) => !node.alive && node.diedAtNs < forgotten);
  const whole = world.nodes.every((node) => dead.includes(node) || !(node.hard.recovering || node.paused));
  const node = random.pick(dead.length === 0 ? world.nodes : dead);
  if (!whole || !dead.includes(node) || dead.some((other) => other !== node && other.hard.recovering))
    return 0;
  const primary = world.nodes.find((other) => other.alive && other.engine?.core.status.phase === 'leading');
  if (primary === undefined) return 0;
  if (world.nodes.some(({ engine }) => (engine?.safety.state.next ?? null) !== null)) return 0;
  world.replace(node, primary);
  return 1;
}

/** The primary compares its guest with another's. */
function compare(world: World, checkers: Checkers, random: Random): void {
  const alive = world.nodes.filter((node) => node.alive && !node.paused);
  const primary = alive.find((node) => node.engine?.role === 'primary');
  const to = random.pick(world.nodes);
  if (primary === undefined || to === primary || !world.runsGuest(to.id)) return;
  void sessionsOf(primary)
    ?.verify(to.id)
    .then((outcome) => {
      world.log(`verify from ${primary.id} to ${to.id}: ${JSON.stringify(outcome)}`);
      if (outcome !== null && 'findings' in outcome) world.judge(() => checkers.comparison(primary, outcome));
    });
}

/** What `falcon reload` asks for. */
function changeSafety(world: World, random: Random): void {
  const timing = random.pick(otherTimes);
  const primary = world.nodes.find((node) => node.engine?.role === 'primary' && !node.paused);
  const now = primary?.engine?.safety.state.inForce.durability ?? 'disk';
  const durability = random.chance(0.3) ? (now === 'disk' ? 'memory' : 'disk') : now;
  const missing = primary?.engine?.safety.ask(safetyOf({ timing, durability }));
  const what = `lease of ${timing.leaseMs} ms and durability ${durability}`;
  world.log(`${what} asked of ${primary?.id}, without ${missing?.join(', ')}`);
}

/** A host has trouble, or a guest; now and then all have the same. Somebody looks at what was frozen, and lets it go. */
function trouble(world: World, random: Random): void {
  const struck = random.chance(0.2) ? world.nodes : [random.pick(world.nodes)];
  const scope = random.pick(['host', 'host', 'guest', 'service'] as const);
  const severity = scope === 'guest' ? 'fatal' : random.pick(['corrected', 'recoverable', 'fatal'] as const);
  for (const node of struck.filter(({ alive, paused }) => alive && !paused)) {
    world.log(`${severity} trouble of the ${scope} on ${node.id}`);
    const detail = 'made by the nemesis';
    node.engine?.vm.guard.observe(world.localNs(node) / 1e6, {
      source: scope === 'guest' ? 'QEMU' : 'nemesis',
      scope,
      severity,
      detail,
    });
  }
  if (random.chance(0.3)) discard(random.pick(world.nodes));
}

/** Between two members or all of them, while the fabric stays as it is. */
function loseBootstrap(world: World, random: Random): void {
  const all = random.chance(0.5);
  const [one, other] = [random.pick(world.nodes).id, random.pick(world.nodes).id];
  const forMs = 1 + random.below(800);
  for (const { id: a } of world.nodes) {
    for (const { id: b } of world.nodes.slice(a + 1)) {
      if (!all && !(a === Math.min(one, other) && b === Math.max(one, other))) continue;
      world.loseBootstrap(a, b, forMs, random.chance(0.8) ? [a, b] : [random.pick([a, b])]);
    }
  }
}

/** One guest ends by itself; or all do, as when somebody inside has shut the machine down. */
function endGuests(world: World, random: Random): number {
  const running = world.nodes.filter((node) => node.alive && !node.paused && guestRuns(node));
  if (running.length === 0) return 0;
  const ending = random.chance(0.5) ? running : [random.pick(running)];
  world.log(`the guests of ${ending.map((node) => node.id).join(', ')} end by themselves`);
  return ending.filter((node) => node.guest?.endByItself() === true).length;
}

/** For longer than anybody waits for others when it loses nothing. */
const outOfReachMs = 900;

/**
 * Somebody is out of reach with a whole guest, and all others lose theirs: by themselves, or because each is restarted. Once
 * it can be reached again the VM goes on there.
 */
async function lastCopy(world: World, checkers: Checkers, random: Random, nemesis: Nemesis): Promise<number> {
  const pass = async (ms: number): Promise<void> => {
    for (let i = 0; i < ms * stepsPerMs; i++) {
      await world.step();
      checkers.check();
      if (i % 50 === 0) inject(world, random, 1e6 + i);
    }
  };
  heal(world, checkers, nemesis);
  await pass(outOfReachMs);
  const holder = world.nodes.find((node) => node.engine?.role === 'primary' && guestRuns(node));
  if (holder === undefined) return 0;
  world.log(`${holder.id} is unreachable with the last guest`);
  for (const other of world.nodes) {
    if (other === holder) continue;
    for (const [from, to] of [
      [holder.id, other.id],
      [other.id, holder.id],
    ] as const) {
      world.cut(from, to, true);
      nemesis.undo.push(() => world.cut(from, to, false));
    }
    if (random.chance(0.5) && other.guest?.endByItself() === true) continue;
    world.kill(other, false);
    restart(world, checkers, other);
  }
  await pass(outOfReachMs);
  return 1;
}

/** The one that fills another's guest is out of everybody's reach, perhaps with the only whole copy. */
function cutWhileFilling(world: World, random: Random, nemesis: Nemesis): number {
  const source = world.nodes.find((node) => node.alive && sessionsOf(node)?.sending != null);
  if (source === undefined || !random.chance(0.2)) return 0;
  let cuts = 0;
  for (const other of world.nodes) {
    for (const [from, to] of [
      [source.id, other.id],
      [other.id, source.id],
    ] as const) {
      if (from === to || world.isCut(from, to)) continue;
      cuts++;
      world.cut(from, to, true);
      nemesis.undo.push(() => world.cut(from, to, false));
    }
  }
  return cuts === 0 ? 0 : 1;
}

/** Both ways, or one way only. */
function partition(world: World, random: Random, nemesis: Nemesis, from: SimNode, to: SimNode): void {
  const directions = random.chance(0.5)
    ? [
        [from, to],
        [to, from],
      ]
    : [random.chance(0.5) ? [from, to] : [to, from]];
  for (const [a, b] of directions) {
    if (world.isCut(a!.id, b!.id)) continue;
    world.cut(a!.id, b!.id, true);
    nemesis.undo.push(() => world.cut(a!.id, b!.id, false));
  }
}

function restart(world: World, checkers: Checkers, node: SimNode): void {
  checkers.restarted(node);
  world.start(node);
}

function heal(world: World, checkers: Checkers, nemesis: Nemesis): void {
  world.log('peace');
  for (const undo of nemesis.undo.splice(0)) undo();
  for (const node of world.nodes) {
    node.paused = false;
    node.diskSpeed = 0.9;
    if (!node.alive) restart(world, checkers, node);
    discard(node);
  }
  world.deliveryChance = 0.98;
  world.tearChance = 0.01;
}

/** Every member that can run the guest is made a whole copy, or the cluster was lost. */
async function awaitCopies(world: World, checkers: Checkers): Promise<void> {
  const boundMs = 8000;
  const lost = world.nodes.filter((node) => node.hard.recovering).length > (world.nodes.length - 1) / 2;
  const without = (): SimNode[] => world.nodes.filter((node) => world.runsGuest(node.id) && !guestRuns(node));
  for (let i = 0; i < boundMs * stepsPerMs && without().length > 0; i++) {
    await world.step();
    // An operator has seen what gave up last.
    if (i === 1000 * stepsPerMs) world.nodes.forEach(discard);
    checkers.check();
  }
  const missing = without().map((node) => node.id);
  assert(
    lost || missing.length === 0,
    `no copy of the guest on ${missing.join(', ')} after ${boundMs} ms of peace`,
  );
}

/** So long an operator looks on, and then again. */
const operatorMs = 1500;

/**
 * `falcon boot`: the in-sync guests are gone, or of a log that nobody can continue. All else must mend itself.
 */
function giveUpWhatCannotGoOn(world: World, checkers: Checkers): void {
  for (const node of world.nodes) {
    const members = awaited(node);
    const isApart = (id: number): boolean => node.engine?.core.status.apart.includes(id) === true;
    const inSync = (one: SimNode): boolean =>
      guestRuns(one) && !isStale(one) && (checkers.outputRule?.isIn(one) ?? true);
    const onlyStale =
      world.nodes.some(guestRuns) && world.nodes.every((one) => !inSync(one) || isApart(one.id));
    if (members.length === 0 || !(members.every(isApart) || onlyStale)) continue;
    world.log(`an operator gives up the guests of ${members.join(', ')}`);
    for (const member of members) checkers.giveUp(member);
    assert(boot(node, null) === null, `${node.id} waits for others than it says`);
  }
}

/** A request that is repeated as a client would must be answered in bounded time. */
async function awaitService(
  world: World,
  checkers: Checkers,
  random: Random,
  request: number,
): Promise<number> {
  // Memory durability cannot come back by itself from the loss of a majority: that needs an operator.
  const lost = world.nodes.filter((node) => node.hard.recovering).length > (world.nodes.length - 1) / 2;
  const boundMs = 6000;
  const probe = request + 1000;
  for (let i = 0; i < boundMs * stepsPerMs; i++) {
    await world.step();
    checkers.check();
    if (i % (40 * stepsPerMs) === 0) inject(world, random, probe);
    if (i > 0 && i % (operatorMs * stepsPerMs) === 0) giveUpWhatCannotGoOn(world, checkers);
    if (checkers.answered.has(probe)) {
      const primary = world.nodes.find(
        (node) => node.engine?.role === 'primary' && world.sim.mayRelease(node.id, world.localNs(node)),
      );
      if (primary !== undefined) checkers.nothingForgotten(primary);
      return Math.max(...world.nodes.map((node) => node.hard.view));
    }
  }
  assert(lost, `no answer within ${boundMs} ms of peace`);
  return Math.max(...world.nodes.map((node) => node.hard.view));
}
