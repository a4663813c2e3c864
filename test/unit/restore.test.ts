/** Backups as files, and the clusters that are made from them. No guest runs. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import {
  chmodSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t from 'tap';

import { BackupStaging } from '../../src/adapters/archive/archive-staging.js';
import {
  checkDescription,
  formatManifest,
  type ImageFormat,
  partsOf,
} from '../../src/api/archive/manifest.js';
import { loadConfig } from '../../src/api/directory/cluster.js';
import { qemuVmOf } from '../../src/api/directory/vm-shape.js';
import type { QemuVmConfig } from '../../src/api/config/vm-config.js';
import { mebibyte } from '../../src/lib/disks.js';
import { freeTargets, readManifest, writeManifest } from '../../src/operations/archive/archive-files.js';
import { Work } from '../../src/operations/archive/work.js';
import { type RestoreParams, restoreVm, verifyArchive } from '../../src/operations/create/restore.js';
import { temporaryDirectory } from '../support/directory.js';
import { codeOf } from '../support/error-code.js';
import { refusal } from '../support/refusal.js';

const quiet = { out: () => undefined, say: () => undefined };
const sha256 = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex');
const iso = randomBytes(2048);
const disks = [
  { name: 'system', sizeMiB: 2 },
  { name: 'data', sizeMiB: 1, bus: 'virtio-scsi' },
];

interface Backup {
  readonly file: string;
  readonly vm: QemuVmConfig;
  /** By suffix; disks as the guest sees them. */
  readonly contents: ReadonlyMap<string, Buffer>;
}

async function makeBackup(directory: string, format: ImageFormat, vm: object): Promise<Backup> {
  const description = checkDescription({
    ...{ cluster: 'shop-0a1b2c3d', node: 'h2', createdAt: new Date().toISOString(), nodes: 3 },
    ...{ durability: 'memory', kernelAppend: 'console=ttyS0 mine' },
    output: { release: 'synchronised', whenUnprotected: 'hold', ports: [{ port: 53, release: 'immediate' }] },
    vm: { kind: 'qemu', disks, memoryMiB: 300, cpus: 2, port: 22, backups: 'passive', ...vm },
  });
  const file = join(directory, 'backup');
  const targets = freeTargets(file, description.vm);
  const contents = new Map<string, Buffer>();
  for (const part of partsOf(description.vm)) {
    const path = `${file}${part.suffix}`;
    const size = part.role === 'disk' ? disks[part.index]!.sizeMiB * mebibyte : 4096;
    const bytes = 'digest' in part ? iso : randomBytes(size);
    // A guest may write what looks like another format.
    if (part.role === 'disk') bytes.write('QFI\xfb\0\0\0\x03', 'latin1');
    contents.set(part.suffix, bytes);
    writeFileSync(path, bytes);
    if (part.role !== 'disk' || format === 'raw') continue;
    execFileSync('qemu-img', ['convert', '-f', 'raw', '-O', 'qcow2', path, `${path}~`]);
    renameSync(`${path}~`, path);
  }
  const staged = `${file}~`;
  await writeManifest(
    { to: file, format },
    description,
    [...targets.slice(0, -1), staged],
    new Work(() => undefined),
  );
  renameSync(staged, targets.at(-1)!);
  return { file, vm: description.vm, contents };
}

function restore(
  directory: string,
  file: string,
  cluster: Partial<RestoreParams['cluster']> = {},
  onceVerified: () => void = () => undefined,
  clone?: RestoreParams['clone'],
): Promise<void> {
  const hosts = { machines: [], bridges: [], namespaces: true, autoAccelerator: false, unchecked: false };
  const saved = { name: null, nodes: null, fabric: null, durability: null, lan: null, release: null };
  const machine = { qemu: null, accelerator: 'tcg', cpuModel: null, backups: null };
  const out = (line: string): void => (line.includes('is intact') ? onceVerified() : undefined);
  return restoreVm(
    directory,
    { file, cluster: { ...hosts, ...saved, ...cluster }, machine, clone },
    { ...quiet, out },
  );
}

for (const format of ['raw', 'qcow2'] as const) {
  t.test(`a UEFI VM is restored from ${format} images`, async (t) => {
    const base = temporaryDirectory(t);
    const hardware = {
      machine: 'q35',
      uuid: 'c0ffee00-0000-4000-8000-000000000001',
      cdroms: [{ name: 'cd', image: sha256(iso) }],
    };
    const moreCards = [{ mac: '52:54:00:00:00:02', tap: 'vm1' }];
    const { file, vm, contents } = await makeBackup(base, format, { firmware: 'uefi', hardware, moreCards });
    const directory = join(base, 'c');
    await restore(directory, file);
    const config = loadConfig(directory);
    const uefiVariables = sha256(contents.get('.uefi-vars')!);
    t.same(config.vm, { ...vm, hardware: { ...vm.hardware, uefiVariables } });
    t.match(config, { cluster: /^shop-(?!0a1b2c3d)/, durability: 'memory', nodes: { length: 3 } });
    t.match(config.output, { release: 'synchronised', whenUnprotected: 'hold', ports: [{ port: 53 }] });
    t.ok(readFileSync(join(directory, 'h1/disks/system.raw')).equals(contents.get('')!));
    t.ok(readFileSync(join(directory, 'h1/disks/data.raw')).equals(contents.get('.1')!));
    t.same(readdirSync(join(directory, 'media')), [sha256(iso), uefiVariables].sort());
  });
}

