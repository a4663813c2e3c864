/** The retry of a guest that a disk error has paused. */
import t from 'tap';

import { DiskRetry } from '../../src/adapters/qemu/disk-retry.js';
import { bounds } from '../../src/lib/bounds.js';
import { MockClock } from '../support/mock-clock.js';

async function pass(clock: MockClock, intervals: number): Promise<void> {
  for (let i = 0; i < intervals; i++) {
    clock.advance(bounds.diskRetryMs);
    await Promise.resolve();
  }
}

void t.test('retries do not multiply with the requests that fail', async (t) => {
  const clock = new MockClock(t);
  let attempts = 0;
  const retry = new DiskRetry(() => {
    if (++attempts < 3) for (let request = 0; request < 16; request++) retry.schedule();
    return attempts === 3 ? Promise.reject(new Error('the monitor refuses')) : Promise.resolve();
  });
  retry.schedule();
  await pass(clock, 3);
  t.equal(attempts, 3);
  await pass(clock, 3);
  t.equal(attempts, 4, 'a refusal is retried, and a success is not');
});
