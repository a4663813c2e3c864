// The checkpoint stream of a Linux guest under KVM.
import t from 'tap';

import { postsIpis } from '../../kvm/posted-ipis.js';
import { testRest, testStream, timeoutMs } from '../../kvm/run-stream.js';

t.setTimeout(3 * timeoutMs);

for (const source of ['kvm-clock', 'tsc']) {
  void t.test(`a mirror made of checkpoints runs on, with ${source}`, { timeout: timeoutMs }, (t) =>
    testStream(t, { accelerator: 'kvm', checkpoints: 40, source }),
  );
}

const skip = postsIpis() && 'no halted vCPU rests on a host whose CPUs deliver IPIs';
void t.test('so does one whose checkpoints have left idle vCPUs alone', { skip, timeout: timeoutMs }, (t) =>
  testRest(t, { accelerator: 'kvm', checkpoints: 10, source: 'tsc' }),
);
