/** The check that `rescue`, `cdrom insert` and `create --iso` share. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { parseConfig } from '../../src/api/config/config.js';
import { checkIso } from '../../src/import/iso-image.js';
import { readIso } from '../../src/operations/hardware/medium-files.js';
import { temporaryDirectory } from '../support/directory.js';
import { shell } from '../support/disk-images.js';

/** The start of a FAT file system whose directory has `loader`, such as `BOOTX64 EFI`. */
function fatWith(loader: string): Buffer {
  const image = Buffer.alloc(64 * 1024);
  image.writeUInt16LE(512, 11);
  image.writeUInt16LE(image.length / 512, 19);
  image.write('FAT12', 54);
  image.writeUInt16BE(0x55aa, 510);
  image.write(loader, 4096);
  return image;
}

const folder = temporaryDirectory(t);
shell(folder, 'mkdir cd; head -c 2048 /dev/zero >cd/code; head -c 1M /dev/zero >cd/data');
writeFileSync(join(folder, 'cd/x64'), fatWith('BOOTX64 EFI'));
writeFileSync(join(folder, 'cd/arm'), fatWith('BOOTAA64EFI'));

function iso(name: string, options: string): string {
  shell(folder, `genisoimage -quiet ${options} -o ${name} cd`);
  return join(folder, name);
}

const check = (path: string): ReturnType<typeof checkIso> => checkIso({ path, label: 'it' });
const [bios, uefi] = ['-b code -no-emul-boot', '-e x64 -no-emul-boot'];

void t.test('the boot catalogue decides which firmware boots an image', async (t) => {
  const cases = [
    ['', []],
    [bios, ['bios']],
    [uefi, ['uefi']],
    [`${bios} -eltorito-alt-boot ${uefi}`, ['bios', 'uefi']],
    [`${uefi} -eltorito-alt-boot ${bios}`, ['uefi']],
    [`${bios} -eltorito-alt-boot -b x64 -no-emul-boot`, ['bios', 'uefi']],
    ['-b x64 -no-emul-boot', ['uefi']],
    ['-e arm -no-emul-boot', []],
  ] as const;
  for (const [options, firmwares] of cases)
    t.same(check(iso('a.iso', options)).firmwares, firmwares, options);
});

void t.test('a truncated image is refused, wherever it is cut', async (t) => {
  const plain = readFileSync(iso('plain.iso', bios));
  const udfOnly = readFileSync(iso('udf.iso', '-udf'));
  // Its recognition sequence takes the place of ISO 9660's two descriptors.
  udfOnly.copyWithin(16 * 2048, 18 * 2048, 22 * 2048);
  const path = join(folder, 'cut.iso');
  for (const [name, image] of Object.entries({ plain, udfOnly })) {
    writeFileSync(path, image);
    t.doesNotThrow(() => check(path), name);
    for (const bytes of [33_000, 36_000, 100_000, 600_000, 1_200_000]) {
      writeFileSync(path, image.subarray(0, bytes));
      t.throws(() => check(path), { code: 'IMAGE_UNUSABLE', message: /incomplete/ }, `${name} at ${bytes}`);
    }
  }
});

void t.test("a rescue image must fit the VM's firmware, and an inserted one only be complete", async (t) => {
  const said: string[] = [];
  const output = { out: () => undefined, say: (line: string) => void said.push(line) };
  const vmWith = (firmware: string): ReturnType<typeof parseConfig> =>
    parseConfig({
      ...{ version: 1, cluster: 'shop-00000001', nodes: [{ name: 'h1', address: '127.0.0.1', port: 7401 }] },
      vm: { kind: 'qemu', firmware, address: '192.0.2.1', disks: [{ name: 'disk0', sizeMiB: 1 }] },
    });
  const [forBios, forUefi, data] = [iso('bios.iso', bios), iso('uefi.iso', uefi), iso('data.iso', '')];
  const refusals = [
    ['bios', forUefi, /only by UEFI, and the VM's firmware is BIOS/],
    ['uefi', forBios, /only by BIOS, and the VM's firmware is UEFI/],
    ['bios', data, /not bootable/],
    ['uefi', iso('arm.iso', '-e arm -no-emul-boot'), /for aarch64/],
  ] as const;
  for (const [firmware, path, message] of refusals)
    await t.rejects(readIso(vmWith(firmware), path, 'boot', output), { code: 'IMAGE_UNUSABLE', message });
  await readIso(vmWith('uefi'), forUefi, 'boot', output);
  for (const path of [data, forBios, forUefi]) await readIso(vmWith('bios'), path, 'insert', output);
  t.match(
    said.filter((line) => line.startsWith('warning')),
    { length: 1, 0: /uefi.iso boots only by UEFI/ },
  );
  shell(folder, 'head -c 1M data.iso >half.iso; echo text >notes');
  for (const name of ['missing', 'cd', 'notes', 'half.iso'])
    await t.rejects(
      readIso(vmWith('bios'), join(folder, name), 'insert', output),
      { code: 'IMAGE_UNUSABLE' },
      name,
    );
});
