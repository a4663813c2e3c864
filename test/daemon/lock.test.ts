/** The VM's lock between real commands. test/sim/overlap.test.ts has every command and step. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';

import t from 'tap';

import { LockFile } from '../../src/hosts/lock-file.js';
import { waitUntil } from '../../src/lib/time.js';
import { cli, falcon, LiveCluster } from '../support/live-cluster.js';
import { steadyTiming } from '../support/timing.js';

t.setTimeout(300_000);

void t.test('a command that hangs blocks only changes, until its lock is broken', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '3', '--vm', 'none', '--hosts', 'local');
  cluster.configure(() => ({ timing: steadyTiming }));
  t.match(await cluster.up(), { status: 0 });
  const { directory } = cluster;
  const start = (verb: string) => {
    const child = spawn(process.execPath, [cli, verb, directory], { stdio: ['ignore', 'ignore', 'pipe'] });
    t.teardown(() => void child.kill('SIGKILL'));
    return child;
  };
  const first = start('restart');
  const [firstError, firstEnd] = [text(first.stderr), once(first, 'close')];
  const holds = () => new LockFile(directory).record?.holder.pid === first.pid;
  t.ok(await waitUntil(holds, { timeoutMs: 60_000, everyMs: 5 }));
  first.kill('SIGSTOP');

  const second = start('down');
  const notice = await once(second.stderr, 'data');
  const holder = String.raw`falcon restart \(\S+ on \S+, process ${first.pid}, since 20\S+Z\)`;
  t.match(String(notice), new RegExp(`^waiting: ${holder} holds the lock; .*falcon unlock `));
  second.kill('SIGKILL');
  t.match(await falcon('status', directory), { status: 0 });
  t.match(await falcon('unlock', directory), { status: 0, out: new RegExp(`${holder} has lost the lock`) });
  t.match(await cluster.down(), { status: 0 });

  first.kill('SIGCONT');
  t.not((await firstEnd)[0], 0);
  t.match(await firstError, /LOCK_LOST|DAEMON_UNREACHABLE|CHANGE_REFUSED|STOP_REFUSED|START_FAILED/);
  t.same(cluster.processes(), [], 'it has started no replica again');
});
