/** A Linux guest with two vCPUs goes through the checkpoint stream and a failover in the Intel test bed. */
import t from 'tap';

import { testStream } from '../../kvm/run-stream.js';

process.env['FALCON_KVM'] = 'intel';
const timeoutMs = 3_000_000;
t.setTimeout(2 * timeoutMs);

await testStream(t, { accelerator: 'kvm', checkpoints: 10, source: 'kvm-clock', timeoutMs });
