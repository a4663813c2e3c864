/** The names of VMs, and the removal of a cluster's files. No daemon runs. */
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';

import { openPlace, writeConfig } from '../../src/api/directory/cluster.js';
import { parseConfig } from '../../src/api/config/config.js';
import { removeClusterFiles } from '../../src/hosts/removal.js';
import { knownVms, rememberVm, resolveVm } from '../../src/operations/known-vms.js';
import { freeName } from '../../src/operations/create/vm-name.js';
import { listVms } from '../../src/operations/observe/list.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';

function ownRegistry(t: Parameters<typeof temporaryDirectory>[0]): string {
  const base = temporaryDirectory(t);
  process.env['FALCON_REGISTRY'] = join(base, 'registry');
  return base;
}

function makeVm(directory: string, cluster: string, more: object = {}): string {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  writeConfig(
    directory,
    parseConfig({ version: 1, cluster, nodes: [{ name: 'h1', address: '127.0.0.1' }], ...more }),
  );
  rememberVm(directory);
  return directory;
}

t.test("a host knows the name of the operator's directory", (t) => {
  const hosted = join(ownRegistry(t), 'hosted');
  const copy = makeVm(join(hosted, 'falcon-00000002'), 'falcon-00000002', { vmName: 'shop' });
  rmSync(process.env['FALCON_REGISTRY']!, { recursive: true });
  t.match(knownVms(hosted), [{ name: 'shop', directory: copy }]);
  t.end();
});

t.test('a new VM takes no name that is in use', async (t) => {
  const base = ownRegistry(t);
  makeVm(join(base, 'shop'), 'shop-00000001');
  const quiet = { out: () => undefined, say: () => undefined };
  const reserve = (name: string) => Promise.resolve(!['wiki', 'wiki-2'].includes(name));
  const nameOf = (directory: string, name: string, isTyped = false) =>
    freeName({ directory: join(base, directory), name, isTyped, hosted: ['shop-2'], reserve }, quiet);
  t.equal(await nameOf('mail', 'falcon'), 'falcon');
  t.equal(await nameOf('Rehearsal', 'shop'), 'rehearsal', "a backup's name gives way to the directory's");
  t.equal(await nameOf('other/shop', 'falcon'), 'shop-3');
  t.equal(await nameOf('wiki', 'falcon'), 'wiki-3', 'nor one that another command has reserved');
  for (const name of ['shop', 'wiki'])
    await t.rejects(nameOf('copy', name, true), { code: 'CLUSTER_EXISTS' });
});

t.test('a name stands for a directory', async (t) => {
  const base = ownRegistry(t);
  const shop = makeVm(join(base, 'a'), 'shop-00000001');
  const mail = makeVm(join(base, 'mail'), 'falcon-00000002');
  t.same(['shop', 'shop-00000001', 'mail'].map(resolveVm), [shop, shop, mail]);
  t.same(['./shop', 'a', 'falcon', 'other'].map(resolveVm), ['./shop', 'a', 'falcon', 'other']);
  makeVm(join(base, 'b'), 'shop-00000003');
  t.equal(
    codeOf(() => resolveVm('shop')),
    'USAGE',
  );
  t.equal(resolveVm('shop-00000001'), shop);

  writeFileSync(join(mail, 'falcon.json'), `${readFileSync(join(mail, 'falcon.json'), 'utf8')},`);
  t.equal(resolveVm('mail'), mail, 'also after a typo');
  t.match(
    (await listVms()).filter(({ directory }) => directory.startsWith(base)),
    [
      { name: 'mail', state: 'invalid', error: { code: 'CONFIG_UNREADABLE' } },
      { cluster: 'shop-00000001', state: 'down', replicas: { answering: 0, configured: 1 } },
      { cluster: 'shop-00000003', state: 'down' },
    ],
  );
});

