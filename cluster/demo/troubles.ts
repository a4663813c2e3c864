/** What befalls a host, a service or a guest in the demo of trouble, and in tests: real faults, each where it would be. */
import { execFileSync, spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { fileURLToPath } from 'node:url';

import { QmpClient } from '../../src/adapters/qemu/qmp.js';
import { type ClusterPlace, nodePaths } from '../../src/api/directory/cluster.js';
import type { ReplicaStatus } from '../../src/api/admin/status.js';
import { FalconError } from '../../src/lib/errors.js';
import type { InputFault } from './faulty-daemon.js';
import { reach } from './stage.js';

/** Both are inline commands of Redis. The guest of one node gets the second instead of the first, and answers nobody any more. */
const harmless = 'ECHO everybody-gets-this';
const hanging = 'EVAL "while 1 do end"  0';

/** For the environment of `falcon up`. */
export function withFaultyInput(fault: InputFault): NodeJS.ProcessEnv {
  const daemon = fileURLToPath(new URL('faulty-daemon.js', import.meta.url));
  return { FALCON_DAEMON: daemon, FALCON_TEST_FAULT: JSON.stringify(fault) };
}

/** For the same: the guest of this node can be made to hang. */
export function hangsAt(node: string): NodeJS.ProcessEnv {
  return withFaultyInput({ node, replace: [[harmless, hanging]] });
}

/** A client asks for nothing special. */
export function hangService(place: ClusterPlace): void {
  const { netns, host, port } = reach(place);
  const ask = `exec 3<>/dev/tcp/${host}/${port}; printf '%s\\r\\n' '${harmless}' >&3; read -t 2 -u 3 line; true`;
  execFileSync('ip', ['netns', 'exec', netns, 'bash', '-c', ask]);
}

/** For the guest's kernel: a non-maskable interrupt that nobody has asked for makes it panic. */
export const panicsOnNmi = ['--append', 'unknown_nmi_panic'] as const;

export async function panicGuest({ directory }: ClusterPlace, node: string): Promise<void> {
  const monitor = new QmpClient(connect(nodePaths(directory, node).qmpSocket), { onEvent: () => undefined });
  await monitor.execute('inject-nmi');
  monitor.close();
}

/** Each fdatasync of the thread that writes the log takes `delayMs` longer. Returns what ends that. */
export function slowLogDisk({ pid }: ReplicaStatus, delayMs: number): () => Promise<void> {
  const tasks = `/proc/${pid}/task`;
  const writer = readdirSync(tasks).find(
    (tid) => readFileSync(`${tasks}/${tid}/comm`, 'utf8') === 'falcon-log\n',
  );
  if (writer === undefined) throw new FalconError('INTERNAL', `no thread of ${pid} writes the log`);
  const fault = ['-e', 'trace=fdatasync', '-e', `inject=fdatasync:delay_enter=${delayMs * 1000}`];
  const strace = spawn('strace', ['-qq', '-o', '/dev/null', ...fault, '-p', writer], { stdio: 'ignore' });
  const ended = new Promise<void>((resolve) => {
    strace.once('error', () => resolve());
    strace.once('close', () => resolve());
  });
  return () => {
    strace.kill('SIGTERM');
    return ended;
  };
}
