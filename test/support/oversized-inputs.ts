/** A program for test/unit/input-limits.test.ts: gives each reader small files that would expand, and prints one answer a line. */
import { readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';

import { DomainXml } from '../../src/adapters/libvirt/domain-xml.js';
import { Qcow2Layer } from '../../src/adapters/archive/qcow2-layer.js';
import { parseManifest } from '../../src/api/archive/manifest.js';
import { Differences } from '../../src/import/differences.js';
import { checkImage } from '../../src/import/image-check.js';
import { readImages } from '../../src/import/inputs.js';
import { layoutBytes, readLayout } from '../../src/import/partitions.js';
import { Progress } from '../../src/lib/progress.js';
import { ProxmoxConfig } from '../../src/import/proxmox-config.js';
import { Scratch } from '../../src/import/scratch.js';
import { checkUserData, readUserData } from '../../src/import/user-data.js';
import { parseXml } from '../../src/import/xml.js';
import { asFalconError } from '../../src/lib/errors.js';
import { ownerOf } from '../../src/operations/archive/repository-directory.js';
import { unpacked } from '../../src/wire/unpacked.js';
import { shell } from './disk-images.js';

const folder = process.argv[2]!;
const context = {
  progress: new Progress({ say: () => undefined }),
  scratch: new Scratch(join(folder, 'cluster')),
  differences: new Differences(),
};

function times(count: number, text: (index: number) => string): string {
  return Array.from({ length: count }, (_, index) => text(index)).join('');
}

function fileWith(name: string, content: string | Uint8Array, bytes?: number): string {
  const path = join(folder, name);
  writeFileSync(path, content);
  if (bytes !== undefined) truncateSync(path, bytes);
  return path;
}

function madeBy(name: string, script: string): string {
  shell(folder, script);
  return join(folder, name);
}

function patched(path: string, change: (bytes: Buffer) => void): string {
  const bytes = readFileSync(path);
  change(bytes);
  writeFileSync(path, bytes);
  return path;
}

const image = (path: string): Promise<unknown> => readImages([path], null, context);
const disk = (path: string): Promise<unknown> =>
  checkImage({ path, label: path, format: null, companions: [] }, context);
const checked = (content: string | Buffer): unknown =>
  checkUserData(readUserData(fileWith('data', content)), [], context);
const userData = (yaml: string): unknown => checked(`#cloud-config\n${yaml}`);
const ovf = (body: string): Promise<unknown> => image(fileWith('a.ovf', `<Envelope>${body}</Envelope>`));
const namespaces = (): string =>
  `<domain>${times(40_000, (i) => `<a xmlns:p${i}="u">`)}${'</a>'.repeat(40_000)}</domain>`;

/** The header of a GNU tar entry. */
function tarHeader(type: string, bytes: number): Buffer {
  const header = Buffer.alloc(512);
  header.write('name');
  header.write(bytes.toString(8).padStart(11, '0'), 124);
  header.write(`        ${type}`, 148);
  header.write('ustar  ', 257);
  const sum = header.reduce((total, byte) => total + byte, 0);
  header.write(`${sum.toString(8).padStart(6, '0')}\0`, 148);
  return header;
}

/** A sparse VMDK extent whose header announces a table of 128 MiB. */
function vmdkWithLargeTables(): string {
  const header = Buffer.alloc(512);
  header.write('KDMV');
  header.writeUInt32LE(1, 4);
  header.writeBigUInt64LE(2n ** 25n, 12);
  header.writeBigUInt64LE(1n, 20);
  header.writeUInt32LE(1, 44);
  header.writeBigUInt64LE(1n, 56);
  fileWith('extent', header, 2 ** 28);
  const head =
    '# Disk DescriptorFile\nversion=1\nCID=0\nparentCID=ffffffff\ncreateType="twoGbMaxExtentSparse"\n';
  return fileWith('a.vmdk', head + `RW ${2 ** 25} SPARSE "extent"\n`.repeat(100));
}

function gptWithEndlessEntries(): Buffer {
  const head = Buffer.alloc(layoutBytes, 0x11);
  head.write('EFI PART', 512);
  head.writeUInt16BE(0x55aa, 510);
  head[450] = 0xee;
  head.writeBigUInt64LE(2n, 512 + 72);
  head.writeUInt32LE(0xffff_ffff, 512 + 80);
  head.writeUInt32LE(0, 512 + 84);
  return head;
}

const readers: Readonly<Record<string, () => unknown>> = {
  'deep XML': () => parseXml(namespaces(), 'it'),
  'deep XML behind a quoted comment': () =>
    parseXml(`<!DOCTYPE a SYSTEM "<!--">${namespaces()}<!-- -->`, 'it'),
  'deep stored domain': () => new DomainXml(namespaces()),
  'wide XML': () => parseXml(`<a>${'<b/>'.repeat(250_000)}</a>`, 'it'),
  'OVF with many files': () =>
    ovf(`<References>${'<File href="a.ovf"/>'.repeat(30_000)}</References><VirtualSystem/>`),
  'OVF with a long resource': () =>
    ovf(
      `<VirtualSystem><VirtualHardwareSection><Item><ResourceType>17</ResourceType><HostResource>${'/file/'.repeat(170_000)}\nx</HostResource></Item></VirtualHardwareSection></VirtualSystem>`,
    ),
  'gzip of user data': () =>
    checked(gzipSync(`#cloud-config\nruncmd:\n${'- echo hi\n'.repeat(2_000_000)}`, { level: 1 })),
  'YAML aliases': () =>
    userData(`a0: &a0 x\n${times(60, (i) => `a${i + 1}: &a${i + 1} [*a${i}, *a${i}]\n`)}`),
  'YAML merges': () =>
    userData(`a0: &a0 {k: x}\n${times(60, (i) => `a${i + 1}: &a${i + 1} {<<: [*a${i}, *a${i}]}\n`)}`),
  'deep YAML': () => userData(`a: ${'['.repeat(300_000)}`),
  'YAML errors': () => userData(`a: ${']'.repeat(30_000)}`),
  'YAML ordered map with equal keys': () => userData(`a: !!omap\n${'- k:\n'.repeat(2)}`),
  'tar with a long name': () => image(fileWith('name.tar', tarHeader('L', 2 ** 32), 2 ** 32 + 2048)),
  'zip that lists too little': () =>
    image(
      patched(madeBy('a.zip', 'head -c 8M /dev/zero >z; zip -q1 a.zip z'), (bytes) => {
        for (const at of [22, bytes.lastIndexOf('PK\x01\x02') + 24]) bytes.writeUInt32LE(512, at);
      }),
    ),
  'huge qcow2': () => disk(madeBy('a.qcow2', 'qemu-img create -q -f qcow2 -o cluster_size=2M a.qcow2 1P')),
  'huge qcow2 of a backup': () =>
    new Qcow2Layer(
      patched(madeBy('b.qcow2', 'qemu-img create -q -f qcow2 b.qcow2 1M'), (bytes) =>
        bytes.writeBigUInt64BE(2n ** 62n, 24),
      ),
    ),
  'VMDK with large tables': () => disk(vmdkWithLargeTables()),
  'endless GPT': () => readLayout(gptWithEndlessEntries()),
  'long Proxmox key': () => new ProxmoxConfig(`net${'1'.repeat(1_000_000)}: virtio`, 'it').numbered('net'),
  'many Proxmox keys': () =>
    new ProxmoxConfig(
      times(60_000, (i) => `net${i}: virtio\n`),
      'it',
    ),
  'deep manifest': () => parseManifest('['.repeat(128_000) + ']'.repeat(128_000), 'it'),
  'huge repository.json': () => ownerOf(dirname(fileWith('repository.json', '', 500 * 2 ** 20))).id,
  'long msgpack array': () => unpacked(Buffer.from('dd01ffffff'.repeat(3000), 'hex')),
  'deep msgpack': () => unpacked(Buffer.alloc(16_000, 0x91)),
};

for (const [name, read] of Object.entries(readers)) {
  const answer = await Promise.resolve()
    .then(read)
    .then(
      (result) => (result === null ? 'nothing' : 'read'),
      (error: unknown) => asFalconError(error).message,
    );
  process.stdout.write(`${name}: ${answer.slice(0, 300)}\n`);
}
