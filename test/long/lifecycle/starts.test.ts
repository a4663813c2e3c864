/** `falcon up` with guests: after all hosts were killed, with a QEMU that fails, interrupted, and with a slow guest. */
import t from 'tap';

import { signal } from '../../../src/lib/processes.js';
import { sleep, waitUntil } from '../../../src/lib/time.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { served } from '../../support/serving.js';
import { runsWith } from '../../support/processes.js';

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;

t.test('a cluster that was killed as a whole starts again', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'again');
  t.match(await cluster.up(), { status: 0 });
  for (const replica of await cluster.replicas()) cluster.signalHost(replica, 'SIGKILL');
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(12);
  t.teardown(() => client.stop());
  const before = await client.say('write', answerMs);
  await sleep(500);
  const { after } = await served(client, before);
  t.ok(after.acked > before.acked, `${after.acked} writes acknowledged`);
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});

t.test('a start that fails, and one that is interrupted, leave nothing', skip, async (t) => {
  const wrong = await LiveCluster.init(t, '--nodes', '3', '--name', 'wrong', '--qemu', '/bin/false');
  t.match(await wrong.up(), { status: 1, err: /QEMU_LOST|QEMU_FAILED|START_FAILED/ });
  t.same(wrong.leftovers(), []);

  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'broken');
  const started = cluster.up();
  t.ok(
    await waitUntil(() => cluster.processes().some((pid) => runsWith(pid, ['-display'])), {
      timeoutMs: 60_000,
      everyMs: 20,
    }),
    'guests are starting',
  );
  for (const pid of cluster.processes()) if (runsWith(pid, ['up', cluster.directory])) signal(pid, 'SIGINT');
  t.match(await started, { status: 130 });
  t.same(cluster.leftovers(), []);
});

t.test('a guest with disks that is slow to start is not stopped', skip, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'slow', '--disk', '64M');
  // The guest has no agent, so it is never ready, as it might not be while it checks a large file system.
  cluster.configure(({ vm, timeouts }) => ({
    vm: { ...vm, ready: 'agent', readyTimeoutMs: 1000, quorumReadyWaitMs: 0 },
    timeouts: { ...timeouts, servingMs: 20_000 },
  }));
  t.match(await cluster.up(), { status: 1, err: /START_FAILED.*the guest keeps running/ });
  t.match(await cluster.primary(), {
    guest: { starting: true },
    protection: { serving: true, notReady: 'agent' },
  });
  t.match(await falcon('down', cluster.directory, '--timeout', '0'), { status: 0 });
  t.same(cluster.leftovers(), []);

  const inForeground = await cluster.up('--foreground');
  t.match(inForeground, { status: 1, err: /START_FAILED.*not serving/ });
  t.notMatch(inForeground.err, /keeps running/, 'in the foreground, it ends with the command');
  t.same(cluster.leftovers(), []);
});
