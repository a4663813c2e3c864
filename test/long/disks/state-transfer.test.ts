/**
 * State transfers that meet trouble, with real guests: whoever dies or stands still in the middle of a session, the client
 * goes on over its one connection, and every replica becomes a full copy again.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { callDaemon, fetchStatus } from '../../../src/api/admin/client.js';
import { nodePaths, shmDirectory } from '../../../src/api/directory/cluster.js';
import type { ReplicaStatus, SyncRecord } from '../../../src/api/admin/status.js';
import { messageOf } from '../../../src/lib/errors.js';
import { monotonicMs, sleep, waitUntil } from '../../../src/lib/time.js';
import { LiveCluster, falcon } from '../../support/live-cluster.js';
import { ownMemoryFileSystem } from '../../support/memory-file-system.js';
import { whyNoNamespaces } from '../../support/network.js';
import { expectNothingLost, expectServed } from '../../support/serving.js';

type Test = Parameters<Parameters<typeof t.test>[0]>[0];

const cannot = whyNoNamespaces();
const skip = cannot === null ? {} : { skip: cannot };
const answerMs = 40_000;
const fillMs = 60_000;
/** What a guest is made to touch while its host's memory file system is full, more than sixteen times what is left there. */
const touchedBytes = 48 * 2 ** 20;
const leftBytes = 2 ** 20;
/** The guest of the source stands still. */
const stillPhases = ['pausing'];
const full = (one: ReplicaStatus): boolean => one.guest.state === 'ready';
t.setTimeout(300_000);

type Outcome = SyncRecord | { readonly ok: false; readonly why: string };

/** Asks the primary to make `target` a copy; resolves when it is over, one way or the other. */
function sync(cluster: LiveCluster, primary: ReplicaStatus, target: string): Promise<Outcome> {
  const { adminSocket } = nodePaths(cluster.directory, primary.node);
  return callDaemon(adminSocket, 'sync', { node: target }, { timeoutMs: fillMs }).catch((error: unknown) => ({
    ok: false,
    why: messageOf(error),
  }));
}

/** Looks at the source as often as it answers, and acts as soon as a session is in one of `phases` (none: any). */
async function inSession(
  cluster: LiveCluster,
  primary: ReplicaStatus,
  phases: readonly string[],
  act: () => void,
): Promise<string | null> {
  const { adminSocket } = nodePaths(cluster.directory, primary.node);
  const until = monotonicMs() + 10_000;
  let begun = false;
  while (monotonicMs() < until) {
    const { active } = (await fetchStatus(adminSocket)).sync;
    if (active !== null) begun = true;
    if (active !== null && (phases.length === 0 || phases.includes(active.phase))) {
      act();
      return active.phase;
    }
    if (begun && active === null) return null;
  }
  return null;
}

