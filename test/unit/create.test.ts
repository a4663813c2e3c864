/** `falcon create`: the disks and the seed of a cloud image, and the drive of an installer. */
import { existsSync, readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { loadConfig } from '../../src/api/directory/cluster.js';
import { seedFiles } from '../../src/import/cloud-init-seed.js';
import { mebibyte } from '../../src/lib/disks.js';
import { cloudInitOf, type CloudInitWishes } from '../../src/operations/create/cloud-init.js';
import { temporaryDirectory } from '../support/directory.js';
import { biosDisk, shell } from '../support/disk-images.js';
import { falcon } from '../support/live-cluster.js';
import type { Ran } from '../support/network.js';

t.setTimeout(300_000);

const create = (directory: string, ...args: string[]): Promise<Ran> =>
  falcon('create', directory, '--accelerator', 'tcg', ...args);

/** A folder with the key pair `id` and `id.pub`. */
function withKey(t: Test): { readonly place: string; readonly key: string } {
  const place = temporaryDirectory(t);
  return {
    place,
    key: shell(place, `ssh-keygen -q -t ed25519 -N '' -C 'ann: "laptop"' -f id; cat id.pub`).trim(),
  };
}

t.test('a cloud image grows, and its seed is a further disk', async (t) => {
  const { place, key } = withKey(t);
  writeFileSync(join(place, 'image'), biosDisk());
  writeFileSync(join(place, 'setup'), '\ufeff#!/bin/sh\r\necho hello\r\n');
  const directory = join(place, 'Web_1');
  const args = [
    join(place, 'image'),
    '--ssh-key',
    join(place, 'id.pub'),
    '--user-data',
    join(place, 'setup'),
  ];
  t.match(await create(directory, ...args, '--disk', '1M'), { status: 2, err: /has 3 MiB/ });
  const network = ['--address', '192.0.2.9/25', '--gateway', '192.0.2.1', '--dns', '192.0.2.2, 2001:db8::53'];
  t.match(await create(directory, ...args, ...network, '--disk', '16M,8M'), { status: 0 });

  const { vm, cluster } = loadConfig(directory);
  t.match(vm, {
    disks: [{ name: 'disk0', sizeMiB: 16 }, { name: 'disk1', sizeMiB: 8 }, { name: 'seed' }],
    hardware: { display: 'vga', rng: true, bootOrder: ['disk0'] },
  });
  const disks = join(directory, 'h1/disks');
  t.equal(statSync(join(disks, 'disk0.raw')).size, 16 * mebibyte);
  t.match(shell(disks, 'isoinfo -d -i seed.raw'), /^Volume id: cidata$/m);
  const read = (name: string): string => shell(disks, `isoinfo -R -i seed.raw -x /${name}`);
  t.equal(read('user-data'), '#!/bin/sh\necho hello\n');
  t.same(JSON.parse(read('meta-data')), {
    'instance-id': cluster,
    'local-hostname': 'web-1',
    'public-keys': [key],
  });
  t.same(JSON.parse(read('network-config')), {
    version: 2,
    ethernets: {
      eth0: {
        match: { macaddress: vm.mac },
        'set-name': 'eth0',
        addresses: ['192.0.2.9/25'],
        routes: [{ to: '0.0.0.0/0', via: '192.0.2.1' }],
        nameservers: { addresses: ['192.0.2.2', '2001:db8::53'] },
      },
    },
  });
});

t.test('what would lock the operator out is refused', async (t) => {
  const { place, key } = withKey(t);
  const address = { address: '192.0.2.9', prefix: 24 };
  const plain = {
    directory: place,
    hostname: null,
    userData: null,
    address,
    dhcp: false,
    gateway: null,
    dns: [],
  };
  const wishes = (more: Partial<CloudInitWishes>): CloudInitWishes => ({ ...plain, sshKeys: [key], ...more });
  const refused: readonly (readonly [Partial<CloudInitWishes>, RegExp])[] = [
    [{ sshKeys: [] }, /no password/],
    [{ sshKeys: [join(place, 'id')] }, /is a private key/],
    [{ sshKeys: [readFileSync(join(place, 'id'), 'utf8')] }, /^wrong usage: --ssh-key is a private key/],
    [{ sshKeys: [key.slice(0, 60)] }, /not a complete/],
    [{ sshKeys: [join(place, 'none')] }, /cannot be read/],
    [{ hostname: 'a b' }, /DNS name/],
    [{ gateway: '192.0.3.1' }, /in the network of 192.0.2.9\/24/],
    [{ dns: ['dns.invalid'] }, /IP addresses/],
    [{ dhcp: true, gateway: '192.0.2.1' }, /DHCP server sets/],
  ];
  for (const [more, message] of refused)
    t.throws(() => cloudInitOf(wishes(more)), { code: 'USAGE', message });

  writeFileSync(join(place, 'keys'), `# the team\r\n\r\nno-pty ${key}\r\n${key}\r\n`);
  const settings = cloudInitOf(wishes({ sshKeys: [join(place, 'keys'), key], dhcp: true }));
  t.same(settings.sshKeys, [`no-pty ${key}`, key]);
  const files = seedFiles(
    { ...settings, userData: null },
    { instanceId: 'a', mac: '52:54:00:00:00:01', ...address },
  );
  t.match(files['network-config'], /"dhcp4": true/);
  t.notMatch(files['network-config'], address.address);
});

t.test('an installer boots after the empty disk', async (t) => {
  const place = temporaryDirectory(t);
  shell(
    place,
    `mkdir cd; head -c 2048 /dev/zero >cd/boot; genisoimage -quiet -o data.iso cd
     genisoimage -quiet -b boot -no-emul-boot -o installer.iso cd; genisoimage -quiet -e boot -no-emul-boot -o uefi.iso cd`,
  );
  const [directory, iso] = [join(place, 'c'), join(place, 'installer.iso')];
  t.match(await create(directory, '--iso', iso, '--disk', '1G', '--dhcp'), {
    status: 2,
    err: /--dhcp is for/,
  });
  t.match(await create(directory, '--iso', join(place, 'data.iso'), '--disk', '1G'), { err: /not bootable/ });
  t.match(await create(directory, '--iso', iso, '--disk', '1G', '--secure-boot'), {
    err: /boots only by BIOS/,
  });
  t.match(await create(directory, '--iso', join(place, 'uefi.iso'), '--disk', '1G', '--check'), {
    status: 0,
    out: /^machine: .*UEFI$/m,
  });
  t.match(await create(directory, '--iso', iso, '--disk', '1G', '--machine', 'q35'), { status: 0 });
  const digest = shell(place, 'sha256sum installer.iso').slice(0, 64);
  t.match(loadConfig(directory).vm, {
    disks: [{ sizeMiB: 1024 }],
    hardware: { machine: 'q35', bootOrder: ['disk0', 'cdrom0'], cdroms: [{ image: digest }] },
  });
  t.ok(existsSync(join(directory, 'media', digest)));
  truncateSync(iso, 48 * 1024);
  t.match(await create(join(place, 'cut'), '--iso', iso, '--disk', '1G'), { status: 1, err: /incomplete/ });
});
