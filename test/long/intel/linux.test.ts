/** The checks of kvm/linux in the Intel test bed. */
import t from 'tap';

import { testUnderKvm } from '../../kvm/run.js';

process.env['FALCON_KVM'] = 'intel';
const timeoutMs = 3_000_000;
t.setTimeout(2 * timeoutMs);

await testUnderKvm(t, { checkpoints: 5, source: 'kvm-clock', timeoutMs });
