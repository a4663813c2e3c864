/** Images in every format and wrapping give the same disk. Damaged and foreign ones are refused with the cause. */
import { existsSync, readdirSync, readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { Differences } from '../../src/import/differences.js';
import { inspectBootDisk } from '../../src/import/image-check.js';
import { readImages } from '../../src/import/inputs.js';
import { Progress } from '../../src/lib/progress.js';
import { convertImage } from '../../src/import/qemu-image.js';
import { Scratch } from '../../src/import/scratch.js';
import type { SourceVm } from '../../src/import/source-vm.js';
import { streamTool } from '../../src/import/tools.js';
import { mebibyte } from '../../src/lib/disks.js';
import { FalconError } from '../../src/lib/errors.js';
import type { ImageFormat } from '../../src/lib/file-kinds.js';
import { checkDisks } from '../../src/operations/create/import.js';
import { temporaryDirectory } from '../support/directory.js';
import { biosDisk, shell, uefiDisk } from '../support/disk-images.js';
import { refusal } from '../support/refusal.js';

t.setTimeout(300_000);

const disk = biosDisk();

interface Imported {
  readonly vm: SourceVm;
  readonly disks: readonly Buffer[];
  readonly notes: readonly string[];
}

/** A folder with `disk` in the file `raw`, in which `script` has run. */
function folderWith(t: Test, script: string): string {
  const folder = temporaryDirectory(t);
  writeFileSync(join(folder, 'raw'), disk);
  shell(folder, script);
  return folder;
}

async function take(folder: string, names: string[], format: ImageFormat | null = null): Promise<Imported> {
  const progress = new Progress({ say: () => undefined });
  const context = { progress, scratch: new Scratch(join(folder, 'cluster')), differences: new Differences() };
  try {
    const vm = await readImages(
      names.map((name) => join(folder, name)),
      format,
      context,
    );
    const images = await checkDisks(vm, format !== null, context);
    await inspectBootDisk(images[0]!, context);
    const disks: Buffer[] = [];
    for (const image of images) {
      const path = join(context.scratch.folder(), 'disk');
      await convertImage(image, { path, bytes: image.bytes }, progress);
      disks.push(readFileSync(path));
    }
    return { vm, disks, notes: context.differences.lines() };
  } finally {
    context.scratch.remove();
  }
}

async function givesTheDisk(t: Test, folder: string, ...names: string[]): Promise<void> {
  const { disks } = await take(folder, names);
  t.ok(disks.length === 1 && disks[0]!.subarray(0, disk.length).equals(disk), names.join(' '));
}

t.test('every format is read, and refused when it is cut', async (t) => {
  const formats = {
    'a.qcow2': '-O qcow2',
    'compressed.qcow2': '-O qcow2 -c',
    'a.vmdk': '-O vmdk',
    'stream.vmdk': '-O vmdk -o subformat=streamOptimized',
    'a.vdi': '-O vdi',
    'a.vhd': '-O vpc',
    'a.qed': '-O qed',
    'a.vhdx': '-O vhdx -o block_size=1M',
    'a, b:c.img': '-O raw',
  };
  const commands = Object.entries(formats).map(
    ([name, options]) => `qemu-img convert ${options} raw './${name}'`,
  );
  const folder = folderWith(t, commands.join('\n'));
  for (const name of Object.keys(formats)) {
    await givesTheDisk(t, folder, name);
    const path = join(folder, name);
    // Less than a cluster is lost, which qemu-img check tolerates.
    truncateSync(path, readFileSync(path).lastIndexOf(disk.subarray(-64)) - 4096);
    t.match(
      await refusal(take(folder, [name])),
      /^IMAGE_UNUSABLE .*(incomplete|truncated|copying)/,
      `cut ${name}`,
    );
  }
  t.equal((await take(folder, ['a, b:c.img'], 'raw')).disks.length, 1, '--format raw takes it as it is');
});

t.test('the footer of a fixed VHD is not a part of the disk', async (t) => {
  const folder = folderWith(t, 'qemu-img convert -O vpc -o subformat=fixed,force_size raw a.vhd');
  t.ok((await take(folder, ['a.vhd'])).disks[0]!.equals(disk));
});

t.test('packed images are unpacked, and refused when they are cut or damaged', async (t) => {
  const folder = folderWith(
    t,
    `qemu-img convert -O qcow2 raw 'ä [1].qcow2'; echo hello >README; mkdir sub; cp raw sub/-disk
     gzip -1 <raw >a.gz; xz -0 <raw >a.xz; zstd -q <raw >a.zst; bzip2 -1 <raw >a.bz2; ln -s a.gz latest
     tar cf a.tar README 'ä [1].qcow2'; tar cSzf a.tgz sub; zip -q 'a[1].zip' README 'ä [1].qcow2'; zip -qr b.zip sub`,
  );
  await givesTheDisk(t, folder, 'latest');
  t.match((await take(folder, ['a.tar'])).notes, [
    /^read: ä \[1\]\.qcow2 in /,
    /^dropped: README in .*not a disk image/,
  ]);
  for (const name of ['a.gz', 'a.xz', 'a.zst', 'a.bz2', 'a.tar', 'a.tgz', 'a[1].zip', 'b.zip']) {
    await givesTheDisk(t, folder, name);
    const path = join(folder, name);
    const packed = readFileSync(path);
    writeFileSync(path, packed.subarray(0, 2 * mebibyte));
    t.match(await refusal(take(folder, [name])), /^IMAGE_UNUSABLE .*damaged or incomplete/, `cut ${name}`);
    // tar has no checksum of its members.
    if (name === 'a.tar') continue;
    writeFileSync(path, packed.fill(7, 2 * mebibyte, 2 * mebibyte + 64));
    t.match(await refusal(take(folder, [name])), /^IMAGE_UNUSABLE .*damaged/, `damaged ${name}`);
  }
  t.notOk(
    readdirSync(folder).some((name) => name.startsWith('falcon-import')),
    'nothing unpacked is left',
  );
});

t.test('an archive writes nothing outside the scratch folder, and is bounded', async (t) => {
  const folder = folderWith(
    t,
    `tar cPf up.tar --transform 's|raw|../../../escaped|' raw
     tar cPf absolute.tar --transform "s|raw|$PWD/escaped|" raw
     ln -s "$PWD/raw" link; tar cf link.tar link
     cp raw other; tar cf two.tar raw other
     mkdir many; (cd many; touch $(seq 300)); tar cf many.tar many
     gzip -1 <raw | gzip -1 | gzip -1 | gzip -1 | gzip -1 >deep.gz`,
  );
  await givesTheDisk(t, folder, 'absolute.tar');
  const reasons = {
    'up.tar': /a path that leaves it/,
    'link.tar': /holds no disk image/,
    'two.tar': /several images \(raw, other\)/,
    'many.tar': /more than 256 files/,
    'deep.gz': /packed more than 4 times/,
  };
  for (const [name, reason] of Object.entries(reasons)) t.match(await refusal(take(folder, [name])), reason);
  t.notOk(existsSync(join(folder, 'escaped')));
});

t.test('an image reads only files that the operator has named', async (t) => {
  const folder = folderWith(
    t,
    `qemu-img create -q -f qcow2 -b "$PWD/raw" -F raw middle; qemu-img create -q -f qcow2 -b middle -F qcow2 top
     qemu-img convert -O vmdk -o subformat=monolithicFlat raw d.vmdk
     qemu-img convert -O vmdk -o subformat=twoGbMaxExtentSparse raw s.vmdk
     qemu-img convert -O qcow2 -o "data_file=$PWD/data" raw apart
     tar cf flat.tar d.vmdk d-flat.vmdk; tar cf chain.tar top middle`,
  );
  t.match(await refusal(take(folder, ['top'])), /backing file .*middle.*qemu-img convert -O qcow2 \S+top /);
  t.match(await refusal(take(folder, ['top', 'middle'])), /middle has the backing file .*raw/);
  t.match(await refusal(take(folder, ['chain.tar'])), /has the backing file .*raw/);
  t.match(await refusal(take(folder, ['d.vmdk'])), /keeps its data in .*d-flat.vmdk/);
  t.match(await refusal(take(folder, ['apart'])), /keeps its data in .*data/);
  await givesTheDisk(t, folder, 'top', 'middle', 'raw');
  await givesTheDisk(t, folder, 'd-flat.vmdk', 'd.vmdk');
  await givesTheDisk(t, folder, 's.vmdk', 's-s001.vmdk');
  await givesTheDisk(t, folder, 'apart', 'data');
  await givesTheDisk(t, folder, 'flat.tar');
  for (const name of ['d-flat.vmdk', 's-s001.vmdk', 'data'])
    truncateSync(join(folder, name), statSync(join(folder, name)).size - 4096);
  for (const names of [
    ['d.vmdk', 'd-flat.vmdk'],
    ['s.vmdk', 's-s001.vmdk'],
    ['apart', 'data'],
  ])
    t.match(await refusal(take(folder, names)), /incomplete/, `cut ${names[1]}`);
});

t.test('a backing file is read in the format in which it was checked', async (t) => {
  // QEMU would take `base` for a VMDK descriptor if it had to guess, and read `raw` through it.
  const folder = folderWith(t, 'touch base; qemu-img create -q -f qcow2 -b base -F raw top 1M');
  const base = 'version=1\nCID=1\nparentCID=ffffffff\ncreateType="monolithicFlat"\nRW 2048 FLAT "raw" 0\n';
  writeFileSync(join(folder, 'base'), base.padEnd(1024, '\n'));
  const top = readFileSync(join(folder, 'top'));
  // Hides the header extension that names the backing format.
  top[top.indexOf(Buffer.from('e2792aca', 'hex'))] = 0;
  writeFileSync(join(folder, 'top'), top);
  t.equal((await take(folder, ['top', 'base'])).disks[0]!.toString('latin1', 0, base.length), base);
});

t.test('a damaged second gzip member is not passed through', async (t) => {
  const folder = folderWith(t, 'gzip -1 <raw >a.gz; head -c 512 raw >>a.gz');
  t.match(await refusal(take(folder, ['a.gz'])), /damaged or incomplete/);
});

t.test('what is not an x86 disk is refused with the cause', async (t) => {
  const folder = folderWith(t, 'mkfifo pipe; mkdir folder');
  const iso = Buffer.from(disk);
  iso.write('\x01CD001', 0x8000);
  const files: readonly (readonly [content: string | Buffer, reason: RegExp])[] = [
    ['<!DOCTYPE html><title>404</title>'.padEnd(1024), /an HTML page/],
    ['Access denied\n', /a text file/],
    ['', /it is empty/],
    [Buffer.from('\ufeff<domain type="kvm"/>', 'utf16le'), /libvirt domain; import it with --libvirt/],
    [Buffer.from("7z\xbc\xaf'\x1c", 'latin1'), /7-Zip/],
    [iso, /falcon create DIR --iso/],
    [uefiDisk('BOOTAA64EFI'), /for aarch64/],
  ];
  for (const [content, reason] of files) {
    writeFileSync(join(folder, 'file'), content);
    t.match(await refusal(take(folder, ['file'])), reason);
  }
  for (const name of ['pipe', 'folder'])
    t.match(await refusal(take(folder, [name])), /not a file or a block device/);
  t.match(await refusal(take(folder, ['raw', 'raw'])), /^USAGE .*twice/);
});

const item = (id: number, type: number, fields: Record<string, string | number>, attributes = ''): string => {
  const all = Object.entries({ InstanceID: id, ResourceType: type, ...fields });
  return `<Item ${attributes}>${all.map(([name, value]) => `<r:${name}>${value}</r:${name}>`).join('')}</Item>`;
};

const descriptor = `<?xml version="1.0"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="o" xmlns:r="r" xmlns:vmw="v">
  <References><File ovf:id="f1" ovf:href="my%20system.vmdk.gz" ovf:compression="gzip"/></References>
  <DiskSection>
    <Disk ovf:diskId="data" ovf:capacity="2" ovf:capacityAllocationUnits="byte * 2^20"/>
    <Disk ovf:diskId="system" ovf:fileRef="f1" ovf:capacity="3145728"/>
  </DiskSection>
  <DeploymentOptionSection><Configuration ovf:id="s"/><Configuration ovf:id="l" ovf:default="true"/></DeploymentOptionSection>
  <VirtualSystem ovf:id="wiki"><VirtualHardwareSection>
    ${item(1, 3, { VirtualQuantity: 4 }, 'ovf:configuration="l"')}
    ${item(1, 3, { VirtualQuantity: 1 }, 'ovf:configuration="s"')}
    ${item(2, 4, { VirtualQuantity: 3, AllocationUnits: 'byte * 2^30' })}
    ${item(3, 6, { ResourceSubType: 'lsilogic' })}
    ${item(4, 17, { Parent: 3, AddressOnParent: 1, HostResource: 'ovf:/disk/data' })}
    ${item(5, 17, { Parent: 3, AddressOnParent: 0, HostResource: 'ovf:/disk/system' })}
    ${item(6, 10, { ResourceSubType: 'VmxNet3', Address: '00:50:56:AA:BB:CC' })}
    ${item(7, 35, { ElementName: 'Sound card' })}
    <vmw:Config vmw:key="firmware" vmw:value="efi"/>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>`;

t.test(
  'an OVA gives the hardware and the disks of its descriptor, checked against its manifest',
  async (t) => {
    const folder = folderWith(t, "qemu-img convert -O vmdk raw s.vmdk; gzip -1 <s.vmdk >'my system.vmdk.gz'");
    const pack = (ovf: string, edit = 'cat'): void => {
      writeFileSync(join(folder, 'w.ovf'), ovf);
      shell(folder, `sha256sum --tag w.ovf my* | ${edit} >w.mf; tar cf w.ova w.ovf w.mf my*`);
    };
    pack(descriptor);
    for (const name of ['w.ova', 'w.ovf']) {
      const { vm, disks, notes } = await take(folder, [name]);
      t.match(vm, { cpus: 4, memoryMiB: 3072, firmware: 'uefi', disks: [{ bus: 'lsilogic SCSI' }] });
      t.match(vm.nics, [{ mac: '00:50:56:aa:bb:cc', model: 'vmxnet3' }]);
      t.ok(disks[0]!.equals(disk) && disks[1]!.equals(Buffer.alloc(2 * mebibyte)));
      const source = name === 'w.ova' ? `w.ovf in ${join(folder, name)}` : join(folder, name);
      t.same(notes, [
        `read: my system.vmdk.gz of ${source}`,
        'dropped: Sound card',
        'warning: of 2 deployment options, l was taken',
      ]);
    }
    pack(descriptor, "sed '2s/= ..../= 0000/'");
    t.match(await refusal(take(folder, ['w.ova'])), /my system.vmdk.gz of .* SHA256 checksum differs/);
    for (const reference of ['../raw', join(folder, 'raw'), 'https://appliance.invalid/raw']) {
      pack(descriptor.replace('my%20system.vmdk.gz', reference));
      t.match(await refusal(take(folder, ['w.ova'])), /outside its package/, reference);
    }
    pack(descriptor.replace('my%20system.vmdk.gz', 'raw'));
    t.match(await refusal(take(folder, ['w.ova'])), /refers to raw, which is missing/);
  },
);

t.test('a long step reports its progress, and ends at an interrupt', async (t) => {
  const folder = folderWith(t, 'mkfifo pipe');
  const lines: string[] = [];
  const interrupt = {
    get signal(): NodeJS.Signals | null {
      return lines.length > 0 ? 'SIGINT' : null;
    },
    check(): void {
      if (lines.length > 0) throw new FalconError('INTERRUPTED');
    },
  };
  const progress = new Progress({ say: (line) => lines.push(line) }, interrupt);
  // Nobody writes to the pipe, so tar waits for ever.
  const call = { program: 'tar', args: ['tf', join(folder, 'pipe')], status: () => 'reading' } as const;
  t.match(await refusal(streamTool(call, progress, () => undefined)), /^INTERRUPTED/);
  t.same(lines, ['reading']);
});
