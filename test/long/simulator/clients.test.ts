/** The seeds that follow those of test/sim/clients. */
import t from 'tap';

import { testClients } from '../../sim/client-tests.js';

t.setTimeout(1_200_000);

testClients(7, 14);
