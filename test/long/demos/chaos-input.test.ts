/** `make chaos` cuts off a primary whose guest has uncommitted input. */
import { join } from 'node:path';

import t from 'tap';

import type { Report } from '../../../cluster/chaos/report.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const limitMs = 600_000;
const timeout = limitMs + 90_000;
t.setTimeout(timeout);

void t.test('uploads survive', { skip: whyNoNamespaces() ?? false, timeout }, async (t) => {
  const env = {
    VM: 'small',
    BACKUPS: 'passive',
    ACTIONS: 'uncommitted-input',
    CHAOS_SECONDS: '60',
    SEED: '1',
    JSON: '1',
  };
  const { out } = await runLong(join(repositoryRoot, 'cluster/chaos/run'), [], env, limitMs);
  const { violations, longestWaitMs } = JSON.parse(out.trimEnd().split('\n').at(-1)!) as Report;
  t.same(violations, []);
  t.ok('uncommitted-input, primary' in longestWaitMs, 'the fault has struck');
});
