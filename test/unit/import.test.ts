/** Images and libvirt domains become the disks and the hardware of a new cluster. */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { loadConfig } from '../../src/api/directory/cluster.js';
import { mebibyte } from '../../src/lib/disks.js';
import { repositoryRoot } from '../../src/lib/root.js';
import { temporaryDirectory } from '../support/directory.js';
import { biosDisk, shell, uefiDisk } from '../support/disk-images.js';
import { falcon } from '../support/live-cluster.js';
import type { Ran } from '../support/network.js';

t.setTimeout(300_000);

const importTo = (directory: string, ...args: string[]): Promise<Ran> =>
  falcon('import', directory, '--accelerator', 'tcg', ...args);

t.test('several images', async (t) => {
  const place = temporaryDirectory(t);
  const content = biosDisk(5 * mebibyte + 4096);
  writeFileSync(join(place, 'raw'), content);
  shell(place, 'qemu-img convert -O qcow2 raw b.qcow2; qemu-img create -q -f qcow2 b.qcow2.1 1M');
  const [image, plain] = [join(place, 'b.qcow2'), join(place, 'plain')];
  const options = [
    '--memory',
    '0.5g',
    '--address',
    '192.0.2.7/255.255.255.128',
    '--mac',
    '52-54-00-AB-CD-EF',
  ];
  t.match(await importTo(plain, image, `${image}.1`, ...options), {
    status: 0,
    out: /changed: .*grows .* 6 MiB/,
  });
  t.match(loadConfig(plain).vm, {
    ...{ firmware: 'bios', memoryMiB: 512, address: '192.0.2.7', prefix: 25, port: 22, moreAddresses: null },
    disks: [
      { name: 'disk0', sizeMiB: 6 },
      { name: 'disk1', sizeMiB: 1 },
    ],
    ...{ onPoweroff: 'stop', mac: '52:54:00:ab:cd:ef' },
    hardware: { machine: 'i440fx', display: 'vga', rng: true, uuid: /^[0-9a-f-]{36}$/ },
  });
  const disk = join(plain, 'h1/disks/disk0.raw');
  t.equal(statSync(disk).size, 6 * mebibyte);
  t.equal(statSync(disk).mode & 0o777, 0o600);
  t.ok(readFileSync(disk).subarray(0, content.length).equals(content));
  t.notOk(existsSync(join(plain, 'h2/disks')), 'the others get theirs later');
  t.match(await importTo(join(place, 'one'), image, '--address', '192.0.2.7'), {
    ...{ status: 0, out: /warning: .*b.qcow2.1 was not imported/, err: /assuming \/24/ },
  });
});

t.test('a disk that boots by UEFI only gets UEFI', async (t) => {
  const place = temporaryDirectory(t);
  writeFileSync(join(place, 'raw'), uefiDisk('BOOTX64 EFI'));
  const { out } = await importTo(join(place, 'c'), join(place, 'raw'));
  t.match(out, /changed: the VM gets UEFI/);
  t.notMatch(out, /warning/);
  t.match(loadConfig(join(place, 'c')).vm, { firmware: 'uefi' });
});

t.test('a domain keeps its hardware, and what Falcon lacks is replaced and listed', async (t) => {
  const place = temporaryDirectory(t);
  const [variables, iso] = [Buffer.alloc(528 * 1024, 'boot entries'), Buffer.from('a medium')];
  writeFileSync(join(place, 'system'), uefiDisk(''));
  writeFileSync(join(place, 'vars'), variables);
  writeFileSync(join(place, 'iso'), iso);
  shell(place, 'qemu-img create -q -f qcow2 nested 1G; truncate -s 1M nested');
  const xml = `<domain><memory unit='MiB'>300</memory><vcpu>2</vcpu><uuid>${'ab'.repeat(16)}</uuid>
    <os><type machine='pc-q35-9.0'>hvm</type><loader type='pflash'/><nvram>${place}/vars</nvram></os>
    <clock offset='localtime'/>
    <devices>
      <disk><driver type='raw'/><source file='${place}/nested'/><target dev='hda'/></disk>
      <disk><source file='${place}/system'/><target dev='vda'/><serial>S1</serial><boot order='1'/></disk>
      <disk device='cdrom'><source file='${place}/iso'/><target dev='sda' bus='sata'/><boot order='2'/></disk>
      <interface><model type='virtio'/><address type='pci' bus='0x07' slot='0x00'/></interface>
      <interface><model type='e1000'/><address type='pci' bus='0x10' slot='0x01'/></interface>
      <sound/>
    </devices></domain>`;
  // As PowerShell's redirection saves it.
  writeFileSync(join(place, 'domain.xml'), Buffer.from(`\ufeff${xml}`, 'utf16le'));
  const directory = join(place, 'c');
  const { status, out, err } = await importTo(directory, '--libvirt', join(place, 'domain.xml'));
  t.equal(status, 0, err);
  const [variablesDigest, isoDigest] = [variables, iso].map((one) =>
    createHash('sha256').update(one).digest('hex'),
  );
  t.match(loadConfig(directory).vm, {
    ...{ memoryMiB: 300, cpus: 2, firmware: 'uefi', moreCards: [{ mac: /^52:54:00/ }] },
    disks: [
      { bus: 'sata', sizeMiB: 1 },
      { bus: 'virtio-blk', serial: 'S1' },
    ],
    hardware: {
      ...{ machine: 'q35', rtc: 'localtime', uuid: /^abababab-/, uefiVariables: variablesDigest },
      ...{ bootOrder: ['disk1', 'cdrom0'], nicModels: ['virtio-net', 'e1000e'], slots: { nic0: 7 } },
      cdroms: [{ bus: 'sata', image: isoDigest }],
    },
  });
  t.same(readdirSync(join(directory, 'media')).sort(), [variablesDigest, isoDigest].sort());
  t.ok(readFileSync(join(directory, 'h1/disks/disk0.raw')).equals(readFileSync(join(place, 'nested'))));
  const listed = [
    /hda: ide becomes SATA/,
    /hda gets another identifier in \/dev\/disk\/by-id/,
    /pc-q35-9.0 becomes/,
    /e1000 becomes e1000e/,
    /NIC 2 moves/,
    /<sound>/,
  ];
  for (const line of [...listed, /nested is read as raw/]) t.match(out, line);
  t.same(
    out.match(/(?<=^read: ).*/gm)?.sort(),
    ['iso', 'nested', 'system', 'vars'].map((name) => join(place, name)),
    'every file that the domain names is listed',
  );
});

