/** The restricted key approves no path, and delivers no approval. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import type { HostParams } from '../../src/hosts/host-requests.js';
import { temporaryDirectory } from '../support/directory.js';

const list = join(temporaryDirectory(t), 'allowed-paths');
// It is read when the module loads.
process.env['FALCON_ALLOWED_PATHS'] = list;
const { requireHarmless, restrictHandlers } = await import('../../src/hosts/restricted.js');

const replica = { cluster: 'shop-0a1b2c3d', node: 'h1' };
const refused = { code: 'HOST_RESTRICTED' };

void t.test('a request with a path reaches the daemon only if that has a list to check it by', async (t) => {
  const daemon = { ask: () => 'passed', 'check-shape': () => null };
  const handlers = restrictHandlers(daemon as unknown as Parameters<typeof restrictHandlers>[0]);
  const host = { provider: 'simulator', reach: '/srv/host.json' };
  const requests = [
    { method: 'reshape', params: { step: 'check' } },
    { method: 'backup-target', params: { target: '/srv/backups' } },
    { method: 'fleet', params: { power: host } },
    { method: 'fleet-order', params: { order: { type: 'add-host', host } } },
  ];
  for (const request of requests)
    t.throws(() => handlers.ask({ ...replica, ...request }), refused, request.method);
  t.throws(() => handlers['selftest-open']({} as HostParams<'selftest-open'>), refused);
  t.throws(() => handlers['check-shape']({ ...replica, shape: {} } as HostParams<'check-shape'>), refused);
  for (const method of ['status', 'fleet'])
    t.equal(handlers.ask({ ...replica, method, params: {} }), 'passed');
  writeFileSync(list, '');
  for (const request of requests) t.equal(handlers.ask({ ...replica, ...request }), 'passed');
  t.throws(() => handlers.ask({ ...replica, method: 'agent', params: { execute: 'guest-exec' } }), refused);
});

void t.test('a new replica has no approvals, and no record of unprotect', async (t) => {
  writeFileSync(list, '');
  const folder = temporaryDirectory(t);
  const { cluster } = replica;
  const config = { version: 1, cluster, nodes: [{ name: 'h1', address: '127.0.0.1' }], vm: { kind: 'none' } };
  writeFileSync(join(folder, 'falcon.json'), JSON.stringify(config), { mode: 0o600 });
  mkdirSync(join(folder, 'h1'));
  const files = {
    'checked-paths.json': ['/srv/disk'],
    'backup-targets.json': ['/srv/backups'],
    'remembered.json': {},
    'handover.json': { step: 'released' },
  };
  for (const [name, content] of Object.entries(files)) {
    writeFileSync(join(folder, 'h1', name), JSON.stringify(content));
    t.throws(() => requireHarmless(folder, cluster), refused, name);
    rmSync(join(folder, 'h1', name));
  }
  writeFileSync(join(folder, 'h1/handover.json'), JSON.stringify({ step: 'adopting' }));
  t.doesNotThrow(() => requireHarmless(folder, cluster), 'falcon protect delivers this one');
});
