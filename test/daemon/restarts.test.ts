/** A replica restarts within its process for each change of the VM's shape, and must release all that it has held. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import t from 'tap';

import { ownGarbage } from '../../src/api/host/lifecycle.js';
import { LiveCluster } from '../support/live-cluster.js';
import { freePorts } from '../support/ports.js';
import type { Held } from '../support/restart-loop.js';

const timeout = 300_000;
const runs = 3;
const program = fileURLToPath(new URL('../support/restart-loop.js', import.meta.url));
t.setTimeout(timeout);

void t.test('repeated restarts leak nothing', { timeout }, async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', '--vm', 'none', '--hosts', 'local');
  const port = await freePorts(1);
  cluster.configure(() => ({ metrics: { port }, guard: { notify: ['/bin/true'] } }));
  const { name } = cluster.place.config.nodes[0]!;
  const words = [ownGarbage, program, cluster.directory, name, String(runs)];
  const { stdout } = await promisify(execFile)(process.execPath, words);
  const held = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as Held);
  t.equal(held.length, runs);
  const [first, last] = [held[0]!, held.at(-1)!];
  t.equal(last.handles, 0, 'no timer or socket of a run stays');
  for (const key of Object.keys(first) as (keyof Held)[])
    t.ok(last[key] <= first[key], `${key}: ${first[key]} after the first run, ${last[key]} after the last`);
});
