/** The demo of trouble, as its users run it. */
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { runLong } from '../../support/live-cluster.js';
import { whyNoNamespaces } from '../../support/network.js';

const cannot = whyNoNamespaces();
t.setTimeout(590_000);

t.test('each trouble is noticed, and the VM goes on', cannot === null ? {} : { skip: cannot }, async (t) => {
  const demo = join(repositoryRoot, 'cluster/demo/run');
  const { status, out, err } = await runLong(demo, ['trouble'], { SEED: '7', JSON: '1' });
  t.equal(status, 0, err.slice(-2000));
  const lines = out.trimEnd().split('\n');
  const report = JSON.parse(lines.at(-1) ?? '') as { troubles: { decision: string }[] };
  t.match(report, { ok: true, lost: 0, wrong: 0, connection_survived: true });
  t.same(
    report.troubles.map(({ decision }) => decision),
    ['freeze', 'leave', 'heal', 'freeze'],
  );
  t.comment(lines.slice(0, -1).join('\n'));
});
