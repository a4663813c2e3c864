/** Stalls or kills a command at one of its steps, does something else meanwhile, and then lets it continue. */
import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { bounds } from '../../../src/lib/bounds.js';
import type { Random } from '../../../src/lib/random.js';
import { monotonicMs, sleep } from '../../../src/lib/time.js';
import { Checker } from './checker.js';
import { Actor, runToEnd } from './clock.js';
import { drills, titleOf, type Drill } from './drills.js';
import { Operator } from './operator.js';
import { Site } from './site.js';

/** `brief`: it keeps its lock, unless a second command waits that out. `unlock`: an operator breaks it. */
const faults = ['brief', 'silent', 'unlock', 'kill'] as const;
const intruders = ['same', 'other', 'failover', 'storage'] as const;

const hangMs = 3_600_000;
const storageStallMs = 16_000;

export interface Overlap {
  /** The index of the step at which the command stops. */
  readonly step: number;
  /** Whether that step has reached its host before. */
  readonly isSent: boolean;
  readonly fault: (typeof faults)[number];
  readonly intruder: (typeof intruders)[number];
  readonly other: Drill;
  /** How long after a failover or a stall of storage has begun the command continues. */
  readonly delayMs: number;
}

export interface Run {
  readonly steps: number;
  readonly failures: readonly string[];
  readonly trace: readonly string[];
}

export function drawOverlap(step: number, random: Random): Overlap {
  const others = drills.filter(
    ({ prepare, announces }) => prepare === undefined && !announces?.includes('removal'),
  );
  return {
    ...{ step, isSent: random.chance(0.5), fault: random.pick(faults), intruder: random.pick(intruders) },
    ...{ other: random.pick(others), delayMs: random.pick([0, 250, 450, 3000, 12_000]) },
  };
}

/** `overlap` null: undisturbed. `folder`: for the hosts' files. It holds `rescue.iso`. */
export async function runDrill(drill: Drill, overlap: Overlap | null, folder: string): Promise<Run> {
  const root = mkdtempSync(join(folder, 'site-'));
  try {
    return await runToEnd(play(new Site(root), drill, overlap, join(folder, 'rescue.iso')));
  } finally {
    // Those of commands that were killed.
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.removeAllListeners(signal);
    rmSync(root, { recursive: true });
  }
}

async function play(site: Site, drill: Drill, overlap: Overlap | null, iso: string): Promise<Run> {
  const operator = new Operator(site, iso);
  await sleep(2000);
  const checker = new Checker(site, operator);
  await drill.prepare?.(site, (other) => operator.begin(other).ended);
  const [actor, stopped] = [new Actor(), Promise.withResolvers<() => void>()];
  const names: string[] = [];
  site.onStep = (step, send) => {
    if (step.actor !== actor || names.push(step.name) - 1 !== overlap?.step) return send();
    operator.note(`${overlap.fault} ${overlap.isSent ? 'after' : 'before'} ${step.name} on ${step.host}`);
    actor.isFrozen = true;
    if (overlap.isSent) send();
    stopped.resolve(send);
  };
  const { ended } = operator.begin(drill, actor);
  const failures: string[] = [];
  const orHang = async (work: Promise<unknown>): Promise<void> => {
    if ((await Promise.race([work, sleep(hangMs).then(() => 'hung')])) === 'hung')
      failures.push('a command hangs');
  };
  const send = await Promise.race([stopped.promise, ended.then(() => null)]);
  if (send !== null && overlap !== null) {
    const { meanwhile } = await intrude(site, operator, drill, overlap, actor);
    if (overlap.fault !== 'kill') {
      operator.note('it continues');
      send();
      actor.thaw();
      await orHang(ended);
    }
    await orHang(meanwhile);
  } else if (overlap === null) {
    const { exit, code } = await ended;
    if (code !== (drill.fails ?? null) || (code === null && exit !== 0))
      failures.push(`${titleOf(drill)} ends with ${code ?? exit}`);
    if (!names.some((name) => name !== 'lock' && name !== 'unlock'))
      failures.push(`${titleOf(drill)} takes no step: give it a row in drills.ts`);
  }
  failures.push(...(await checker.judge()));
  site.disconnect(null);
  await sleep(1000);
  return { steps: names.length, failures, trace: operator.trace };
}

/** Returns when the first command is to continue. What has begun meanwhile may still be under way. */
async function intrude(
  site: Site,
  operator: Operator,
  drill: Drill,
  { fault, intruder, other, delayMs }: Overlap,
  actor: Actor,
): Promise<{ readonly meanwhile: Promise<unknown> }> {
  await sleep(1);
  if (fault === 'kill') site.disconnect(actor);
  if (fault === 'silent') await sleep(bounds.lockSilenceMs + 1000);
  if (fault === 'unlock') await operator.type(['unlock', site.directory]).ended;
  const { engine } = site;
  let meanwhile: Promise<unknown> = Promise.resolve();
  if (intruder === 'same' || intruder === 'other')
    meanwhile = operator.begin(intruder === 'same' ? drill : other).ended;
  else if (intruder === 'storage') {
    const machine = site.machines[delayMs % 100 === 0 ? 0 : 1]!;
    operator.note(`the storage of ${machine.name} stalls`);
    machine.stalledUntil = monotonicMs() + storageStallMs;
    meanwhile = sleep(storageStallMs);
  } else if (engine.primary !== null && engine.verdict().tolerated > 0) {
    operator.note(`${engine.primary.name} loses its power`);
    site.kill(engine.primary);
  }
  await sleep(delayMs);
  return { meanwhile };
}
