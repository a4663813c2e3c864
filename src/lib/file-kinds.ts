/** Recognises a file by its content. Extensions mislead: a cloud image named `.img` is often qcow2. */
import { fstatSync, readSync } from 'node:fs';

import { openFile } from './open-file.js';

/** Disk image formats, by the names of QEMU's block drivers. `vpc` is VHD. */
export const imageFormats = [
  'raw',
  'qcow2',
  'qcow',
  'qed',
  'vmdk',
  'vdi',
  'vhdx',
  'vpc',
  'parallels',
] as const;
export type ImageFormat = (typeof imageFormats)[number];

export type Compression = 'gzip' | 'xz' | 'zstd' | 'bzip2';
export type ArchiveFormat = 'tar' | 'zip';

export type FileKind =
  /** `raw` stands for everything that has no known signature. */
  | { readonly kind: 'image'; readonly format: ImageFormat }
  | { readonly kind: 'compressed'; readonly format: Compression }
  | { readonly kind: 'archive'; readonly format: ArchiveFormat }
  | { readonly kind: 'iso' | 'ovf' | 'domain' }
  /** `what` completes "the file is ...". */
  | { readonly kind: 'other'; readonly what: string };

export const sectorBytes = 512;
const headBytes = 64 * 1024;

const image = (format: ImageFormat): FileKind => ({ kind: 'image', format });
const other = (what: string): FileKind => ({ kind: 'other', what });

/** Signatures are Latin-1 strings. The first match wins. */
const signatures: readonly (readonly [offset: number, signature: string, kind: FileKind])[] = [
  [257, 'ustar', { kind: 'archive', format: 'tar' }],
  [0, 'QFI\xfb\0\0\0\x01', image('qcow')],
  [0, 'QFI\xfb', image('qcow2')],
  [0, 'QED\0', image('qed')],
  [0, 'KDMV', image('vmdk')],
  [0, 'COWD', image('vmdk')],
  [0, '# Disk DescriptorFile', image('vmdk')],
  [64, '\x7f\x10\xda\xbe', image('vdi')],
  [0, 'vhdxfile', image('vhdx')],
  [0, 'conectix', image('vpc')],
  [0, 'WithoutFreeSpace', image('parallels')],
  [0, 'WithouFreSpacExt', image('parallels')],
  [0, '\x1f\x8b\x08', { kind: 'compressed', format: 'gzip' }],
  [0, '\xfd7zXZ\0', { kind: 'compressed', format: 'xz' }],
  [0, '\x28\xb5\x2f\xfd', { kind: 'compressed', format: 'zstd' }],
  // pzstd starts with a skippable frame.
  [0, '\x50\x2a\x4d\x18', { kind: 'compressed', format: 'zstd' }],
  [0, 'BZh', { kind: 'compressed', format: 'bzip2' }],
  [0, 'PK\x03\x04', { kind: 'archive', format: 'zip' }],
  [0, "7z\xbc\xaf'\x1c", other('a 7-Zip archive; unpack it with 7z x')],
  [0, 'Rar!\x1a\x07', other('a RAR archive; unpack it with unrar x')],
  [0, '\x04\x22\x4d\x18', other('compressed with LZ4; unpack it with lz4 -d')],
  [0, '\x89LZO\0', other('compressed with LZO; unpack it with lzop -d')],
  [0, 'VMA\0', other('a Proxmox backup; unpack it with vma extract')],
  [0, 'MSWIM\0', other('a Windows installation image (WIM)')],
  [0, 'LibvirtQemud', other("a VM's saved memory")],
  [0, '\x7fELF', other('a program')],
  [0, '%PDF-', other('a PDF document')],
  [0x202, 'HdrS', other('a Linux kernel')],
  [0x8001, 'CD001', { kind: 'iso' }],
  [0x8001, 'BEA01', { kind: 'iso' }],
];

/** `path` is a regular file or a block device. Errors: those of the file system. */
export function identifyFile(path: string): FileKind {
  using file = openFile(path, 'r');
  const head = readAt(file.fd, 0, headBytes);
  const { size } = fstatSync(file.fd);
  const hasAt = (offset: number, signature: string): boolean =>
    head.toString('latin1', offset, offset + signature.length) === signature;
  const known = signatures.find(([offset, signature]) => hasAt(offset, signature));
  if (known !== undefined) return known[2];
  // A fixed-size VHD is a raw disk with a footer.
  if (size > sectorBytes && readAt(file.fd, size - sectorBytes, 8).toString('latin1') === 'conectix')
    return image('vpc');
  return identifyUnsigned(head, size);
}

export function hasBootSignature(head: Buffer): boolean {
  return head[510] === 0x55 && head[511] === 0xaa;
}

function identifyUnsigned(head: Buffer, size: number): FileKind {
  if (head.length === 0) return other('empty');
  if (hasBootSignature(head)) return image('raw');
  // Without its zero bytes and byte order mark, UTF-16 markup reads as ASCII.
  const start = head.toString('latin1', 0, 4096).replace(/^(\xef\xbb\xbf|\xff\xfe|\xfe\xff\0)/, '');
  if (/^\s*<\0?[?!A-Za-z]/.test(start)) return identifyMarkup(start.replaceAll('\0', ''));
  if (size % sectorBytes === 0) return image('raw');
  if (/^[\t\n\r\x20-\xff]*$/.test(start)) return other('a text file');
  return other('of unknown type: it has no boot sector, and its size is not a multiple of 512 bytes');
}

function identifyMarkup(text: string): FileKind {
  if (/<(!doctype html|html)\b/i.test(text)) return other('an HTML page, perhaps from a failed download');
  if (/<(\w+:)?Envelope\b/.test(text)) return { kind: 'ovf' };
  return /<domain\b/.test(text) ? { kind: 'domain' } : other('an XML document');
}

/** Shorter at the end of the file. */
export function readAt(file: number, position: number, length: number): Buffer {
  const buffer = Buffer.alloc(length);
  return buffer.subarray(0, readSync(file, buffer, 0, length, position));
}
