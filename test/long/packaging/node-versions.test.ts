/** Each Node.js that has support runs a cluster: the addon loads, replicas elect, a lost primary is replaced. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runLong } from '../../support/live-cluster.js';

const limitMs = 300_000;
t.setTimeout(4 * limitMs);

/** The newest of each line; the package has 24. */
const versions = ['20.20.2', '22.24.0', '26.15.1'];
const files = ['unit/bootstrap', 'unit/admin', 'golden/entry', 'sim/safety-change', 'daemon/members'];

for (const version of versions) {
  void t.test(`Node.js ${version}`, { timeout: limitMs }, async (t) => {
    const folder = execFileSync(join(repositoryRoot, 'cluster/node/fetch'), [version], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    }).trim();
    // Programs that a test starts find the same one.
    const env = { PATH: `${folder}/bin:${process.env['PATH']}`, TAP_TIMEOUT: String(limitMs / 1000) };
    for (const file of files) {
      const ran = await runLong('node', [join(repositoryRoot, `dist/test/${file}.test.js`)], env, limitMs);
      t.equal(ran.status, 0, `${file}${ran.status === 0 ? '' : `: ${ran.out.slice(-3000)}`}`);
    }
  });
}
