/** Guests as large as people have them: copied, healed and compared under a client's load. */
import { statfsSync } from 'node:fs';
import { freemem } from 'node:os';
import t from 'tap';

import type { ReplicaStatus, SyncRecord, VerifyResult } from '../../../src/api/admin/status.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';
import { served } from '../../support/serving.js';

const cannot = whyNoNamespaces();
const answerMs = 40_000;
const fillMs = 60_000;
const full = (one: ReplicaStatus): boolean => one.guest.state === 'ready';
t.setTimeout(300_000);

const largeMiB = 2048;
/** Three guests, of which each could touch all of its memory, and as much again for everything else. */
const neededMiB = 4 * largeMiB;

function whyNoLargeGuests(): string | null {
  const freeMiB = Math.floor(freemem() / 2 ** 20);
  const { bavail, bsize } = statfsSync('/dev/shm');
  const roomMiB = Math.floor((bavail * bsize) / 2 ** 20);
  if (roomMiB < neededMiB) return `needs ${neededMiB} MiB of /dev/shm; ${roomMiB} are free`;
  if (freeMiB < neededMiB) return `needs ${neededMiB} MiB of free memory; ${freeMiB} are there`;
  return cannot;
}

const tooSmall = whyNoLargeGuests();
t.test('guests of 2 GiB', tooSmall === null ? {} : { skip: tooSmall }, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--name', 'large', '--memory', String(largeMiB));
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(22);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  const primary = await cluster.primary();
  const backup = (await cluster.replicas()).find(({ node }) => node !== primary.node)!;
  t.ok(await cluster.becomes(backup.node, full, fillMs));
  cluster.signalHost(backup, 'SIGKILL');
  t.match(await cluster.up('--node', backup.node), { status: 0, out: /is back: its guest is synced/ });
  const ran = await falcon('sync', cluster.directory, '--node', backup.node, '--json');
  t.match(ran, { status: 0 });
  const record = JSON.parse(ran.out) as SyncRecord;
  t.match(record, { ok: true, based: true });
  t.comment(`healed: ${record.pages} pages looked at, ${record.sent} sent, ${record.pauseMs} ms of pause`);
  const compared = await falcon('verify', cluster.directory, '--node', backup.node, '--json');
  t.match(compared, { status: 0 });
  const [result] = JSON.parse(compared.out) as VerifyResult[];
  t.comment(`compared: ${result?.findings?.pages} pages, ${result?.pauseMs} ms of pause`);
  const { before, after } = await served(client);
  t.ok(after.acked > before.acked);
  t.match(after, { wrong: 0, alive: true });
  await client.say('rest', answerMs);
  t.match(await client.say('verify', answerMs), { wrong: 0, lost: 0, alive: true, trouble: { length: 0 } });
  t.match(await cluster.down(), { status: 0 });
  t.same(cluster.leftovers(), []);
});
