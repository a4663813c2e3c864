// A checkpoint holds a vCPU whose thread wakes late, as it does on a busy host.
import { spawn } from 'node:child_process';
import { join } from 'node:path';

import t, { type Test } from 'tap';

import { temporaryDirectory } from '../support/directory.js';
import { buildPeer, cannotRun, makeLab } from './lab.js';
import { Lines } from './lines.js';
import type { Machine } from './machine.js';
import { Stream } from './stream.js';

t.setTimeout(300_000);

/** Under qtest, the vCPU's thread waits for a signal. Each such wait then returns 500 ms late. */
async function delayWakeups(t: Test, machine: Machine): Promise<void> {
  const [cpu] = (await machine.execute('query-cpus-fast')) as { 'thread-id': number }[];
  const delay = ['-e', 'trace=rt_sigtimedwait', '-e', 'inject=rt_sigtimedwait:delay_exit=500ms'];
  const strace = spawn('strace', ['-o', '/dev/null', ...delay, '-p', `${cpu!['thread-id']}`]);
  t.teardown(() => void strace.kill('SIGKILL'));
  t.match(await new Lines(strace.stderr, strace.stdin).next(), /attached/);
}

void t.test('a checkpoint holds a vCPU that has work left from a load', { skip: cannotRun() }, async (t) => {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'state');
  const stream = await Stream.start(t, buildPeer(directory), 2048);
  const machine = await makeLab(t).startMachine(`tap,id=n0,${stream.tap}`);
  await machine.execute('stop');
  await machine.execute('falcon-save-state', { path });
  await delayWakeups(t, machine);
  await machine.execute('falcon-load-state', { path });
  await machine.execute('cont');
  await machine.execute('falcon-dirty-start');
  t.equal((await stream.take()).status, 'taken');
});
