/** More seeds of test/sim/overlap.test.ts. */
import t from 'tap';

import { testOverlaps } from '../../support/overlaps.js';

testOverlaps(t, 'no overlap harms the VM', ['--seed', '2', '--seeds', '8']);
