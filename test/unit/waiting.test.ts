/** `falcon up` and the commands that restart or add a member outlast the initial sync of a large VM. */
import t, { type Test } from 'tap';

import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { parseConfig } from '../../src/api/config/config.js';
import type { OpenCluster } from '../../src/hosts/open-cluster.js';
import { Interrupt } from '../../src/lib/interrupt.js';
import { waitForReplica, waitForService } from '../../src/operations/lifecycle/waiting.js';
import { MockClock } from '../support/mock-clock.js';
import { respondingCluster, rowsOf, threeHosts } from '../support/verdicts.js';

const minute = 60_000;
const syncMs = 10 * minute;
const output = { out: (): void => undefined, say: (): void => undefined };
const config = parseConfig({ ...threeHosts, vm: { kind: 'qemu', ready: 'agent' } });

/** The VM serves, and h2's initial sync ends after `syncMs`. `bytesAt` and `roundAt`: its progress until then. */
function syncing(
  t: Test,
  bytesAt: (elapsedMs: number) => number,
  roundAt: (elapsedMs: number) => number = () => 0,
): [OpenCluster, Interrupt] {
  new MockClock(t).run();
  const interrupt = new Interrupt();
  t.teardown(() => interrupt.dispose());
  const began = performance.now();
  const statusOf = (node: string): ReplicaStatus => {
    const elapsedMs = performance.now() - began;
    const starting = elapsedMs < syncMs;
    const progress = { bytes: bytesAt(elapsedMs), ofBytes: syncMs, leftMs: 1 };
    const row = rowsOf({ standings: starting ? { h2: 'syncing' } : {} }).find((one) => one.node === node)!;
    const active = starting && node === 'h1' ? { peer: 'h2', rounds: roundAt(elapsedMs), progress } : null;
    return { ...row, admitted: true, starting, sync: { active } } as ReplicaStatus;
  };
  return [respondingCluster(statusOf, config), interrupt];
}

void t.test('a VM that serves has started, however long its initial sync may take', async (t) => {
  const [cluster, interrupt] = syncing(t, (elapsedMs) => elapsedMs);
  t.match(await waitForService(cluster, interrupt, output), { code: 0, text: /serves/ });
});

void t.test('a member is waited for while its resync advances', async (t) => {
  const [cluster, interrupt] = syncing(t, (elapsedMs) => elapsedMs);
  t.match(await waitForReplica(cluster, config.nodes[1]!, interrupt, output), { code: 0, text: /is back/ });
});

for (const [name, bytesAt] of Object.entries({
  'is stuck': () => 5,
  'keeps starting again': (elapsedMs: number) => Math.floor((elapsedMs % minute) / 1000),
})) {
  void t.test(`a member whose resync ${name} is not waited for`, async (t) => {
    const [cluster, interrupt] = syncing(t, bytesAt);
    await t.rejects(waitForReplica(cluster, config.nodes[1]!, interrupt, output), { code: 'START_FAILED' });
  });
}

void t.test('a member whose rounds never converge is not waited for', async (t) => {
  const roundMs = 10_000;
  const [cluster, interrupt] = syncing(
    t,
    (elapsedMs) => elapsedMs % roundMs,
    (elapsedMs) => 1 + Math.floor(elapsedMs / roundMs),
  );
  await t.rejects(waitForReplica(cluster, config.nodes[1]!, interrupt, output), {
    code: 'START_FAILED',
    message: /the guest writes faster than the link to h2 carries/,
  });
});
