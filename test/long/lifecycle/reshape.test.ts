/** A running VM gets more memory, vCPUs, a disk and a NIC at its next boot, while a member is cut off with its old guest. */
import { connect } from 'node:net';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { QmpClient } from '../../../src/adapters/qemu/qmp.js';
import { nodePaths } from '../../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../../src/api/admin/status.js';
import { waitUntil } from '../../../src/lib/time.js';
import { bootsOn, writeBootCounter } from '../../support/boot-counter.js';
import { temporaryDirectory } from '../../support/directory.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const waitMs = 120_000;
t.setTimeout(600_000);

interface PciBus {
  readonly devices: readonly { readonly slot: number; readonly class_info: { readonly desc?: string } }[];
}

t.test('a change at the next boot', { skip: whyNoNamespaces() ?? false }, async (t) => {
  const image = writeBootCounter(join(temporaryDirectory(t), 'disk.raw'));
  const options = [image, '--fabric', 'tcp', '--accelerator', 'tcg', '--memory', '32M'];
  const cluster = await LiveCluster.initBy((_init, ...args) => falcon('import', ...args), t, ...options);
  // As an earlier release made it.
  cluster.configure(({ vm }) => ({ vm: { ...vm, hardware: undefined } }));
  const { directory } = cluster;
  const boots = (node: string, count: number): Promise<number> =>
    bootsOn(join(nodePaths(directory, node).disks, 'disk0.raw'), count);
  const qmp = (node: string, command: string): Promise<unknown> => {
    const monitor = new QmpClient(connect(nodePaths(directory, node).qmpSocket));
    return monitor.execute(command).finally(() => monitor.close());
  };
  const nicSlots = async (node: string): Promise<number[]> => {
    const [bus] = (await qmp(node, 'query-pci')) as PciBus[];
    return bus!.devices
      .filter(({ class_info: { desc } }) => desc === 'Ethernet controller')
      .map(({ slot }) => slot);
  };
  const tolerates = (count: number): Promise<boolean> =>
    waitUntil(
      async () =>
        (await cluster.replicas()).some(
          ({ protection }) => protection?.serving === true && protection.tolerated === count,
        ),
      { timeoutMs: waitMs, everyMs: 200 },
    );
  const isChanged = ({ hardware, guest, shape }: ReplicaStatus): boolean =>
    guest.state === 'ready' &&
    hardware?.memoryMiB === 48 &&
    hardware.cpus === 2 &&
    hardware.disks.length === 2 &&
    shape?.pending === null;

  t.match(await cluster.up(), { status: 0 });
  const first = await cluster.primary();
  t.equal(await boots(first.node, 1), 1);
  const [slot] = await nicSlots(first.node);
  t.match(await falcon('set', directory, '--memory', '64M'), { status: 0, out: /32 MiB -> 64 MiB/ });
  t.match(await falcon('set', directory, '--cancel'), { status: 0, out: /no change is pending/ });
  t.match(await falcon('set', directory, '--memory', '48M', '--cpus', '2'), { status: 0 });
  t.match(await falcon('disk', 'add', directory, '--size', '8M'), { status: 0 });
  t.match(await falcon('nic', 'add', directory, '--address', '10.77.2.10/24'), { status: 0 });

  t.match(await falcon('transfer-leader', directory), { status: 0 });
  const primary = await cluster.primary(first.view);
  t.match(primary.hardware, { memoryMiB: 32, cpus: 1 }, 'another primary keeps the shape');
  t.match(
    (await falcon('status', directory)).out,
    /pending until the next boot: memory 32 MiB -> 48 MiB, vCPUs 1 -> 2, add disk disk1 \(8 MiB\), add NIC/,
  );

  const away = first.node;
  t.ok(await cluster.becomes(away, ({ guest }) => guest.state === 'ready', waitMs));
  t.match(cluster.net('partition', away), { status: 0 });
  await qmp((await cluster.primary()).node, 'system_reset');
  const others = ['h1', 'h2', 'h3'].filter((node) => node !== away);
  for (const node of others)
    t.ok(await cluster.becomes(node, isChanged, waitMs), `${node} has the new shape`);
  const rebooted = await cluster.primary(primary.view, waitMs);
  t.equal(await boots(rebooted.node, 2), 2, 'it has booted once, from its disk');
  t.match(await nicSlots(rebooted.node), { length: 2, 0: slot }, 'the first NIC has not moved');
  t.match(await cluster.replica(away), { hardware: { memoryMiB: 32 }, guest: { pid: Number } });

  t.match(cluster.net('heal', away), { status: 0 });
  t.ok(await cluster.becomes(away, isChanged, waitMs), 'the member that was away follows');
  t.ok(await tolerates(1));
  const last = await cluster.primary();
  cluster.signalHost(last, 'SIGKILL');
  t.match(
    await cluster.primary(last.view, waitMs),
    { hardware: { memoryMiB: 48, cpus: 2 } },
    'a failover keeps the shape',
  );

  const backup = join(directory, '../backup');
  t.match(await falcon('backup', directory, '--to', backup, '--format', 'raw'), {
    status: 0,
    out: /backup: full backup/,
  });
  t.ok(existsSync(`${backup}.1`), 'the added disk is saved too');
  t.match(await falcon('restore', backup, '--check'), { status: 0, out: /is intact \(3 files\)/ });
  t.equal(await bootsOn(backup, 2), 2);
});
