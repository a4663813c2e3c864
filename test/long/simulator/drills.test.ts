/** The drills of stream-drills with five members, and the seeds that follow those of test/sim/random-drills. */

import { testRandomDrills } from '../../sim/seeds.js';
import { testScripts, testSteps } from '../../sim/stream-tests.js';
import { validateTraces } from '../../sim/trace-validation.js';

validateTraces();
testSteps(/^(?!activation for a failover)/, 5);
testScripts(5);
testRandomDrills(3, 38);
