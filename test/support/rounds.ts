/** `make test` repeats less. A file of test/long sets this variable, and then imports the tests. */
export const allRounds: boolean = process.env['FALCON_ALL_ROUNDS'] === '1';

/** Of so many rounds or seeds `make test` runs a quarter. */
export function shareOf(rounds: number): number {
  return allRounds ? rounds : Math.ceil(rounds / 4);
}
