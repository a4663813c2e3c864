/** What still works with a falcon.json that is broken or old, and against daemons of an unsupported release. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { keepLastGood, loadConfig, openLastGood, writeConfig } from '../../src/api/directory/cluster.js';
import { parseConfig } from '../../src/api/config/config.js';
import { keepAddressesUnfiltered } from '../../src/api/directory/old-config.js';
import type { Host } from '../../src/hosts/host.js';
import { withHosts } from '../../src/hosts/open-cluster.js';
import { FalconError } from '../../src/lib/errors.js';
import { fetchAll, refuseSilence } from '../../src/operations/replicas.js';
import { temporaryDirectory } from '../support/directory.js';

import t, { type Test } from 'tap';

const short = { version: 1, cluster: 'demo-0a1b2c3d', nodes: [{ name: 'h1', address: '127.0.0.1' }] };

function directoryWith(t: Test, file: object): { directory: string; path: string } {
  const directory = temporaryDirectory(t);
  const path = join(directory, 'falcon.json');
  writeFileSync(path, JSON.stringify(file));
  return { directory, path };
}

void t.test('after a typo the last good configuration is used, and the error is kept', (t) => {
  const { directory, path } = directoryWith(t, { ...short, typo: 1 });
  t.throws(() => openLastGood(directory), { code: 'CONFIG_INVALID' }, 'there never was a good one');
  const config = parseConfig({ ...short, lan: 'learn' });
  keepLastGood({ directory, config: parseConfig(short) });
  writeConfig(directory, config);
  t.equal(openLastGood(directory).configError, undefined);
  for (const [text, code] of [
    ['{', 'CONFIG_UNREADABLE'],
    ['{"knots":[]}', 'CONFIG_INVALID'],
  ] as const) {
    writeFileSync(path, text);
    const place = openLastGood(directory);
    t.same([place.config, place.configError?.code], [config, code]);
    t.throws(() => loadConfig(directory), { code });
  }
  rmSync(path);
  t.throws(() => openLastGood(directory), { code: 'NOT_INITIALISED' });
  t.end();
});

void t.test('a replica is not stopped for a restart that a typo would fail', async (t) => {
  const { directory, path } = directoryWith(t, short);
  writeConfig(directory, parseConfig(short));
  writeFileSync(path, '{');
  await t.rejects(withHosts(openLastGood(directory)).host('h1').restart({ when: 'ordered' }), {
    code: 'CONFIG_UNREADABLE',
  });
});

void t.test('a configuration from before the address filter does not gain one', (t) => {
  const early = { ...short, verbs: {}, poll: {}, timing: {}, log: {}, output: {}, vm: { kind: 'qemu' } };
  const { directory, path } = directoryWith(t, early);
  t.ok(keepAddressesUnfiltered(directory));
  t.strictSame(JSON.parse(readFileSync(path, 'utf8')), {
    ...early,
    vm: { kind: 'qemu', moreAddresses: null },
  });
  const others = [
    { ...short, vm: early.vm },
    { ...early, guard: {} },
    { ...early, vm: { kind: 'qemu', moreAddresses: [] } },
    { ...early, vm: { kind: 'none' } },
  ];
  for (const other of others) {
    writeFileSync(path, JSON.stringify(other));
    t.notOk(keepAddressesUnfiltered(directory));
    t.equal(readFileSync(path, 'utf8'), JSON.stringify(other));
  }
  t.end();
});

void t.test('a daemon from before the previous release is refused, and 0.4.0 is named', async (t) => {
  const old = {
    node: 'h1',
    version: '0.3.0',
    formats: { protocol: { oldest: 9, newest: 13 } },
    role: 'primary',
    peers: [],
  };
  const host = {
    ask: (method: string) =>
      method === 'status' ? Promise.resolve(old) : Promise.reject(new FalconError('METHOD_UNKNOWN', method)),
    journal: () => Promise.resolve([]),
    fate: () => Promise.resolve({ running: true, ended: null }),
  };
  const place = {
    directory: '/nonexistent',
    config: parseConfig(short),
    host: () => host as unknown as Host,
  };
  const rows = await fetchAll(place);
  t.match(rows, [{ node: 'h1', error: { code: 'VERSION_MISMATCH' } }]);
  t.throws(() => refuseSilence(place, rows), {
    code: 'VERSION_MISMATCH',
    message: /0\.3\.0; upgrade the cluster to 0\.4\.0 first/,
  });
});
