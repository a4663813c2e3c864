/** More histories of test/sim/history.test.ts. */
import t from 'tap';

import { testHistories } from '../../support/overlaps.js';

testHistories(t, 'planted faults are caught', ['--planted']);
testHistories(t, 'the histories of the planted faults pass without them', ['--unplanted']);
testHistories(t, 'drawn histories agree with the model', ['--seeds', '16', '--length', '70']);
