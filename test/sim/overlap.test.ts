/** Every command that changes a VM, stalled or killed at each of its steps, on fake hosts. */
import t from 'tap';

import { testOverlaps } from '../support/overlaps.js';

testOverlaps(t, 'no overlap harms the VM', []);
testOverlaps(t, 'planted faults are caught', ['--planted']);
