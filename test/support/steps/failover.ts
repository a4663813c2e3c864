/** Steps in which a host, a process or a link fails, and the client keeps its connection. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { hang, slowDown } from '../../faults/gray-faults.js';
import type { ReplicaStatus, SyncRecord } from '../../../src/api/admin/status.js';
import { signal } from '../../../src/lib/processes.js';
import { waitUntil } from '../../../src/lib/time.js';
import { startProgram } from '../consoles.js';
import { cli, falcon, type LiveCluster } from '../live-cluster.js';
import type { Ran } from '../network.js';
import { allRounds } from '../rounds.js';
import { fillMs, type Step } from './bed.js';
import { hasEnded } from '../processes.js';

const gone = (pid: number, cluster: LiveCluster): Promise<boolean> =>
  waitUntil(() => !cluster.processes().includes(pid), { timeoutMs: fillMs, everyMs: 20 });

export const transfers: Step = async (t, bed) => {
  for (let i = 0; i < 3; i++) {
    const old = await bed.protected();
    t.match(await falcon('transfer-leader', bed.cluster.directory), { status: 0 });
    t.not((await bed.cluster.primary(old.view)).node, old.node);
  }
  await bed.expectServed(t);
};

export const primaryPauses: Step = async (t, bed) => {
  const { cluster } = bed;
  const old = await bed.protected();
  cluster.signalHost(old, 'SIGSTOP');
  const next = await cluster.primary(old.view);
  t.not(next.node, old.node);
  await bed.expectServed(t);
  cluster.signalHost(old, 'SIGCONT');
  t.ok(
    await cluster.becomes(old.node, (one) => one.role === 'backup' && one.view >= next.view),
    'it steps down when it continues',
  );
  await bed.expectServed(t);
};

export const qemuDies: Step = async (t, bed) => {
  const { pid, guest, node, view } = await bed.protected();
  t.ok(guest.pid !== null && signal(guest.pid, 'SIGKILL'));
  t.not((await bed.cluster.primary(view)).node, node);
  await bed.expectServed(t);
  await bed.protected();
  const back = await bed.cluster.replica(node);
  t.equal(back.pid, pid, 'its falcond has never stopped');
  t.ok(back.guest.pid !== null && back.guest.pid !== guest.pid, 'and has a new guest');
};

export const qemuHangs: Step = async (t, bed) => {
  const { guest, node, view } = await bed.protected();
  const repair = hang(guest.pid!);
  t.not((await bed.cluster.primary(view)).node, node);
  await bed.expectServed(t);
  await bed.expectHealth(t, new RegExp(`^UNPROTECTED: ${node} is faulty \\(QEMU_HUNG.*Run: `));
  repair();
};

export const daemonDies: Step = async (t, bed) => {
  const { cluster } = bed;
  for (let i = 0; i < (allRounds ? 3 : 2); i++) {
    const { pid, guest, node, view } = await bed.protected();
    t.ok(signal(pid, 'SIGKILL'));
    const next = await cluster.primary(view);
    t.not(next.node, node);
    t.equal(next.guest.state, 'ready');
    t.notOk(hasEnded(guest.pid!), 'its QEMU stays');
    await bed.expectServed(t);
    t.match(await cluster.up('--node', node), { status: 0, out: /is back: its guest is synced/ });
    t.ok(hasEnded(guest.pid!), 'until it is found stale');
    await bed.expectServed(t);
  }
};

export const allDaemonsDie: Step = async (t, bed) => {
  const { cluster } = bed;
  const { guest, node } = await bed.protected();
  await Promise.all((await cluster.replicas()).map((replica) => cluster.kill(replica)));
  const alone = startProgram(t, process.execPath, [cli, 'up', cluster.directory, '--node', node]);
  await alone.out.expect(/process \d+/);
  alone.stop();
  await alone.status;
  t.notOk(hasEnded(guest.pid!), 'an interrupted start leaves the guest that it found');
  const repair = hang(guest.pid!);
  t.match(await cluster.up('--no-wait'), { status: 0 });
  await bed.expectHealth(t, new RegExp(`ADOPTION_BLOCKED[^]*falcon discard \\S+ --node ${node} --force`));
  repair();
  await bed.expectServed(t);
  t.equal((await bed.protected()).guest.pid, guest.pid, 'the same QEMU serves');
};

export const partition: Step = async (t, bed) => {
  const { cluster } = bed;
  const old = await bed.protected();
  t.equal(cluster.net('partition', old.node).status, 0);
  t.not((await cluster.primary(old.view)).node, old.node);
  await bed.expectServed(t);
  t.ok(
    await cluster.becomes(old.node, (one) => one.gate === 'closed' && one.role !== 'primary'),
    'without a majority it closes its gate',
  );
  t.equal(cluster.net('heal', old.node).status, 0);
  t.ok(
    await cluster.becomes(old.node, (one) => one.role === 'backup' && one.primary !== null, fillMs),
    'joined again, it follows',
  );
  await bed.expectServed(t);
};

export const resyncOnRequest: Step = async (t, bed) => {
  const { directory } = bed.cluster;
  const syncBackup = async (): Promise<{ ran: Ran; target: string }> => {
    const primary = await bed.protected();
    const target = (await bed.backupsOf(primary))[0]!.node;
    const ran = await falcon('sync', directory, '--node', target, '--json');
    // A stall of the host can get that very backup elected, and a primary is rightly refused.
    const isElected = ran.status !== 0 && (await bed.cluster.primary()).node === target;
    return isElected ? syncBackup() : { ran, target };
  };
  const { ran, target } = await syncBackup();
  t.match(ran, { status: 0 }, ran.err);
  const record = JSON.parse(ran.out) as SyncRecord;
  t.match(record, { target, reason: 'asked', ok: true });
  t.equal(record.equal + record.sent + record.found, record.pages);
  const { node } = await bed.cluster.primary();
  t.match(await falcon('sync', directory, '--node', node), { status: 8, err: /SYNC_REFUSED/ });
  t.match(await falcon('sync', directory, '--node', 'h9'), { status: 2, err: /USAGE/ });
  await bed.expectServed(t);
};

/** The link to a restarted member is slow, and its source dies half way. Needs `tcp`, and a third member in sync. */
export const initialSyncContinues: Step = async (t, bed) => {
  const { cluster } = bed;
  const source = await bed.protected();
  const [target] = await bed.backupsOf(source);
  const { node } = target!;
  cluster.signalHost(target!, 'SIGKILL');
  await cluster.kill(target!);
  const repair = slowDown(
    { clusterId: cluster.place.config.cluster.slice(-8), node, network: 'rep0' },
    '60mbit',
  );
  t.match(await cluster.launch(node), { status: 0 });
  const hasSent = ({ sync: { active } }: ReplicaStatus): boolean => active?.peer === node && active.sent > 0;
  t.ok(await cluster.becomes(source.node, hasSent, 2 * fillMs));
  cluster.signalHost(source, 'SIGKILL');
  repair();
  const next = await cluster.primary(source.view);
  // The new primary may have filled the same member in an earlier view.
  const filled = ({ sync }: ReplicaStatus): SyncRecord | undefined =>
    sync.last.findLast(
      ({ target, ok, reason, op }) => target === node && ok && reason === 'fill' && op > source.commitOp,
    );
  t.ok(
    await cluster.becomes(
      next.node,
      (one) => filled(one) !== undefined && one.release.inSync?.length === 2,
      fillMs,
    ),
  );
  const { equal, sent } = filled(await cluster.replica(next.node))!;
  t.ok(equal > 2 * sent, `${equal} pages were there, and ${sent} were sent`);
  t.match(await cluster.up('--node', source.node), { status: 0 });
  await bed.expectServed(t);
};

export const hostIsReplaced: Step = async (t, bed) => {
  const { cluster } = bed;
  const [lost] = await bed.backupsOf(await bed.protected());
  const { node, pid } = lost!;
  const replace = (): ReturnType<typeof falcon> =>
    falcon('member', 'replace', cluster.directory, '--node', node);
  t.match(await replace(), { status: 5, err: /ALREADY_RUNNING/ });
  cluster.signalHost(lost!, 'SIGKILL');
  t.ok(await gone(pid, cluster));
  rmSync(join(cluster.directory, node), { recursive: true });
  t.match(
    await cluster.up('--node', node),
    { status: 1, err: /HARD_STATE_LOST/ },
    'an empty vote is no vote',
  );
  t.match(await replace(), { status: 0, out: /is incarnation 2/ });
  t.match(await cluster.up('--node', node), { status: 0, out: /is back: its guest is synced/ });
  t.ok(await cluster.becomes(node, (one) => !one.recovering, fillMs), 'it votes again');
  await bed.expectServed(t);
  const old = await bed.protected();
  cluster.signalHost(old, 'SIGKILL');
  t.equal((await cluster.primary(old.view)).guest.state, 'ready');
  await bed.expectServed(t);
};
