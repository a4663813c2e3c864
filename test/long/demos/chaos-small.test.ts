/** A short `make chaos` with the small guest. */
import t from 'tap';

import { testChaos } from '../../support/chaos.js';

const variables = { VM: 'small', CHAOS_SECONDS: '40', SEED: '1' };
testChaos(t, 'Redis and SSH lose nothing to admin commands, host deaths and reboots', variables, 500_000);
