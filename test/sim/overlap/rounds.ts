/** A round overlaps each drill once at each of its steps. Its seed draws what happens there. */
import { Random } from '../../../src/lib/random.js';
import { drills, titleOf, type Drill } from './drills.js';
import { drawOverlap, runDrill, type Overlap, type Run } from './driver.js';
import { plants, type Plant } from './planted.js';

export interface Report {
  readonly title: string;
  readonly runs: number;
  /** Of the first run that has failed; empty: none has. */
  readonly failures: readonly string[];
  readonly trace: readonly string[];
}

/** `only`: the command whose drills are run; null: all. */
export async function* runRounds(
  seeds: readonly number[],
  only: string | null,
  folder: string,
): AsyncGenerator<Report> {
  for (const [index, drill] of drills.entries()) {
    if (only !== null && drill.command !== only) continue;
    const calm = await runDrill(drill, null, folder);
    let [last, runs, at] = [calm, 1, 'undisturbed'];
    for (const seed of seeds)
      for (let step = 0; step < calm.steps && last.failures.length === 0; step++, runs++) {
        last = await runDrill(drill, drawOverlap(step, new Random(1e6 * seed + 1e3 * index + step)), folder);
        at = `seed ${seed}, step ${step}`;
      }
    yield reportOf(titleOf(drill), runs, last, at);
  }
}

/** A planted fault that goes unnoticed is the failure here. */
export async function* runPlanted(folder: string): AsyncGenerator<Report> {
  for (const [title, plant] of Object.entries(plants)) {
    const runs = await runsUntilCaught(plant, folder);
    yield { title, runs: runs ?? 0, failures: runs === null ? ['it was not caught'] : [], trace: [] };
  }
}

async function runsUntilCaught(
  { patches, drill: title, overlap, harm }: Plant,
  folder: string,
): Promise<number | null> {
  const titled = (wanted: string): Drill[] => drills.filter((one) => titleOf(one) === wanted);
  const { other, ...fixed } = overlap;
  const removals = patches.map((patch) => patch());
  try {
    let runs = 0;
    for (const drill of titled(title)) {
      const { steps } = await runDrill(drill, null, folder);
      for (let step = 0; step < steps; step++) {
        const drawn: Overlap = {
          ...drawOverlap(step, new Random(step)),
          ...fixed,
          ...(other && { other: titled(other)[0]! }),
        };
        const { failures } = await runDrill(drill, drawn, folder);
        runs++;
        if (failures.some((failure) => harm.test(failure))) return runs;
      }
    }
    return null;
  } finally {
    for (const remove of removals.toReversed()) remove();
  }
}

function reportOf(title: string, runs: number, { failures, trace }: Run, at: string): Report {
  return {
    title,
    runs,
    failures: failures.map((one) => `${at}: ${one}`),
    trace: failures.length === 0 ? [] : trace,
  };
}
