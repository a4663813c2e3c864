/** The oldest Node.js that Falcon accepts runs a cluster, and an older one is refused with a code. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { nodeNeeded } from '../../../src/lib/node-version.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { LiveCluster, runLong } from '../../support/live-cluster.js';

const limitMs = 300_000;
t.setTimeout(4 * limitMs);

const files = ['unit/bootstrap', 'unit/admin', 'golden/entry', 'sim/safety-change', 'daemon/members'];

/** Runs `node` of that version. Programs that it starts find the same one. */
function nodeOf(version: string) {
  const folder = execFileSync(join(repositoryRoot, 'cluster/node/fetch'), [version], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
  }).trim();
  const env = { PATH: `${folder}/bin:${process.env['PATH']}`, TAP_TIMEOUT: String(limitMs / 1000) };
  return (script: string, ...args: string[]) =>
    runLong('node', [join(repositoryRoot, script), ...args], env, limitMs);
}

void t.test(`Node.js ${nodeNeeded}.0.0`, { timeout: limitMs }, async (t) => {
  const node = nodeOf(`${nodeNeeded}.0.0`);
  for (const file of files) {
    const ran = await node(`dist/test/${file}.test.js`);
    t.equal(ran.status, 0, `${file}${ran.status === 0 ? '' : `: ${ran.out.slice(-3000)}`}`);
  }
});

for (const version of ['20.20.2', '24.24.0']) {
  void t.test(
    `Node.js ${version} starts no replica, and the commands say why`,
    { timeout: limitMs },
    async (t) => {
      const node = nodeOf(version);
      const falcon = (...args: string[]) => node('dist/src/cli/main.js', ...args);
      const cluster = await LiveCluster.initBy(falcon, t);
      const up = await falcon('up', cluster.directory);
      t.not(up.status, 0);
      t.match(up.err, /NODEJS_OUTDATED/);
      t.match(await falcon('doctor'), { out: `install Node.js ${nodeNeeded} or newer` });
    },
  );
}
