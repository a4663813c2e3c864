/** What a host receives is private, and the directory of a replica reaches the package's scripts as text. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { makeStorageFolder } from '../../src/hosts/storage.js';
import { environmentText } from '../../src/hosts/unit.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { shell } from '../support/disk-images.js';

const modeOf = (path: string): string => (statSync(path).mode & 0o7777).toString(8);

void t.test('received files are private, whatever modes they arrive with', async (t) => {
  const folder = temporaryDirectory(t);
  shell(
    folder,
    `mkdir -m 700 staging; mkdir -m 777 sent sent/disks; touch outside sent/a.raw sent/disks/b.raw
     chmod 644 outside; chmod 666 sent/a.raw; chmod 4555 sent/disks/b.raw; ln -s "$PWD/outside" sent/link
     tar cf sent.tar -C sent .`,
  );
  const module = JSON.stringify(new URL('../../src/hosts/receive.js', import.meta.url));
  const script = `import(${module}).then(({ unpack }) => unpack('staging', () => {})).then(console.log)`;
  const input = readFileSync(join(folder, 'sent.tar'));
  const content = execFileSync(process.execPath, ['-e', script], { cwd: folder, input, encoding: 'utf8' });
  const modes = ['..', '.', 'disks', 'a.raw', 'disks/b.raw', 'link'].map((name) =>
    modeOf(join(folder, content.trim(), name)),
  );
  t.same(modes, ['700', '700', '700', '600', '600', '644'], 'and no link is followed');
});

void t.test('a storage folder that an earlier release has left open becomes private', async (t) => {
  const storage = temporaryDirectory(t);
  const nodes = [{ name: 'h1', address: '127.0.0.1', ssh: 'h1', storage }];
  const config = parseConfig({
    version: 1,
    cluster: 'shop-0a1b2c3d',
    fabric: 'tcp',
    vm: { kind: 'none' },
    nodes,
  });
  shell(storage, 'mkdir -m 755 shop-0a1b2c3d-h1');
  t.equal(modeOf(makeStorageFolder({ directory: storage, config }, config.nodes[0]!)!), '700');
});

const directories = [
  '/var/lib/falcon/shop',
  '/a b/$(touch ran)/`touch ran`;touch ran',
  '/ä/"\\c\\"/\'%n\\',
  '/a\nFALCON_NODE=h2\n"b',
];

void t.test("the package's scripts take the directory as text, also from a file of 0.3.0", async (t) => {
  const folder = temporaryDirectory(t);
  mkdirSync(join(folder, 'run'));
  writeFileSync(join(folder, 'falcon'), '#!/bin/sh\nprintf "%s\\0" "$@"\n', { mode: 0o700 });
  const run = (script: string, ...args: string[]): string[] =>
    execFileSync('sh', ['-c', script, 'sh', ...args], {
      cwd: folder,
      env: { PATH: `${folder}:/usr/bin:/bin` },
      encoding: 'utf8',
    }).split('\0');
  const [preinst, prerm] = ['preinst', 'prerm'].map((name) =>
    readFileSync(join(repositoryRoot, 'cluster/package/files', name), 'utf8')
      .replace('/usr/lib/falcon/cluster/accepts ]', './falcon ]')
      .replace('/usr/lib/falcon/cluster/accepts', './falcon')
      .replaceAll(/\/(run|proc)\/(falcon\/)?/g, '$1/'),
  );
  for (const directory of directories) {
    for (const text of [`FALCON_NODE=h1\nFALCON_DIR=${directory}\n`, environmentText('h1', directory)]) {
      writeFileSync(join(folder, 'run/shop.env'), text);
      t.same(run(preinst!, 'upgrade').slice(0, 2), [directory, 'h1']);
      t.same(run(prerm!, 'remove'), ['down', directory, '--node', 'h1', '']);
    }
  }
  t.same(readdirSync(folder).sort(), ['falcon', 'run'], 'no command has run');
});

void t.test('the package refuses a guest on a QEMU from before 0.4.0', async (t) => {
  const folder = temporaryDirectory(t);
  shell(folder, 'mkdir -p proc/7');
  writeFileSync(join(folder, 'proc/7/cmdline'), 'qemu\0-netdev\0tap,fd=3,falcon=/run/vm.sock\0');
  const preinst = readFileSync(join(repositoryRoot, 'cluster/package/files/preinst'), 'utf8')
    .replace('/usr/lib/falcon/cluster/accepts ]', '/bin/sh ]')
    .replaceAll(/\/(run|proc)\//g, '$1/');
  const upgrade = (unit: string, keys: string) => {
    writeFileSync(join(folder, 'proc/7/cgroup'), `0::/system.slice/${unit}\n`);
    writeFileSync(join(folder, 'proc/7/exe'), `\x7fELF\0vm-clock-nsec\0${keys}`);
    return spawnSync('sh', ['-c', preinst, 'sh', 'upgrade'], { cwd: folder, encoding: 'utf8' });
  };
  const refused = upgrade('falcond@shop.service', '');
  t.equal(refused.status, 1);
  t.match(refused.stderr, /process 7 runs on a QEMU of a release before 0\.4\.0.* Upgrade to 0\.4\.0/);
  t.equal(upgrade('falcond@shop.service', 'clock-ns\0').status, 0);
  t.equal(upgrade('session-1.scope', '').status, 0, "another user's QEMU keeps no package out");
});

void t.test("only a QEMU of Falcon's users keeps the package from being removed", async (t) => {
  const folder = temporaryDirectory(t);
  shell(folder, 'mkdir -p proc/self proc/7 && ln -s /usr/lib/falcon/qemu/qemu-system-x86_64 proc/7/exe');
  writeFileSync(join(folder, 'proc/self/uid_map'), '0 0 4294967295\n');
  const prerm = readFileSync(join(repositoryRoot, 'cluster/package/files/prerm'), 'utf8');
  const statusFor = (uid: number): number | null => {
    writeFileSync(join(folder, 'proc/7/status'), `Name:\tqemu\nUid:\t${uid}\t${uid}\n`);
    const script = prerm.replaceAll(/\/(run|proc)\//g, '$1/');
    return spawnSync('sh', ['-c', script, 'sh', 'remove'], { cwd: folder }).status;
  };
  t.same([0, 0x7012_3456, 1000, 65_534].map(statusFor), [1, 1, 0, 0]);
});
