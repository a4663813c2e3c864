// Checkpoints of a Linux guest under KVM. All checks share one boot, which is slow in the test bed.
// long/hosts/kvm-checkpoints takes 200.
import t from 'tap';

import { testUnderKvm } from './run.js';

t.setTimeout(1_200_000);

await testUnderKvm(t, { checkpoints: 10, source: 'kvm-clock', timeoutMs: 900_000 });
