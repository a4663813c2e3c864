/**
 * The random operator. It draws actions without replacement, with a shared cause as every third step, and it kills
 * or reboots hosts when the primary's verdict tolerates that. The seed fixes the plan; the timing of real processes varies.
 */
import { mkdir, rm } from 'node:fs/promises';

import { assert } from '../../src/lib/assert.js';
import { Random } from '../../src/lib/random.js';
import { monotonicMs } from '../../src/lib/time.js';
import { onlyWaitingAction, rebootAction, verifyDisksAction } from './actions.js';
import { backupFsyncAction, failStarts, shutDownHost } from './host-reboots.js';
import { limits } from './limits.js';
import type { Options } from './options.js';
import { overlapAction } from './overlaps.js';
import { StepAborted } from './run-state.js';
import { sharedCauseActions } from './shared-causes.js';
import type { Action, Step, Testbed } from './step.js';

interface Death {
  readonly role: 'primary' | 'backup';
  /** From when the action's first command has loaded. */
  readonly afterMs: number;
  /** The host never returns, and an empty one replaces it. */
  readonly permanent: boolean;
  /** The host reboots in an orderly way, right after the action. */
  readonly orderly?: true;
  /** Before its daemon starts again. Absent: none. */
  readonly failedStarts?: number;
}

interface Plan {
  readonly action: Action;
  readonly death: Death | null;
  /** Runs while a member is stopped or dead. */
  readonly meanwhile: Action | null;
}

/**
 * Even the shortest run has a failover in the middle of a command, a reboot of the guest, commands beside waiting
 * clients, two commands that overlap, and a reboot of the primary's host after a fault.
 */
const opening: readonly Plan[] = [
  { action: verifyDisksAction, death: { role: 'primary', afterMs: 200, permanent: false }, meanwhile: null },
  { action: rebootAction, death: null, meanwhile: null },
  { action: onlyWaitingAction, death: null, meanwhile: null },
  { action: overlapAction, death: null, meanwhile: null },
  {
    action: backupFsyncAction,
    death: { role: 'primary', afterMs: 0, permanent: false, orderly: true, failedStarts: 2 },
    meanwhile: null,
  },
];

export async function operate(bed: Testbed, options: Options): Promise<void> {
  const random = new Random(options.seed);
  const endMs = monotonicMs() + options.seconds * 1000;
  for (const plan of opening)
    if (options.actions.includes(plan.action)) await carryOut(bed, plan, random.fork());
  for (const plan of plans(options.actions, random.fork())) {
    if (monotonicMs() >= endMs) break;
    await carryOut(bed, plan, random.fork());
  }
  await perform(bed, verifyDisksAction, random);
  await bed.clients.audit();
}

function* plans(actions: readonly Action[], random: Random): Generator<Plan> {
  const degraded = actions.filter(({ worksDegraded }) => worksDegraded);
  const shared = deal(
    actions.filter((one) => sharedCauseActions.includes(one)),
    random,
  );
  const others = deal(
    actions.filter((one) => !sharedCauseActions.includes(one)),
    random,
  );
  for (let count = 0; ; count++) {
    const { value: action } = (count % 3 === 0 ? shared : others).next();
    if (action === undefined) continue;
    yield {
      action,
      death: random.chance(0.5) ? drawDeath(random) : null,
      meanwhile: degraded.length > 0 && random.chance(0.5) ? random.pick(degraded) : null,
    };
  }
}

/** Each once before any comes twice. It ends only if there are none. */
function* deal(actions: readonly Action[], random: Random): Generator<Action, undefined> {
  while (actions.length > 0) {
    const deck = [...actions];
    while (deck.length > 0) yield* deck.splice(random.below(deck.length), 1);
  }
}

function drawDeath(random: Random): Death {
  return {
    role: random.chance(0.6) ? 'primary' : 'backup',
    // Most commands take under a second; those that read a disk take many.
    afterMs: random.below(random.pick([100, 500, 3000])),
    permanent: random.chance(0.2),
    ...(random.chance(0.4) && { orderly: true }),
    failedStarts: random.chance(0.3) ? 1 + random.below(limits.failedStartsMax) : 0,
  };
}

