import { testSlowness } from './slow-drills.js';

testSlowness(1, { fsyncMs: 100 });
testSlowness(2, { fsyncMs: 2000, failoverOnly: true });
testSlowness(3, { roundTripMs: 100 });