t.test('a VM with a kernel keeps it, its port and its PCI slots, also on one replica', async (t) => {
  const base = temporaryDirectory(t);
  const { file, contents } = await makeBackup(base, 'raw', { qemu: '/old/qemu', kernel: '/old/kernel' });
  t.notMatch(readFileSync(`${file}.manifest.json`, 'utf8'), '/old');
  await restore(join(base, 'c'), `${file}.manifest.json`, { nodes: 1, name: 'trial' });
  const config = loadConfig(join(base, 'c'));
  const vm = config.vm as QemuVmConfig;
  t.match(config, {
    cluster: /^trial-/,
    output: { release: 'compared' },
    vm: { port: 22, backups: 'passive' },
  });
  t.equal(vm.hardware, undefined);
  t.ok(readFileSync(vm.kernel!).equals(contents.get('.kernel')!));
  t.ok(readFileSync(vm.initrd!).equals(contents.get('.initrd')!));
  t.match(readFileSync(join(vm.kernel!, '../manifest.json'), 'utf8'), 'console=ttyS0 mine');
});

t.test('damage is named, and nothing is made', async (t) => {
  const edit = (from: string, to: string) => (file: string) => {
    const path = `${file}.manifest.json`;
    writeFileSync(path, readFileSync(path, 'utf8').replace(from, to));
  };
  const damages: readonly (readonly [damage: (file: string) => void, expected: RegExp])[] = [
    [(file) => writeFileSync(`${file}.1`, 'x', { flag: 'r+' }), /wrong checksum: .*backup\.1$/],
    [(file) => truncateSync(file, mebibyte), /backup has 1048576 bytes, not 2097152/],
    [(file) => rmSync(`${file}.initrd`), /backup\.initrd is missing/],
    [(file) => rmSync(`${file}.manifest.json`), /falcon import takes images without a manifest/],
    [(file) => truncateSync(`${file}.manifest.json`, 100), /manifest\.json: /],
    [edit('"memoryMiB": 300', '"memoryMiB": 400'), /its checksum does not match/],
    [edit('"version": 1', '"version": 5'), /use a newer Falcon/],
  ];
  for (const [damage, expected] of damages) {
    const base = temporaryDirectory(t);
    const { file } = await makeBackup(base, 'raw', {});
    damage(file);
    const said = await refusal(restore(join(base, 'c'), file));
    t.match(said, /^BACKUP_INVALID/);
    t.match(said, expected);
    t.notOk(existsSync(join(base, 'c')));
  }
});

t.test('a check refuses what a restore would', async (t) => {
  const base = temporaryDirectory(t);
  const { file } = await makeBackup(base, 'qcow2', {});
  const manifest = readManifest(file);
  execFileSync('qemu-img', ['rebase', '-u', '-b', `${file}.1`, '-F', 'qcow2', file]);
  const bytes = readFileSync(file);
  const files = manifest.files.with(0, { suffix: '', bytes: bytes.length, sha256: sha256(bytes) });
  writeFileSync(`${file}.manifest.json`, formatManifest({ ...manifest, files }));
  t.match(await refusal(verifyArchive(file, quiet)), /^BACKUP_INVALID.* not a self-contained image/);
  t.match(await refusal(restore(join(base, 'c'), file)), /^BACKUP_INVALID.* not a self-contained image/);
});

t.test('no file of a backup is reached through a symbolic link', async (t) => {
  for (const suffix of ['', '.1', '.initrd', '.manifest.json']) {
    const base = temporaryDirectory(t);
    const { file } = await makeBackup(base, 'raw', {});
    const outside = join(temporaryDirectory(t), 'private');
    renameSync(`${file}${suffix}`, outside);
    symlinkSync(outside, `${file}${suffix}`);
    t.match(await refusal(restore(join(base, 'c'), file)), /^BACKUP_INVALID.* is a symbolic link/);
    t.notOk(existsSync(join(base, 'c')));
  }
});

t.test('files that are exchanged after the check do not reach the VM', async (t) => {
  const base = temporaryDirectory(t);
  const { file, contents } = await makeBackup(base, 'qcow2', {});
  const outside = join(base, 'private');
  writeFileSync(outside, randomBytes(mebibyte));
  await restore(join(base, 'c'), file, {}, () => {
    for (const suffix of contents.keys()) {
      rmSync(`${file}${suffix}`);
      symlinkSync(outside, `${file}${suffix}`);
    }
  });
  t.ok(readFileSync(join(base, 'c/h1/disks/data.raw')).equals(contents.get('.1')!));
  t.ok(readFileSync(join(base, 'c/restored-kernel/initrd')).equals(contents.get('.initrd')!));
});

