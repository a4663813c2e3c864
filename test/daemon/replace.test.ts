/** `falcon member replace` for a host that was reinstalled, with the restricted key. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { loadConfig } from '../../src/api/directory/cluster.js';
import { temporaryDirectory } from '../support/directory.js';
import { FakeHosts } from '../support/fake-hosts.js';
import { falcon } from '../support/live-cluster.js';
import { whyNoNamespaces } from '../support/network.js';

t.setTimeout(300_000);

void t.test(
  'it keeps its address, and gets no program of the primary',
  { skip: whyNoNamespaces() ?? false },
  async (t) => {
    const base = temporaryDirectory(t);
    process.env['FALCON_ALLOWED_PATHS'] = join(base, 'allowed-paths');
    writeFileSync(join(base, 'allowed-paths'), '');
    const hosts = new FakeHosts(t, { restricted: true });
    const directory = join(base, 'c');
    t.match(await falcon('init', directory, ...hosts.options.slice(0, -2), '--vm', 'none'), { status: 0 });
    t.match(await falcon('up', directory), { status: 0 });
    t.match((await falcon('health', directory)).out, /1 replica failure, but one machine holds all replicas/);
    const before = loadConfig(directory);
    const on = (host: string): string => join(hosts.clustersOf(host), before.cluster);
    for (const host of ['h1', 'h2']) {
      const guard = { ...before.guard, notify: ['/usr/bin/true'] };
      writeFileSync(join(on(host), 'falcon.json'), JSON.stringify({ ...before, guard }));
    }
    t.match(await falcon('down', directory, '--node', 'h3'), { status: 0 });
    rmSync(on('h3'), { recursive: true });

    const replace = (...more: string[]) => falcon('member', 'replace', directory, '--node', 'h3', ...more);
    t.match(await replace('--address', '10.78.0.33', '--unchecked'), {
      status: 8,
      err: /CHANGE_REFUSED: .*h3 has no address 10.78.0.33/,
    });
    t.match(await replace('--host', 'h2=10.78.0.22'), {
      status: 2,
      err: /h2 and the new member at h2 are on the same host/,
    });
    t.match(await replace('--check'), { status: 0, out: /h3 can be replaced/ });
    for (const copy of [directory, on('h1'), on('h2')])
      t.match(loadConfig(copy).nodes[2], { address: '10.78.0.3', incarnation: 1 });

    t.match(await replace(), {
      status: 0,
      err: /differs in guard\.notify/,
    });
    t.match(loadConfig(directory).nodes[2], { address: '10.78.0.3', incarnation: 2 });
    for (const copy of [directory, on('h3')])
      t.notMatch(readFileSync(join(copy, 'falcon.json'), 'utf8'), '/usr/bin/true');
    t.match(await falcon('down', directory), { status: 0 });
  },
);
