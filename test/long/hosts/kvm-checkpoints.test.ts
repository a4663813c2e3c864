// The checks of test/kvm with many checkpoints, and on a host without nested paging.
import t from 'tap';

import { testUnderKvm } from '../../kvm/run.js';

const timeoutMs = 1_500_000;
t.setTimeout(2 * timeoutMs);

void t.test('200 checkpoints and a failover', { timeout: timeoutMs }, async (t) => {
  await testUnderKvm(t, { checkpoints: 200, source: 'kvm-clock', timeoutMs });
});

void t.test('shadow paging', { timeout: timeoutMs }, async (t) => {
  const { memory } = await testUnderKvm(t, { checkpoints: 20, source: 'tsc', shadowPaging: true, timeoutMs });
  t.notOk(memory.nestedPaging, 'the host has no nested paging');
});
