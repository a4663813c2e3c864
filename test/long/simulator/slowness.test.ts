import { testSlowness } from '../../sim/slow-drills.js';

let seed = 100;
for (const layout of [{}, { backups: 'active' }, { witness: true }, { members: 5 }] as const) {
  testSlowness(seed++, { fsyncMs: 2000, fromStart: true }, layout);
  testSlowness(seed++, { roundTripMs: 100, fromStart: true }, layout);
  testSlowness(seed++, { fsyncMs: 60, roundTripMs: 40 }, layout);
  testSlowness(seed++, { fsyncMs: 2000, roundTripMs: 100 }, layout);
}
