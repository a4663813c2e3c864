/** A resync reads what changed, not the disks: judged by the bytes that the kernel counts for each falcond. */
import { randomBytes } from 'node:crypto';
import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { mebibyte } from '../../../src/lib/disks.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

const cannot = whyNoNamespaces();
const dataMiB = 4096;
/** A daemon also reads its own code, its log and device states. */
const readMaxMiB = dataMiB / 20;
const memoryMiB = 256;
const syncMs = 300_000;
t.setTimeout(590_000);

function fillImage(directory: string): void {
  mkdirSync(directory, { mode: 0o700 });
  const block = randomBytes(16 * mebibyte);
  for (let written = 0; written < dataMiB; written += 16) appendFileSync(join(directory, 'disk1.raw'), block);
}

function readMiB(pid: number): number {
  return Number(/^rchar: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]) / mebibyte;
}

t.test('a VM with 4 GiB of data', cannot === null ? {} : { skip: cannot }, async (t) => {
  const cluster = await LiveCluster.init(t, '--memory', `${memoryMiB}M`, '--disk', `64M,${dataMiB}M`);
  const { directory } = cluster;
  fillImage(join(directory, 'h1', 'disks'));
  t.match(await cluster.up('--no-wait'), { status: 0 });
  const backups = async () =>
    (await cluster.replicas()).filter(({ role }) => role === 'backup').map(({ node }) => node);
  const before = new Map<number, number>();

  /** Every backup is resynced first. Returns what each daemon has read since the last call. */
  const reads = async (what: string): Promise<number[]> => {
    await cluster.primary(0, syncMs);
    for (const node of await backups()) {
      t.ok(await cluster.becomes(node, ({ guest }) => guest.state === 'ready', syncMs));
      t.match(await falcon('sync', directory, '--node', node), { status: 0 });
    }
    const all = (await cluster.replicas()).map(({ pid }) => {
      const [earlier, now] = [before.get(pid) ?? 0, readMiB(pid)];
      before.set(pid, now);
      return Math.round(now - earlier);
    });
    t.comment(`${what}: ${all.join(', ')} MiB read`);
    return all;
  };
  const expectLittle = async (what: string, besidesDisksMiB = 0): Promise<void> => {
    t.ok(Math.max(...(await reads(what))) - besidesDisksMiB < readMaxMiB, `${what} reads little`);
  };

  t.ok(Math.max(...(await reads('the initial sync'))) >= dataMiB, 'the counter sees a whole disk being read');
  t.match(await cluster.down(), { status: 0 });
  t.match(await cluster.up(), { status: 0 });
  await expectLittle('a restart of the cluster');

  const client = await cluster.client(1);
  t.teardown(() => client.stop());
  await client.say('write', syncMs);
  await expectServed(t, client);
  t.match(await falcon('transfer-leader', directory), { status: 0 });
  await expectLittle('a leadership transfer');
  t.match(await falcon('restart', directory, '--node', (await backups())[0]!), { status: 0 });
  // The new daemon also copies the memory of the guest that the old one has left.
  await expectLittle("a backup's restart", memoryMiB);
  const primary = await cluster.primary();
  cluster.signalHost(primary, 'SIGKILL');
  await cluster.primary(primary.view);
  await expectLittle('a failover');
  await expectNothingLost(t, client);
  const verified = await falcon('verify', directory, '--disks', '--json');
  t.match(JSON.parse(verified.out), { results: [{ pages: 0 }] }, 'the disks are equal all the same');
});
