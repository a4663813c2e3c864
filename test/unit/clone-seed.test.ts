/** The cloud-init seed of a clone fits the clone. No guest runs. */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { checkDescription, partsOf } from '../../src/api/archive/manifest.js';
import type { QemuVmConfig } from '../../src/api/config/vm-config.js';
import { loadConfig } from '../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import { type CloudInit, seedFiles } from '../../src/import/cloud-init-seed.js';
import { freeTargets, writeManifest } from '../../src/operations/archive/archive-files.js';
import { Work } from '../../src/operations/archive/work.js';
import type { CloneParams } from '../../src/operations/create/clone.js';
import { restoreVm } from '../../src/operations/create/restore.js';
import { temporaryDirectory } from '../support/directory.js';
import { shell } from '../support/disk-images.js';

t.setTimeout(120_000);

const original = { mac: '52:54:00:0a:00:01', address: '192.0.2.9', prefix: 24 };
const near = { address: { address: '192.0.2.51', prefix: 24 } };
const far = { address: { address: '198.51.100.7', prefix: 25 } };

interface Cloned {
  readonly cluster: string;
  readonly vm: QemuVmConfig;
  readonly said: string;
  read(name: string): string;
}

/** Makes the backup of a VM whose seed has `files`, and returns a function that clones it. */
async function backupWith(
  t: Test,
  drive: 'disk' | 'cdrom',
  files: Record<string, string | Buffer>,
  label = 'cidata',
): Promise<(clone: Partial<CloneParams>) => Promise<Cloned>> {
  const base = temporaryDirectory(t);
  mkdirSync(join(base, 'files'));
  for (const [name, content] of Object.entries(files)) writeFileSync(join(base, 'files', name), content);
  const digest = shell(
    base,
    `genisoimage -quiet -R -V ${label} -o seed files; truncate -s 4M seed; sha256sum seed`,
  ).slice(0, 64);
  const system = { name: 'disk0', sizeMiB: 5 };
  const drives =
    drive === 'disk'
      ? { disks: [system, { name: 'seed', sizeMiB: 4 }] }
      : { disks: [system], hardware: { cdroms: [{ name: 'cd', image: digest }] } };
  const description = checkDescription({
    ...{ cluster: 'shop-0a1b2c3d', node: 'h1', createdAt: new Date().toISOString(), nodes: 1 },
    ...{ durability: 'memory', kernelAppend: null, output: {} },
    vm: { kind: 'qemu', firmware: 'bios', memoryMiB: 32, ...original, ...drives },
  });
  const file = join(base, 'backup');
  const targets = freeTargets(file, description.vm);
  shell(base, `truncate -s 5M backup; mv seed backup${partsOf(description.vm)[1]!.suffix}`);
  await writeManifest({ to: file, format: 'raw' }, description, targets, new Work(() => undefined));

  return async (clone) => {
    const parent = temporaryDirectory(t);
    const [directory, lines] = [join(parent, 'Staging_2'), [] as string[]];
    const hosts = { machines: [], bridges: [], namespaces: true, autoAccelerator: false, unchecked: false };
    const cluster = {
      ...hosts,
      name: null,
      nodes: null,
      fabric: null,
      durability: null,
      lan: null,
      release: null,
    };
    const machine = { qemu: null, accelerator: 'tcg', cpuModel: null, backups: null };
    await restoreVm(
      directory,
      { file, cluster, machine, clone: { address: null, gateway: null, dns: [], ...clone } },
      { out: (line) => void lines.push(line), say: () => undefined },
    );
    t.same(readdirSync(parent), ['Staging_2'], 'no temporary file is left');
    const config = loadConfig(directory);
    const vm = qemuVmOf(config);
    const seed = drive === 'disk' ? 'h1/disks/seed.raw' : `media/${vm.hardware!.cdroms[0]!.image}`;
    const read = (name: string): string => shell(directory, `isoinfo -R -i ${seed} -x /${name}`);
    return { cluster: config.cluster, vm, said: lines.join('\n'), read };
  };
}

function ownSeed(network: CloudInit['network']): Record<string, string | Buffer> {
  const settings = { hostname: 'shop', sshKeys: ['a key'], userData: Buffer.from('#!/bin/sh\n'), network };
  return seedFiles(settings, { ...original, instanceId: 'shop-0a1b2c3d' });
}

