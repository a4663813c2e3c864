/** All combinations of the drills of which test/sim runs one in rotation. */
import { testLiveness } from '../../sim/liveness-tests.js';
import { testDrills } from '../../sim/scripted-drills.js';
import { testSharedFaults } from '../../sim/shared-tests.js';
import { testScripts } from '../../sim/stream-tests.js';

testLiveness('all');
testSharedFaults('all');
testDrills(['active'], 'all');
testScripts(3);
