/** The order of runs. Only one cluster exists at a time, because even an idle one takes CPU time from the other. */

export interface Boot<Build> {
  readonly build: Build;
  runs: number;
}

/**
 * Builds take turns to go first (AB BA AB), and adjacent runs of a build share a boot.
 * With `fresh`, they alternate strictly (AB AB AB) and each run has its own boot.
 */
export function schedule<Build>(builds: readonly Build[], runs: number, fresh: boolean): Boot<Build>[] {
  const boots: Boot<Build>[] = [];
  for (let round = 0; round < runs; round++) {
    for (const build of fresh || round % 2 === 0 ? builds : builds.toReversed()) {
      const last = boots.at(-1);
      if (!fresh && last !== undefined && last.build === build) last.runs++;
      else boots.push({ build, runs: 1 });
    }
  }
  return boots;
}