const nicOf = (cloned: Cloned): Record<string, unknown> =>
  (JSON.parse(cloned.read('network-config')) as { ethernets: { eth0: Record<string, unknown> } }).ethernets
    .eth0;

await t.test('a seed of falcon create, with a static address', async (t) => {
  const clone = await backupWith(
    t,
    'disk',
    ownSeed({ kind: 'static', gateway: '192.0.2.1', dns: ['192.0.2.2'] }),
  );
  const first = await clone(near);
  t.same(JSON.parse(first.read('meta-data')), {
    'instance-id': first.cluster,
    'local-hostname': 'staging-2',
    'public-keys': ['a key'],
  });
  t.equal(first.read('user-data'), '#!/bin/sh\n');
  t.match(nicOf(first), {
    match: { macaddress: first.vm.mac },
    addresses: ['192.0.2.51/24'],
    routes: [{ via: '192.0.2.1' }],
    nameservers: { addresses: ['192.0.2.2'] },
  });
  const cutOff = await clone(far);
  t.equal(nicOf(cutOff)['routes'], undefined);
  t.match(cutOff.said, 'it has no gateway');
  t.match(nicOf(await clone({ ...far, gateway: '198.51.100.1', dns: ['198.51.100.2'] })), {
    addresses: ['198.51.100.7/25'],
    routes: [{ via: '198.51.100.1' }],
    nameservers: { addresses: ['198.51.100.2'] },
  });
  await t.rejects(clone({ gateway: '198.51.100.1' }), { code: 'USAGE', message: /network of 192.0.2.9\/24/ });
});

await t.test('a seed of falcon create, with DHCP', async (t) => {
  const cloned = await (await backupWith(t, 'disk', ownSeed({ kind: 'dhcp' })))(near);
  t.match(nicOf(cloned), { match: { macaddress: cloned.vm.mac }, dhcp4: true });
  t.match(cloned.said, `reserve 192.0.2.51 for ${cloned.vm.mac}`);
});

await t.test("another program's seed, in a CD-ROM drive", async (t) => {
  const network = (mac: string, address: string): string =>
    `version: 1\nconfig:\n- type: physical\n  mac_address: '${mac}'\n  subnets:\n  - {address: ${address}, gateway: 192.0.2.99}\n`;
  const clone = await backupWith(t, 'cdrom', {
    'meta-data': 'instance-id: 5f1e\nlocal-hostname: shop\n',
    'network-config': network(original.mac.toUpperCase(), original.address),
    'user-data': '#cloud-config\n',
    'vendor-data': 'a: b',
  });
  const first = await clone(near);
  t.equal(first.read('meta-data'), `instance-id: "${first.cluster}"\nlocal-hostname: shop\n`);
  t.equal(first.read('network-config'), network(first.vm.mac, '192.0.2.51'));
  t.equal(first.read('vendor-data'), 'a: b');
  const moved = await clone({ ...far, gateway: '198.51.100.1' });
  t.match(nicOf(moved), { match: { macaddress: moved.vm.mac }, addresses: ['198.51.100.7/25'] });
});

await t.test('a seed without an instance id gets one', async (t) => {
  const cloned = await (await backupWith(t, 'disk', { 'meta-data': '', 'user-data': '' }, 'CIDATA'))({});
  t.equal(cloned.read('meta-data').trim(), `instance-id: "${cloned.cluster}"`);
});

await t.test('other data stays as it is', async (t) => {
  const files = { 'meta-data': 'instance-id: a\n', 'setup.sh': '' };
  const withMore = await (await backupWith(t, 'disk', files))({});
  t.equal(withMore.read('meta-data'), files['meta-data']);
  t.match(withMore.said, "its cloud-init seed is the original's");
  const clone = await backupWith(t, 'disk', { 'meta-data': files['meta-data'] }, 'data');
  t.equal((await clone({})).read('meta-data'), files['meta-data']);
  await t.rejects(clone({ dns: ['192.0.2.2'] }), {
    code: 'USAGE',
    message: /need a VM with a cloud-init seed/,
  });
});