t.test('a refusal leaves nothing', async (t) => {
  const place = temporaryDirectory(t);
  shell(place, "echo '<html>' | gzip >page.gz; truncate -s 1G large");
  const directory = join(place, 'c');
  t.match(await importTo(directory, join(place, 'page.gz')), { status: 1, err: /IMAGE_UNUSABLE: .*HTML/ });
  t.match(await importTo(directory, '--libvirt', join(place, 'large')), {
    status: 1,
    err: /too large for a libvirt/,
  });
  t.match(await importTo(directory, join(place, 'none')), { status: 1, err: /IMAGE_UNUSABLE/ });
  t.match(await importTo(directory), { status: 2, err: /either IMAGE or --libvirt/ });
  t.same(readdirSync(place).sort(), ['large', 'page.gz']);
});

t.test('text from a foreign file reaches neither the terminal nor a shell', async (t) => {
  const place = temporaryDirectory(t);
  const disk = `<disk type='network'><source protocol='rbd'/><target dev='a;echo hi\u009b2J'/></disk>`;
  writeFileSync(join(place, 'd.xml'), `<domain><memory>65536</memory><devices>${disk}</devices></domain>`);
  const { err } = await importTo(join(place, 'c'), '--libvirt', join(place, 'd.xml'));
  t.match(err, "--disk-file 'a;echo hi 2J=FILE'");
  t.notMatch(err.trimEnd(), /\p{Cc}/u);
});

t.test('nothing is unpacked where others may write', async (t) => {
  const place = temporaryDirectory(t);
  chmodSync(place, 0o777);
  t.match(await importTo(join(place, 'c'), join(place, 'none')), { err: /NOT_PRIVATE/ });
});

t.test('--check lists the losses and makes nothing; a script has to name them', async (t) => {
  const place = temporaryDirectory(t);
  const [directory, storage] = [join(place, 'c'), join(place, 'tank')];
  writeFileSync(join(place, 'raw'), biosDisk(mebibyte));
  writeFileSync(
    join(place, 'vm.conf'),
    `virtio0: ${place}/raw\nnet0: virtio=BC:24:11:00:00:01\nhostpci0: 01:00\n`,
  );
  const run = (...more: string[]): Promise<Ran> =>
    importTo(directory, '--proxmox', join(place, 'vm.conf'), ...more);
  t.match(await run('--check'), {
    status: 8,
    out: /^copy: disk disk0, 1 MiB[^]*would lose hostpci0.*--drop hostpci0/m,
  });
  t.match(await run('--check', '--drop', 'hostpci0'), { status: 0, out: /the VM can be imported/ });
  t.match(await run('--storage', storage), { status: 2, err: /no directory/ });
  t.same(readdirSync(place).sort(), ['raw', 'vm.conf']);

  mkdirSync(storage);
  t.match(await run('--storage', storage), { status: 8, out: /^the VM would lose hostpci0/m });
  t.same(readdirSync(place, { recursive: true }).sort(), ['raw', 'tank', 'vm.conf']);
  symlinkSync(storage, join(place, 'link'));
  t.match(await run('--storage', join(place, 'link')), {
    status: 2,
    err: /symbolic link; name \S+tank instead/,
  });
  t.match(await run('--storage', storage, '--drop', 'hostpci0'), { status: 0, out: /^dropped: hostpci0/m });
  t.match(readdirSync(storage, { recursive: true }).join(), /disk0\.raw/);
  t.notOk(existsSync(join(directory, 'h1/disks/disk0.raw')));
});

t.test('on a terminal, a device is dropped only with consent', async (t) => {
  const place = temporaryDirectory(t);
  writeFileSync(join(place, 'raw'), biosDisk(mebibyte));
  writeFileSync(
    join(place, 'vm.conf'),
    `virtio0: ${place}/raw\nnet0: virtio=BC:24:11:00:00:01\nvirtiofs0: a\n`,
  );
  const command = `${process.execPath} ${repositoryRoot}/dist/src/cli/main.js import c --accelerator tcg --proxmox vm.conf`;
  const answer = (input: string): unknown =>
    spawnSync('script', ['--return', '--command', command, '/dev/null'], {
      cwd: place,
      input,
      encoding: 'utf8',
    });
  t.match(answer('no\n'), { stdout: /would lose virtiofs0[^]*nothing was imported[^]*falcon help [A-Z]/ });
  t.notOk(existsSync(join(place, 'c')));
  t.match(answer('drop\n'), { status: 0, stdout: /dropped: virtiofs0/ });
});
