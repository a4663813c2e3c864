/** Runs a line in the shell of test/hardware's guest. */
import type { Test } from 'tap';

import { reach } from '../../cluster/demo/stage.js';
import { waitUntil } from '../../src/lib/time.js';
import { startProgram } from './consoles.js';
import { type LiveCluster, runLong } from './live-cluster.js';

/** The guest reports that it is ready just before its shell listens. */
export async function shell(t: Test, cluster: LiveCluster, line: string): Promise<string> {
  const { netns, host } = reach(cluster.place);
  const inside = ['netns', 'exec', netns];
  const listens = async (): Promise<boolean> =>
    (await runLong('ip', [...inside, 'timeout', '5', 'bash', '-c', `</dev/tcp/${host}/23`])).status === 0;
  if (!(await waitUntil(listens, { timeoutMs: 60_000, everyMs: 200 }))) throw new Error('no shell listens');
  const session = startProgram(t, 'ip', [...inside, 'busybox', 'nc', host, '23']);
  session.input.write(`{ ${line}\n} 2>&1; echo =end=\n`);
  const said = await session.out.expect(/^([^]*?)=end=\n/);
  session.stop();
  return said.trim();
}
