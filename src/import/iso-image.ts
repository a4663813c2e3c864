/**
 * The one check of an operator's ISO image: that it is complete, and which firmware can boot it.
 * The formats are ECMA-119 (ISO 9660), ECMA-167 (UDF) and El Torito.
 */
import { FalconError, messageOf } from '../lib/errors.js';
import { hasBootSignature, readAt, sectorBytes } from '../lib/file-kinds.js';
import { openFile } from '../lib/open-file.js';
import { identify } from './inputs.js';
import { espScanBytes, loaderArchitectures } from './partitions.js';
import { refuse } from './refusal.js';
import type { Firmware } from './source-vm.js';
import type { NamedFile } from './unpack.js';

export interface CheckedIso extends NamedFile {
  /** Those that can boot it on x86. */
  readonly firmwares: readonly Firmware[];
  /** The architecture that it boots instead; null: it names none. */
  readonly foreign: string | null;
}

interface BootEntry {
  readonly platform: number;
  readonly isDefault: boolean;
  /** The image is that of a floppy or a disk. */
  readonly isEmulated: boolean;
  readonly offset: number;
  /** As much as the firmware loads, which may be only the start of the boot image. */
  readonly bytes: number;
}

/** Returns fewer bytes at the end of the file. */
type Read = (offset: number, bytes: number) => Buffer;

const blockBytes = 2048;
const descriptorsMax = 64;
const platforms = { x86: 0x00, uefi: 0xef } as const;
const firmwareNames = { bios: 'BIOS', uefi: 'UEFI' } as const;

/** Errors: IMAGE_UNUSABLE if it is no ISO image, or a truncated one. */
export function checkIso(file: NamedFile): CheckedIso {
  const { path, label } = file;
  const found = identify(file);
  if (found.kind === 'other') refuse(`${label} is not an ISO image: it is ${found.what}`);
  if (found.kind === 'compressed' || found.kind === 'archive')
    refuse(`${label} is packed with ${found.format}; unpack it first`);
  if (found.kind !== 'iso') refuse(`${label} is not an ISO image`);
  using image = openFile(path, 'r');
  try {
    const read: Read = (offset, bytes) => readAt(image.fd, offset, bytes);
    const entries = bootEntries(read);
    const end = Math.max(
      isoBytes(read),
      udfBytes(read),
      ...entries.map(({ offset, bytes }) => offset + bytes),
    );
    // By a read, since a block device reports no size.
    if (end > 0 && read(end - 1, 1).length === 0)
      refuse(`${label} is incomplete: it should have at least ${end} bytes`);
    return { path, label, ...bootability(entries, read) };
  } catch (error) {
    if (error instanceof FalconError) throw error;
    return refuse(`${label} cannot be read: ${messageOf(error)}`, error);
  }
}

/** null: that firmware boots it. */
export function whyUnbootable({ label, firmwares, foreign }: CheckedIso, firmware: Firmware): string | null {
  if (firmwares.includes(firmware)) return null;
  const [other] = firmwares;
  if (other !== undefined)
    return `${label} boots only by ${firmwareNames[other]}, and the VM's firmware is ${firmwareNames[firmware]}`;
  return foreign === null
    ? `${label} is not bootable`
    : `${label} holds a system for ${foreign}, and Falcon runs x86 guests only`;
}

/** Errors: IMAGE_UNUSABLE. */
export function requireBootable(iso: CheckedIso, firmware: Firmware): void {
  const why = whyUnbootable(iso, firmware);
  if (why !== null) refuse(why);
}

/** What the primary volume descriptor announces, or the end of a descriptor that is cut. 0: it is no ISO 9660. */
function isoBytes(read: Read): number {
  for (let block = 16; block < 16 + descriptorsMax; block++) {
    const descriptor = read(block * blockBytes, blockBytes);
    if (descriptor.length < blockBytes) return (block + 1) * blockBytes;
    if (descriptor.toString('latin1', 1, 6) !== 'CD001') break;
    if (descriptor[0] === 1)
      return descriptor.readUInt32LE(80) * (descriptor.readUInt16LE(128) || blockBytes);
  }
  return 0;
}

