/** The daemon ends a snapshot that would harm the VM, without help from the backup's process. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, utimesSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import t, { type Test } from 'tap';

import { SnapshotFiles } from '../../src/adapters/archive/snapshot-files.js';
import { SnapshotGuard } from '../../src/adapters/archive/snapshot-guard.js';
import { bounds } from '../../src/lib/bounds.js';
import { waitUntil } from '../../src/lib/time.js';
import { temporaryDirectory } from '../support/directory.js';

interface Guarded {
  readonly files: SnapshotFiles;
  readonly guard: SnapshotGuard;
  readonly reader: ChildProcess;
  readonly server: ChildProcess;
  /** What the guard has reported and done. */
  readonly calls: string[];
}

const { snapshotStuckMs: stuckMs, backupAbortMs: abortMs } = bounds;

async function guarded(t: Test): Promise<Guarded> {
  const files = new SnapshotFiles(temporaryDirectory(t));
  const [reader, server] = [spawn('sleep', ['600']), spawn('sleep', ['600'])];
  t.teardown(() => [reader.kill('SIGKILL'), server.kill('SIGKILL')]);
  mkdirSync(files.directory);
  writeFileSync(files.undoImage(0), 'clusters');
  await files.recordUsers(reader.pid!, [server.pid!]);
  const calls: string[] = [];
  const guard = new SnapshotGuard(files, {
    removeFilters: async () => void calls.push('filters'),
    aborted: (why) => calls.push(why),
  });
  await guard.check(0);
  return { files, guard, reader, server, calls };
}

async function signalOf(child: ChildProcess): Promise<string | null> {
  if (child.signalCode === null) await once(child, 'exit');
  return child.signalCode;
}

void t.test('a snapshot without room is freed, even while it is open', async (t) => {
  const { files, guard, server, calls } = await guarded(t);
  const image = await open(files.undoImage(0));
  t.teardown(() => image.close());
  files.whyNoRoom = async () => 'no room';
  for (const now of [1, 2]) await guard.check(now);
  t.same(calls, ['no room', 'filters']);
  t.equal(await files.whyAborted(), 'no room');
  t.match(await image.stat(), { size: 0, nlink: 0 });
  t.equal(await signalOf(server), 'SIGKILL');
});

void t.test('a stuck backup is aborted, then resumed, then killed', async (t) => {
  const { files, guard, reader, calls } = await guarded(t);
  const becomes = (suspended: boolean): Promise<boolean> =>
    waitUntil(async () => (await files.users('readers'))[0]?.suspended === suspended, {
      timeoutMs: 20_000,
      everyMs: 5,
    });
  utimesSync(files.usersFile, 1, 1);
  for (const now of [stuckMs, 2 * stuckMs - 1]) await guard.check(now);
  t.same(calls, [], 'progress counts, whatever its clock says');
  reader.kill('SIGSTOP');
  await becomes(true);
  await guard.check(2 * stuckMs);
  t.same(calls, ['it has made no progress for 5 min', 'filters']);
  await guard.check(2 * stuckMs + 1);
  t.ok(await becomes(false));
  await guard.check(2 * stuckMs + abortMs);
  t.equal(await signalOf(reader), 'SIGKILL');
  t.equal(await guard.check(3 * stuckMs), false);
});

void t.test('what a crash has left is removed, and the new owner of a pid is spared', async (t) => {
  const { files, guard, reader } = await guarded(t);
  const earlier = [{ pid: reader.pid, startedAt: '1' }];
  writeFileSync(files.usersFile, JSON.stringify({ readers: earlier, servers: earlier }));
  for (const now of [0, stuckMs, stuckMs + abortMs]) await guard.check(now);
  t.notOk(existsSync(files.directory));
  reader.kill('SIGTERM');
  t.equal(await signalOf(reader), 'SIGTERM');
});