t.test('a stale entry names nothing, and is removed', async (t) => {
  const base = ownRegistry(t);
  const directory = makeVm(join(base, 'a'), 'shop-00000001');
  writeFileSync(join(directory, 'falcon.json'), '{"cluster": "mail-00000002"}');
  t.equal(resolveVm('shop'), 'shop', 'another cluster has its directory');
  rmSync(directory, { recursive: true });
  t.equal(resolveVm('shop'), 'shop');
  makeVm(join(base, 'b'), 'mail-00000002');
  t.match(readdirSync(join(base, 'registry')), { length: 1, 0: /^mail-00000002\./ });
  process.env['FALCON_REGISTRY'] = join(base, 'b/falcon.json/registry');
  t.doesNotThrow(() => rememberVm(join(base, 'b')), 'a registry that cannot be written');
});

t.test("a host knows its replicas, and prefers the operator's directory", async (t) => {
  const base = ownRegistry(t);
  const own = makeVm(join(base, 'a'), 'shop-00000001');
  const hosted = join(base, 'hosted');
  for (const name of ['shop-00000001', '.shop-00000001.replaced'])
    cpSync(own, join(hosted, name), { recursive: true });
  t.match(knownVms(hosted), { length: 1, 0: { directory: own } });
  rmSync(own, { recursive: true });
  t.match(knownVms(hosted), { length: 1, 0: { name: 'shop', directory: join(hosted, 'shop-00000001') } });
});

t.test("removal keeps a user's files wherever they are", async (t) => {
  const base = ownRegistry(t);
  const at = (path: string): string => join(base, path);
  const named = (...paths: string[]): object => ({ disks: paths.map(at) });
  const nodes = [named('c/h1/mine.img', 'outside.img'), named('c/h2/disks/a.raw', 'c/h1/wal/deep.img'), {}];
  const directory = makeVm(at('c'), 'shop-00000001', {
    nodes: nodes.map((node, i) => ({ name: `h${i + 1}`, address: `127.0.0.${i + 1}`, ...node })),
    vm: { kind: 'qemu', kernel: at('c/h2/vmlinux'), disks: ['a', 'b'].map((name) => ({ name, sizeMiB: 1 })) },
  });
  const mine = [
    ...['c/h1/mine.img', 'outside.img', 'c/h1/wal/deep.img', 'c/h2/vmlinux', 'c/h3/linked.img'],
    ...['c/backup.qcow2', 'c/h3/disks/earlier.raw', 'c/media/install.iso', 'elsewhere/segment'],
    ...['c/h1/notes', 'c/h2/scripts/start'],
  ];
  const falcons = [
    ...[
      'secret',
      'launch.lock',
      'h1/hard-state',
      'h1/wal/1',
      'h1/falcond.log.1',
      'h1/disks.json.new-12',
      'h1/backup-targets.json',
      'h1/backup-history.json',
      'h1/core-20260101T120000',
      'h2/disks/a.raw',
      'h3/disks/b.raw',
      'h3/disks/b.copy',
    ],
    ...['h2.replaced-1/disks/a.raw', `media/${'0'.repeat(64)}`, 'restored-kernel/kernel', 'restored.json'],
  ].map((path) => `c/${path}`);
  for (const path of [...mine, ...falcons].map(at)) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, 'data');
  }
  symlinkSync(at('c/h3/linked.img'), at('c/h3/disks/a.raw'));
  symlinkSync(at('elsewhere'), at('c/h3/wal'));
  const kept = removeClusterFiles(openPlace(directory));
  t.same(
    mine.filter((path) => !existsSync(at(path))),
    [],
  );
  t.same(
    [...falcons, 'c/falcon.json', 'c/h2.replaced-1'].filter((path) => existsSync(at(path))),
    [],
  );
  t.ok(kept.includes(at('c/backup.qcow2')) && kept.includes(at('elsewhere')), 'and names them');

  const plain = makeVm(at('d'), 'shop-00000002');
  t.same(removeClusterFiles(openPlace(plain)), []);
  t.notOk(existsSync(plain));
});
