/** The drills of test/sim/stream-drills with five members, and the seeds that follow those of test/sim/random-drills. */
import t from 'tap';

import { testRandomDrills } from '../../sim/seeds.js';
import { testScripts, testSteps } from '../../sim/stream-tests.js';

t.setTimeout(2_400_000);

testSteps(/^(?!activation for a failover)/, 5);
testScripts(5);
testRandomDrills(17, 24);
