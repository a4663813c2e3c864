/** `make chaos` cuts off a primary whose guest has uncommitted input. */
import { realpathSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import type { Report } from '../../chaos/report.js';
import { repositoryRoot } from '../../../src/lib/root.js';
import { temporaryDirectory } from '../../support/directory.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const limitMs = 600_000;
const options = { skip: whyNoNamespaces() ?? false, timeout: limitMs + 90_000 };
t.setTimeout(2 * options.timeout);

async function chaos(more: Record<string, string>): Promise<Report> {
  const env = {
    VM: 'small',
    // With `passive` no acknowledgement leaves before a checkpoint, so there is nothing to get wrong.
    BACKUPS: 'auto',
    ACTIONS: 'uncommitted-input',
    CHAOS_SECONDS: '60',
    SEED: '1',
    JSON: '1',
    ...more,
  };
  const { out } = await runLong(join(repositoryRoot, 'test/chaos/run'), [], env, limitMs);
  return JSON.parse(out.trimEnd().split('\n').at(-1)!) as Report;
}

void t.test('uploads survive', options, async (t) => {
  const { violations, longestWaitMs } = await chaos({});
  t.same(violations, []);
  t.ok('uncommitted-input, primary' in longestWaitMs, 'the fault has struck');
});

void t.test('a primary that acknowledges uncommitted input is caught', options, async (t) => {
  const directory = temporaryDirectory(t);
  const built = realpathSync(process.env['FALCON_NATIVE'] ?? join(repositoryRoot, 'build/native'));
  symlinkSync(join(built, 'falcon-test.node'), join(directory, 'falcon.node'));
  const planted = { FALCON_NATIVE: directory, FALCON_TRUSTS_INPUT: '1', LOGS: join(directory, 'logs') };
  const { violations } = await chaos({ ...planted, CHAOS_SECONDS: '240' });
  t.match(JSON.stringify(violations), /an upload hangs/);
});