/** Where its last partition ends. 0: it is no UDF, or not one of a disc. */
function udfBytes(read: Read): number {
  const recognition = read(16 * blockBytes, descriptorsMax * blockBytes);
  const isUdf = Array.from({ length: descriptorsMax }, (_, index) => index * blockBytes).some((at) =>
    /^\0NSR0[23]$/.test(recognition.toString('latin1', at, at + 6)),
  );
  if (!isUdf) return 0;
  const [anchorBlock, anchorTag, partitionTag] = [256, 2, 5];
  const anchor = read(anchorBlock * blockBytes, blockBytes);
  if (anchor.length < blockBytes) return (anchorBlock + 1) * blockBytes;
  if (anchor.readUInt16LE(0) !== anchorTag) return 0;
  const start = anchor.readUInt32LE(20) * blockBytes;
  const bytes = Math.min(anchor.readUInt32LE(16), descriptorsMax * blockBytes);
  const sequence = read(start, bytes);
  let end = start + bytes;
  for (let at = 0; at + blockBytes <= sequence.length; at += blockBytes)
    if (sequence.readUInt16LE(at) === partitionTag)
      end = Math.max(end, (sequence.readUInt32LE(at + 188) + sequence.readUInt32LE(at + 192)) * blockBytes);
  return end;
}

/** The bootable entries of the catalogue. The first has the platform of the validation entry, the others that of their section. */
function bootEntries(read: Read): BootEntry[] {
  const record = read(17 * blockBytes, blockBytes);
  if (record.length < blockBytes || record.toString('latin1', 7, 30) !== 'EL TORITO SPECIFICATION') return [];
  const catalogue = read(record.readUInt32LE(71) * blockBytes, blockBytes);
  if (catalogue.length < blockBytes || catalogue[0] !== 1 || catalogue.readUInt16BE(30) !== 0x55aa) return [];
  const [entryBytes, bootable, sectionHeaders] = [32, 0x88, [0x90, 0x91]];
  const entries: BootEntry[] = [];
  let platform = catalogue.readUInt8(1);
  for (let at = entryBytes; at < blockBytes; at += entryBytes) {
    const kind = catalogue.readUInt8(at);
    if (sectionHeaders.includes(kind)) platform = catalogue.readUInt8(at + 1);
    if (kind !== bootable) continue;
    const offset = catalogue.readUInt32LE(at + 8) * blockBytes;
    const bytes = Math.max(1, catalogue.readUInt16LE(at + 6)) * sectorBytes;
    const isEmulated = (catalogue.readUInt8(at + 1) & 0x0f) !== 0;
    entries.push({ platform, isDefault: at === entryBytes, isEmulated, offset, bytes });
  }
  return entries;
}

/** SeaBIOS runs the default entry alone. OVMF looks for a boot loader in every entry, whatever its platform. */
function bootability(entries: readonly BootEntry[], read: Read): Pick<CheckedIso, 'firmwares' | 'foreign'> {
  const firmwares = new Set<Firmware>();
  let foreign: string | null = null;
  for (const { platform, isDefault, isEmulated, offset } of entries) {
    const loaders = loadersAt(offset, read);
    if (loaders.includes('x86')) firmwares.add('uefi');
    else if (loaders.length > 0) foreign ??= loaders[0]!;
    else if (platform === platforms.uefi) firmwares.add('uefi');
    // An emulated floppy or disk may have both kinds of boot loader.
    if (isDefault && platform === platforms.x86 && (loaders.length === 0 || isEmulated))
      firmwares.add('bios');
  }
  return { firmwares: [...firmwares], foreign };
}

/** The architectures of UEFI's default boot loaders in the FAT file system at `offset`, if there is one. */
function loadersAt(offset: number, read: Read): string[] {
  const head = read(offset, sectorBytes);
  if (!hasBootSignature(head) || ![54, 82].some((at) => head.toString('latin1', at, at + 3) === 'FAT'))
    return [];
  const bytes = (head.readUInt16LE(19) || head.readUInt32LE(32)) * head.readUInt16LE(11);
  return loaderArchitectures(read(offset, Math.min(bytes, espScanBytes)));
}
