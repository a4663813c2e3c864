/** Runs a row of seeds as tests: a failing one is printed with the end of its trace and how to play it again. */
import t from 'tap';

import { randomPlan, runDrill } from './drill-run.js';
import { addUp, noResult, runSeed, SeedFailure } from './run.js';

const traceLines = 60;
const seedsATest = 10;

type Total = ReturnType<typeof noResult>;

export async function testSeeds(first: number, count: number): Promise<Total> {
  const total = noResult();
  for (let from = first; from < first + count; from += seedsATest) {
    const until = Math.min(from + seedsATest, first + count);
    await t.test(`seeds ${from} to ${until - 1}`, async (t) => {
      for (let seed = from; seed < until; seed++) {
        try {
          addUp(total, await runSeed(seed));
        } catch (error) {
          if (!(error instanceof SeedFailure)) throw error;
          t.comment(error.trace.slice(-traceLines).join('\n'));
          t.fail(`${error.message}; play it again: make sim SEEDS=1 SEED=${seed} KIND=faults`);
        }
      }
      t.pass('each serves again after its faults');
    });
  }
  return total;
}

/** So many seeds must have met every kind of event often. */
export function expectCoverage(total: Total, count: number): void {
  const { commits, copies, syncsBased, restored, rebases, replaced, compared, flips, ends } = total;
  const { cutsWhileFilling, lastCopies, timings, frozen } = total;
  t.ok(copies > count, `${copies} copies of guests were what their source was`);
  t.ok(syncsBased > count / 10, `${syncsBased} of them were made from a common point`);
  t.ok(restored > count / 10, `${restored} guests that were to become copies went on as what they were`);
  t.ok(rebases > count / 5, `${rebases} logs began anew behind what the primary keeps`);
  t.ok(replaced > count / 10, `${replaced} members were replaced by empty hosts`);
  t.ok(
    compared > count && flips > count / 4,
    `${compared} comparisons of guests told what differs, ${flips} bytes were flipped for them`,
  );
  t.ok(
    ends > count / 2 && cutsWhileFilling > count / 4 && lastCopies > count / 10,
    `${ends} guests ended by themselves, ${cutsWhileFilling} members were cut off while they filled another, ${lastCopies} with the last guest`,
  );
  t.ok(timings > count / 4, `${timings} times other lease times were announced`);
  t.ok(frozen > count / 10, `${frozen} guests gave up for trouble of their hosts`);
  t.ok(
    total.activations > count / 10,
    `${total.activations} passive backups were activated from one checkpoint`,
  );
  t.ok(commits > count * 50, `${commits} entries were committed under faults`);
}

/** The drills of `make sim`, which combine operations, mishaps and gray faults at random. */
export function testRandomDrills(first: number, count: number): void {
  for (let seed = first; seed < first + count; seed++) {
    void t.test(`make sim SEEDS=1 SEED=${seed} KIND=drill`, async (t) => {
      const { records } = await runDrill(randomPlan(seed));
      t.ok(records > 0, `${records} records were acknowledged and kept`);
    });
  }
}
