/** Snapshots, backups, reverts and sites in one history, against a model. */
import t from 'tap';

import { testHistories } from '../support/overlaps.js';

const recoveries = [
  'a schedule vault, b standby vault, a write, a revert 0 killed, b standby',
  'a lose, b promote, a return, b write, a standby vault, b backup vault, a promote, b boot',
];

testHistories(t, 'a killed revert, a promotion and a failback', ['--steps', recoveries.join(', ')]);
testHistories(t, 'a drawn history agrees with the model', ['--seed', '1', '--length', '30']);