async function carryOut(bed: Testbed, plan: Plan, random: Random): Promise<void> {
  const { action, death } = plan;
  const { cluster, clients, run } = bed;
  const bootId = run.checker.bootId;
  // Beside a witness there is one backup, which most commands work on.
  if (death === null || death.orderly || action.lowersTolerance || cluster.witness !== null) {
    await perform(bed, action, random);
    if (cluster.absent !== null) await sitOutAbsence(bed, plan.meanwhile, null, random);
    if (death !== null) await killHost(bed, death, random);
    await action.repair?.(bed);
    if (death !== null) await sitOutAbsence(bed, plan.meanwhile, death, random);
  } else {
    const completed = await performUnderDeath(bed, action, death, random);
    await sitOutAbsence(bed, plan.meanwhile, death, random);
    // An interrupted operation must complete when it is run again.
    if (!completed) await perform(bed, action, random);
  }
  await clients.progress();
  // A lost write stays lost, so the slow audit can wait for the next boot or the end of the run.
  await (run.checker.bootId === bootId ? clients.checkContinuity() : clients.audit());
}

async function beginStep(bed: Testbed, action: Action, random: Random): Promise<Step> {
  await rm(bed.scratch, { recursive: true, force: true });
  await mkdir(bed.scratch, { mode: 0o700 });
  const primary = await bed.cluster.settled();
  const { guests, absent } = bed.cluster;
  bed.run.checker.commandsBegan();
  bed.run.announce(absent === null ? action.name : `${action.name}, without ${absent}`);
  const someBackup = random.pick(guests.filter((node) => node !== primary.node));
  const someMember = random.pick([primary.node, someBackup]);
  return { ...bed, random: random.fork(), primary, someBackup, someMember };
}

async function perform(bed: Testbed, action: Action, random: Random): Promise<void> {
  await action.perform(await beginStep(bed, action, random));
  await bed.clients.progress();
}

/** Returns whether the action completed all the same. */
async function performUnderDeath(
  bed: Testbed,
  action: Action,
  death: Death,
  random: Random,
): Promise<boolean> {
  const step = await beginStep(bed, action, random);
  const delayMs = (await bed.cluster.cliStartupMs()) + death.afterMs;
  const [performed, killed] = await Promise.allSettled([
    action.perform(step),
    bed.run.interrupt.pause(delayMs).then(() => killHost(bed, death, random)),
  ]);
  if (performed.status === 'rejected' && !(performed.reason instanceof StepAborted)) throw performed.reason;
  if (killed.status === 'rejected') throw killed.reason;
  return performed.status === 'fulfilled';
}

async function killHost(bed: Testbed, { role, orderly }: Death, random: Random): Promise<void> {
  const { cluster, run } = bed;
  const primary = await cluster.tolerant();
  const backups = cluster.present.filter((node) => node !== primary.node);
  const victim = role === 'primary' ? primary.node : random.pick(backups);
  const inSync = primary.release.inSync ?? [];
  const kinds = backups
    .filter((node) => inSync.includes(node))
    .map((node) => (primary.backups?.passive.includes(node) ? 'passive' : 'active'));
  const struck = victim === cluster.witness ? 'witness' : role;
  const what = `${victim} (${struck}) ${orderly ? 'reboots' : 'dies'}`;
  run.announce(`  ${what}; in sync: ${inSync.join(' ')}; backups: ${kinds.join(' ')}`);
  if (orderly) {
    run.checker.hostRebooted(struck);
    return shutDownHost(bed, victim);
  }
  run.checker.hostDied(struck, monotonicMs(), kinds);
  await cluster.killHost(victim);
}

/** The VM must serve without the absent member before that returns. */
async function sitOutAbsence(
  bed: Testbed,
  meanwhile: Action | null,
  death: Death | null,
  random: Random,
): Promise<void> {
  const { cluster, clients } = bed;
  const node = cluster.absent;
  assert(node !== null, 'a member is absent');
  await clients.progress();
  if (meanwhile !== null && cluster.guests.length > 1) await perform(bed, meanwhile, random);
  if (death?.permanent === true) {
    await cluster.falcon('member replace', ['--node', node]);
    cluster.provideVolumes(node);
  }
  await cluster.reconnectHost(node);
  await failStarts(bed, node, death?.failedStarts ?? 0);
  await cluster.falcon('up --node', [node]);
  cluster.absent = null;
}
