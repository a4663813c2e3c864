/** All combinations of the drills of which test/sim runs one in rotation. */
import { testLiveness } from '../../sim/liveness-tests.js';
import { testDrills } from '../../sim/scripted-drills.js';
import { testScripts } from '../../sim/stream-tests.js';

testLiveness('all');
testDrills(['active'], 'all');
testScripts(3);
