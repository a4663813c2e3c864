/** Commands that need the primary, such as `falcon backup`, outlast a failover or a lapse of the lease. */
import t, { type Test } from 'tap';

import { verdictOf } from '../../src/api/admin/protection.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { runningPrimary } from '../../src/operations/archive/archive-source.js';
import { fetchElected } from '../../src/operations/replicas.js';
import { MockClock } from '../support/mock-clock.js';
import { respondingCluster, rowsOf } from '../support/verdicts.js';

/** h1 is the primary, and serves after `failoverMs`. */
function failingOver(t: Test, failoverMs: number): OpenCluster {
  new MockClock(t).run();
  const servesAt = performance.now() + failoverMs;
  const rows = (): ReturnType<typeof rowsOf> =>
    rowsOf({ outage: performance.now() < servesAt ? 'failover' : null });
  return respondingCluster((node) => rows().find((row) => row.node === node));
}

void t.test('a primary that is about to serve is waited for', async (t) => {
  t.ok(verdictOf(runningPrimary(await fetchElected(failingOver(t, 1000)))).serving);
});

void t.test('a failover that does not end is reported', async (t) => {
  const rows = await fetchElected(failingOver(t, Infinity));
  t.throws(() => runningPrimary(rows), { code: 'BACKUP_REFUSED', message: /failover/ });
});