t.test('sessions with troubles', skip, async (t) => {
  const cluster = await LiveCluster.init(
    t,
    '--cpus',
    '2',
    '--nodes',
    '3',
    '--name',
    'sessions',
    '--release',
    'immediate',
  );
  const shared = shmDirectory(cluster.place.config.cluster);
  const release = ownMemoryFileSystem(t, shared, '2g');
  t.match(await cluster.up(), { status: 0 });
  const client = await cluster.client(21);
  t.teardown(() => client.stop());
  await client.say('write', answerMs);
  let primary = await cluster.primary();

  const goesOn = async (t: Test): Promise<void> => {
    await expectServed(t, client);
  };
  const becomeFull = async (t: Test): Promise<void> => {
    for (const { name } of cluster.place.config.nodes)
      t.ok(await cluster.becomes(name, full, fillMs), `${name} is a full copy`);
  };
  const others = async (): Promise<ReplicaStatus[]> =>
    (await cluster.replicas()).filter(({ node }) => node !== primary.node);
  await becomeFull(t);

  await t.test('the target is killed in the middle', async (t) => {
    const target = (await others())[0]!;
    const asked = sync(cluster, primary, target.node);
    const phase = await inSession(cluster, primary, [], () => cluster.signalHost(target, 'SIGKILL'));
    t.ok(phase, `while ${phase}`);
    await goesOn(t);
    t.match(await asked, { ok: false });
    t.equal((await cluster.primary()).node, primary.node, 'the primary is who it was');
    t.match(await cluster.up('--node', target.node), { status: 0, out: /is back: its guest is synced/ });
    await goesOn(t);
  });

  await t.test('the target stands still in the middle', async (t) => {
    const target = (await others())[0]!;
    const asked = sync(cluster, primary, target.node);
    const phase = await inSession(cluster, primary, [], () => cluster.signalHost(target, 'SIGSTOP'));
    t.ok(phase, `while ${phase}`);
    await goesOn(t);
    await sleep(3000);
    cluster.signalHost(target, 'SIGCONT');
    const { ok } = await asked;
    t.comment(ok ? 'the session went on' : 'the session was aborted');
    await goesOn(t);
    await becomeFull(t);
  });

  await t.test('the source is killed in the middle', async (t) => {
    const target = (await others())[0]!;
    const dead = primary;
    const asked = sync(cluster, primary, target.node);
    const phase = await inSession(cluster, primary, [], () => cluster.signalHost(dead, 'SIGKILL'));
    t.ok(phase, `while ${phase}`);
    t.match(await asked, { ok: false });
    primary = await cluster.primary(dead.view);
    t.not(primary.node, dead.node);
    await goesOn(t);
    t.match(await cluster.up('--node', dead.node), { status: 0, out: /is back: its guest is synced/ });
    await becomeFull(t);
    await goesOn(t);
  });

  await t.test('the primary stands still past its lease while both guests do', async (t) => {
    const stopped = primary;
    let phase: string | null = null;
    for (let i = 0; i < 12 && phase === null; i++) {
      const target = (await others())[i % 2]!;
      const asked = sync(cluster, primary, target.node);
      phase = await inSession(cluster, primary, stillPhases, () => cluster.signalHost(stopped, 'SIGSTOP'));
      if (phase === null) await asked;
      else void asked;
    }
    t.ok(phase, `while ${phase}`);
    primary = await cluster.primary(stopped.view);
    t.not(primary.node, stopped.node);
    await goesOn(t);
    cluster.signalHost(stopped, 'SIGCONT');
    t.ok(
      await cluster.becomes(stopped.node, (one) => one.role === 'backup' && one.view >= primary.view),
      'it steps down when it goes on',
    );
    await becomeFull(t);
    await goesOn(t);
    primary = await cluster.primary();
  });

  /** It is tried again by itself, until it is done. A machine that stalls may have another primary meanwhile, which begins anew. */
  const madeUpFor = async (t: Test): Promise<void> => {
    const done = ({ sync: { active, last } }: ReplicaStatus): boolean =>
      active === null && last.at(-1)?.ok === true;
    const over = async (): Promise<boolean> =>
      (await cluster.primary()).node !== primary.node || done(await cluster.replica(primary.node));
    t.ok(await waitUntil(over, { timeoutMs: fillMs, everyMs: 200 }), 'the session is made up for');
    await becomeFull(t);
    primary = await cluster.primary();
  };

  await t.test('files of the session cannot be made', async (t) => {
    for (const side of ['source', 'target']) {
      const target = (await others())[0]!;
      const { node } = side === 'source' ? primary : target;
      const inbox = join(shared, `${node}.inbox`);
      rmSync(inbox, { force: true });
      mkdirSync(join(inbox, 'in-the-way'), { recursive: true });
      const outcome = await sync(cluster, primary, target.node);
      t.match(outcome, { ok: false, why: /SYNC_MEMORY/ }, `the inbox of ${node}`);
      await goesOn(t);
      rmSync(inbox, { recursive: true });
      await madeUpFor(t);
    }
    t.match(await sync(cluster, primary, (await others())[0]!.node), { ok: true });
    await goesOn(t);
  });

  await t.test('the memory file system is full', async (t) => {
    const target = (await others())[0]!;
    const { bavail, bsize } = statfsSync(shared);
    const filler = join(shared, 'filler');
    // What guests touch meanwhile has its room; a session takes its memory elsewhere.
    execFileSync('fallocate', ['-l', String(bavail * bsize - leftBytes), filler]);
    const pids = (await cluster.replicas()).map(({ guest }) => guest.pid);
    const { vm } = cluster.place.config;
    if (vm.kind !== 'qemu') throw new Error('a guest is needed');
    const line = `SETRANGE touched ${touchedBytes} x\\r\\n`;
    await cluster.load('redis-load.js', [vm.address, String(vm.port), 'lines', line, 'DEL touched\\r\\n']);
    const outcome = await sync(cluster, primary, target.node);
    t.match(outcome, { ok: true });
    await goesOn(t);
    rmSync(filler);
    await goesOn(t);
    t.same(
      (await cluster.replicas()).map(({ guest }) => guest.pid),
      pids,
      'no guest has ended',
    );
  });

  await t.test('clocks go on while guests stand still', async (t) => {
    const { vm } = cluster.place.config;
    if (vm.kind !== 'qemu') return t.fail('there is no guest');
    const place = [vm.address, String(vm.port)];
    const lead = async (): Promise<number> =>
      (await cluster.load('guest-time.js', place))['leadMs'] as number;
    primary = await cluster.primary();
    const [target] = await others();
    const before = await lead();
    let stoodMs = 0;
    for (let i = 0; i < 6; i++) {
      const record = await sync(cluster, primary, target!.node);
      if (!record.ok) return t.fail(record.why ?? 'no copy');
      stoodMs += record.pauseMs;
    }
    const after = await lead();
    t.ok(Math.abs(after - before) < 20, `${before - after} ms lost of ${stoodMs} that it stood`);
    // It may have to catch up first, and says so.
    const handedOver = await waitUntil(
      async () => {
        const ran = await falcon('transfer-leader', cluster.directory, '--to', target!.node);
        if (ran.status !== 0) t.comment(ran.err);
        return ran.status === 0 || (await cluster.primary()).node === target!.node;
      },
      { timeoutMs: answerMs, everyMs: 500 },
    );
    t.ok(handedOver, 'the copy takes over');
    const copy = await lead();
    t.ok(copy - after > -20 && copy - after < stoodMs, `the copy is ${copy - after} ms ahead`);
    await goesOn(t);
  });

  await t.test('everything is there', async (t) => {
    await expectNothingLost(t, client);
    t.match(await cluster.down(), { status: 0 });
    release();
    t.same(cluster.leftovers(), []);
  });
});
