import { sharedDurationsMs } from './shared-faults.js';
import { testSharedFaults } from './shared-tests.js';

testSharedFaults('rotating', [sharedDurationsMs[1]]);
