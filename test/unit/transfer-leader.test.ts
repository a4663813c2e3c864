/** `falcon transfer-leader` during a rolling upgrade, while the primary still runs an old release. */
import t from 'tap';
import type { Test } from 'tap';

import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { FalconError } from '../../src/lib/errors.js';
import { transferLeadership } from '../../src/operations/lifecycle/transfer-leader.js';
import { MockClock } from '../support/mock-clock.js';
import { respondingCluster, rowsOf } from '../support/verdicts.js';

/** A cluster whose primary, h1, refuses the first `refusals` transfers. */
function refusing(t: Test, refusals: number, protocol: number): OpenCluster {
  new MockClock(t).run();
  const status = { ...rowsOf({})[0], power: protocol > 10 ? { desired: 'running' } : undefined };
  let asked = 0;
  return respondingCluster((_node, method) => {
    if (method === 'transfer-leader' && asked++ < refusals)
      throw new FalconError('TRANSFER_REFUSED', 'h2 has no whole guest');
    return status;
  });
}

void t.test('a primary of protocol 10 is asked again while its backup loads a checkpoint', async (t) => {
  t.same(await transferLeadership(refusing(t, 2, 10), 'h2', 'h1'), { from: 'h1', transferred: true });
});

void t.test('but not for ever', async (t) => {
  await t.rejects(transferLeadership(refusing(t, Infinity, 10), 'h2', 'h1'), { code: 'TRANSFER_REFUSED' });
});

void t.test("a later primary's refusal is final", async (t) => {
  await t.rejects(transferLeadership(refusing(t, 1, 11), 'h2', 'h1'), { code: 'TRANSFER_REFUSED' });
});
