/**
 * An installed Debian with PostgreSQL on its disk, as the demo has it: rows are committed while primaries are killed, the database is
 * checked on each replica, and after the loss of all hosts at once every row is there.
 */
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
const limitMs = 900_000;
t.setTimeout(limitMs);

t.test('a database outlives its hosts', cannot === null ? {} : { skip: cannot }, async (t) => {
  const env = { SERVICE: 'postgres', SEED: '7', KILLS: '2', JSON: '1' };
  const { status, out, err } = await runLong(join(repositoryRoot, 'cluster/demo/run'), [], env, limitMs);
  t.equal(status, 0, err.slice(-2000));
  const report = JSON.parse(out.trimEnd().split('\n').at(-1) ?? '') as Record<string, unknown>;
  t.match(report, { ok: true, wrong: 0, broken: 0, sessions: 1, trouble: { length: 0 } });
  t.ok((report['replies'] as number) > 50, `${report['replies'] as number} rows`);
  t.comment(out);
});
