/** Every member crashes at every step of each change of the machine. */
import { testMachineChanges } from '../../sim/machine-tests.js';

testMachineChanges('all');
