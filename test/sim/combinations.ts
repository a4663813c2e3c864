/** `make test` runs each case in one of its variants, in rotation. `make test-long` runs all combinations. */
export type Coverage = 'rotating' | 'all';

/** The variants in which case number `index` runs. */
export function variantsOf<T>(variants: readonly T[], index: number, coverage: Coverage): readonly T[] {
  return variants.filter((_, at) => coverage === 'all' || at === index % variants.length);
}