t.test('an image that is rewritten after the check names no other file', async (t) => {
  const base = temporaryDirectory(t);
  const { file, contents } = await makeBackup(base, 'qcow2', {});
  const other = join(base, 'other');
  execFileSync('qemu-img', ['create', '-q', '-f', 'qcow2', '-o', `data_file=${base}/private`, other, '1M']);
  const rewrite = (): void =>
    writeFileSync(`${file}.1`, readFileSync(other).subarray(0, 512), { flag: 'r+' });
  const original = readFileSync(`${file}.1`);
  t.match(await refusal(restore(join(base, 'c'), file, {}, rewrite)), /backup\.1 was changed while/);
  writeFileSync(`${file}.1`, original);
  utimesSync(`${file}.1`, 1, 1);
  await restore(join(base, 'c'), file, {}, () => {
    rewrite();
    utimesSync(`${file}.1`, 1, 1);
  });
  t.ok(
    readFileSync(join(base, 'c/h1/disks/data.raw')).equals(contents.get('.1')!),
    'even if its time is put back',
  );
});

t.test('no backup is staged where others could swap its folder', async (t) => {
  const base = temporaryDirectory(t);
  chmodSync(base, 0o777);
  t.equal(
    codeOf(() => new BackupStaging([join(base, 'backup')])),
    'NOT_PRIVATE',
  );
  chmodSync(base, 0o1777);
  t.equal(
    codeOf(() => new BackupStaging([join(base, 'backup')]).close()),
    'OK',
    'the sticky bit prevents that',
  );
});

t.test('a backup may be renamed', async (t) => {
  const base = temporaryDirectory(t);
  await makeBackup(base, 'raw', {});
  for (const name of readdirSync(base))
    renameSync(join(base, name), join(base, name.replace('backup', 'monday')));
  t.match(await verifyArchive(join(base, 'monday'), quiet), { cluster: 'shop-0a1b2c3d' });
});

t.test("a name is free again once its images are removed, and nobody else's file is replaced", async (t) => {
  const base = temporaryDirectory(t);
  const { file, vm } = await makeBackup(base, 'raw', {});
  const next = (): string => codeOf(() => freeTargets(file, vm));
  t.equal(next(), 'BACKUP_REFUSED');
  rmSync(file);
  t.equal(next(), 'BACKUP_REFUSED', 'the second image is there');
  rmSync(`${file}.1`);
  t.equal(next(), 'OK');
  writeFileSync(`${file}.manifest.json`, '{"mine": true}');
  t.equal(next(), 'BACKUP_REFUSED');
});

void t.test('a clone of a protected domain has nothing of its identity', async (t) => {
  const base = temporaryDirectory(t);
  const [uuid, macs] = ['c0ffee00-0000-4000-8000-000000000001', ['52:54:00:00:00:01', '52:54:00:00:00:02']];
  const { file, contents } = await makeBackup(base, 'raw', {
    ...{ firmware: 'bios', hardware: { uuid }, mac: macs[0], address: '192.0.2.1', moreAddresses: null },
    moreCards: [{ mac: macs[1], tap: 'vm1', address: '198.51.100.1' }],
    domain: {
      ...{ name: 'shop', definition: sha256(iso), machineType: 'pc-i440fx-7.2' },
      ...{ machine: {}, cpu: {}, topology: {}, rtc: {}, globals: {}, smbios: [{ type: 1, uuid }] },
      devices: [
        ...disks.map(({ name }) => ({ driver: 'virtio-blk-pci', drive: name })),
        { driver: 'e1000', mac: macs[0] },
      ],
      added: [{ driver: 'virtio-net-pci', mac: macs[1] }],
    },
  });
  const directory = join(base, 'Staging');
  await restore(directory, file, {}, undefined, {
    address: { address: '192.0.2.2', prefix: 25 },
    gateway: null,
    dns: [],
  });
  const text = ['falcon.json', 'restored.json']
    .map((name) => readFileSync(join(directory, name), 'utf8'))
    .join();
  t.same(
    [uuid, ...macs, 'shop', '192.0.2.1', '198.51.100.1'].filter((old) => text.includes(old)),
    [],
  );
  const config = loadConfig(directory);
  const vm = qemuVmOf(config);
  t.match(config.cluster, /^staging-/);
  t.match(vm, {
    address: '192.0.2.2',
    prefix: 25,
    domain: { name: 'staging', smbios: [{ uuid: vm.hardware!.uuid }] },
  });
  t.same([vm.moreAddresses, vm.domain!.definition], [[], undefined]);
  t.ok(readFileSync(join(directory, 'h1/disks/system.raw')).equals(contents.get('')!));
});
