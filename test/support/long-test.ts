import t, { type Test } from 'tap';

import { allRounds } from './rounds.js';

/** Declares a test that runs only with all rounds. It must not be the only test of a guarantee. */
export function longTest(name: string, body: (t: Test) => Promise<void>): void {
  if (allRounds) void t.test(name, body);
}
