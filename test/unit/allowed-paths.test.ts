/** What a restricted key may ask for, and which paths its configurations may name. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { AllowedPaths } from '../../src/api/host/allowed-paths.js';
import { parseConfig } from '../../src/api/config/config.js';
import { requestedWords } from '../../src/hosts/restricted.js';

const directory = '/var/lib/falcon/shop-0a1b2c3d';
const allowed = new AllowedPaths(['/dev/guests/', '/usr/local/bin/page']);

function configWith({ vm = {}, guard = {}, disks = [] as string[] }) {
  return parseConfig({
    version: 1,
    cluster: 'shop-0a1b2c3d',
    fabric: 'tcp',
    nodes: [{ name: 'h1', address: '10.0.0.1', port: 7400, ssh: 'root@h1', disks }],
    vm: { kind: 'qemu', address: '10.0.0.50', disks: [{ name: 'disk0', sizeMiB: 64 }], ...vm },
    guard,
  });
}

type Change = Parameters<typeof configWith>[0];

function check(change: Change, before: Change | null = null): void {
  allowed.requireConfig({ directory, config: configWith(change) }, before && configWith(before));
}

void t.test('configurations that are allowed', async (t) => {
  const changes: Change[] = [
    {},
    { disks: ['/dev/guests/shop'] },
    { disks: [`${directory}/h1/disks/disk0.raw`] },
    { vm: { kernel: `${directory}/restored-kernel/kernel`, initrd: `${directory}/restored-kernel/initrd` } },
    { guard: { notify: ['/usr/local/bin/page', 'ops'], service: { probe: 'http', path: '/health' } } },
  ];
  for (const change of changes) t.doesNotThrow(() => check(change), JSON.stringify(change));
});

void t.test('configurations that are refused', async (t) => {
  const changes: Change[] = [
    { disks: ['/dev/sda'] },
    { disks: ['/dev/guests/../sda'] },
    { disks: ['/dev/guests-of-others/a'] },
    { disks: [`${directory}/falcon.json`] },
    { vm: { kernel: '/etc/shadow', initrd: '/etc/shadow' } },
    { vm: { qemu: `${directory}/restored-kernel/kernel` } },
    { guard: { notify: ['/usr/local/bin/pager'] } },
    { vm: { qemu: '/dev/guests/program' } },
    { guard: { service: { probe: 'command', command: ['/bin/sh', '-c', 'true'] } } },
  ];
  for (const change of changes)
    t.throws(() => check(change), { code: 'HOST_RESTRICTED' }, JSON.stringify(change));
});

void t.test("what the host's operator has configured may stay, but not change", async (t) => {
  const before = { disks: ['/dev/sdb'], guard: { notify: ['/bin/sh', '-c', 'wall'] } };
  t.doesNotThrow(() => check({ ...before, vm: { cpus: 2 } }, before));
  t.throws(() => check({ ...before, guard: { notify: ['/bin/sh', '-c', 'reboot'] } }, before), {
    code: 'HOST_RESTRICTED',
  });
});

void t.test('the file', async (t) => {
  const file = join(t.testdir(), 'allowed-paths');
  t.equal(AllowedPaths.read(file), null);
  writeFileSync(file, 'dev/guests/\n');
  t.throws(() => AllowedPaths.read(file), { code: 'CONFIG_UNREADABLE' });
});

void t.test('commands', async (t) => {
  t.same(requestedWords(`sh -c 'exec "$@"' sh falcon-host serve`), ['serve']);
  t.same(requestedWords('falcon-host console shop-0a1b2c3d'), ['console', 'shop-0a1b2c3d']);
  const refused = [
    undefined,
    '',
    'bash',
    'falcon-host serve; id',
    'falcon-host tidy a',
    'falcon-host receive ../a',
  ];
  for (const command of [...refused, 'falcon-host restricted', 'falcon down DIR'])
    t.throws(() => requestedWords(command), { code: 'HOST_RESTRICTED' }, String(command));
});
