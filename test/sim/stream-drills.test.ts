/** Passive and switching backups: a death at every step of a switch and of a failover, every operation and every mishap. */
import t from 'tap';

import { testScripts, testSteps } from './stream-tests.js';

t.setTimeout(1_200_000);

testSteps(/^switch/, 3);
testSteps(/^activation for a failover/, 5);
testScripts(3);
