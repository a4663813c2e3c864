/** Real daemons without a guest: one member stores each membership later than the primary does. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import t from 'tap';

import { repositoryRoot } from '../../../src/lib/root.js';
import { falcon, LiveCluster } from '../../support/live-cluster.js';

t.setTimeout(300_000);

void t.test('member add reports the protection that holds once all have stored the change', async (t) => {
  const cluster = await LiveCluster.init(t, '--nodes', '1', '--vm', 'none', '--hosts', 'local');
  const library = join(cluster.directory, 'slow-fsync.so');
  const source = join(repositoryRoot, 'bench/services/slow-fsync.c');
  execFileSync('cc', ['-shared', '-fPIC', '-DDELAY_MS=200', '-o', library, source]);
  const add = async () => {
    const ran = await falcon('member', 'add', cluster.directory);
    cluster.reread();
    return ran;
  };
  t.match(await cluster.up(), { status: 0 });
  process.env['LD_PRELOAD'] = library;
  t.match(await add(), { status: 0 });
  delete process.env['LD_PRELOAD'];
  t.match(await add(), { status: 0, out: /h3 is a voting member\nPROTECTED: / });
});
