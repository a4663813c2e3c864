/** Passive and switching backups: a death at every step of a switch and of a failover. */

import { testSteps } from '../../sim/stream-tests.js';

testSteps(/^switch/, 3);
testSteps(/^activation for a failover/, 5);
