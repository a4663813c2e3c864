/** The seeds that follow those of test/sim/clients. */

import { testClients } from '../../sim/client-tests.js';

testClients(2, 19);
