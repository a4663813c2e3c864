/** Five minutes of `make chaos` with the installed Debian and active backups. */
import t from 'tap';

import { testChaos } from '../../support/chaos.js';

const variables = { VM: 'debian', BACKUPS: 'active', CHAOS_SECONDS: '300', SEED: '2' };
testChaos(
  t,
  'PostgreSQL and SSH lose nothing to admin commands, host deaths and reboots',
  variables,
  1_500_000,
);
