// The checkpoint stream of an emulated Linux guest. test/long/hosts/kvm-stream.test.ts does the same under KVM.
import t from 'tap';

import { testStream, timeoutMs } from '../kvm/run-stream.js';
import { cannotRun } from './lab.js';

t.setTimeout(timeoutMs);

void t.test('a mirror made of checkpoints runs on', { skip: cannotRun(), timeout: timeoutMs }, (t) =>
  testStream(t, { accelerator: 'tcg', checkpoints: 100, source: null }),
);
