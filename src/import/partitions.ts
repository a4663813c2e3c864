/** What the partition table at the start of a disk reveals: its extent, and how and where the system boots. */
import { hasBootSignature, sectorBytes } from '../lib/file-kinds.js';

export interface Extent {
  readonly offset: number;
  readonly bytes: number;
}

export interface DiskLayout {
  /** Where the last partition ends, in bytes; 0 without partitions. */
  readonly end: number;
  /** The first sector holds code for a BIOS. */
  readonly biosCode: boolean;
  /** The EFI system partition. */
  readonly esp: Extent | null;
  /** Architectures that partition types name. */
  readonly architectures: readonly string[];
}

interface Partition extends Extent {
  /** A GUID, or the two hex digits of an MBR type. */
  readonly type: string;
}

/** Enough for a GPT with the usual 128 entries, wherever its tool has put them. */
export const layoutBytes = 1024 * 1024;

/** The directory of default boot loaders is among the first that are created. */
export const espScanBytes = 32 * 1024 * 1024;

const espTypes = ['ef', 'c12a7328-f81f-11d2-ba4b-00a0c93ec93b'];

/** Windows boots a GPT disk by UEFI only, whatever its first sector holds. */
const windowsReservedType = 'e3c9e316-0b5c-4db8-817d-f92df00215ae';

/** Root partitions of the Discoverable Partitions Specification, and PowerPC's boot partition. */
const architectureTypes: Readonly<Record<string, string>> = {
  '4f68bce3-e8cd-4db1-96e7-fbcaf984b709': 'x86',
  '44479540-f297-41b2-9af7-d131d5f0458a': 'x86',
  'b921b045-1df0-41c3-af44-4c6f280d3fae': 'aarch64',
  '69dad710-2ce4-4e3c-b16c-21a1d49abed3': 'arm',
  '72ec70a6-cf74-40e6-bd49-4bda08e8f224': 'riscv64',
  '9e1a2d38-c612-4316-aa26-8b49521e5a8b': 'ppc64',
};

/** UEFI's default boot loaders, as FAT directory entries spell them. */
const defaultLoaders: Readonly<Record<string, string>> = {
  'BOOTX64 EFI': 'x86',
  BOOTIA32EFI: 'x86',
  BOOTAA64EFI: 'aarch64',
  'BOOTARM EFI': 'arm',
};

/** `head`: the first `layoutBytes` of the disk, or all of a smaller one. */
export function readLayout(head: Buffer): DiskLayout {
  if (!hasBootSignature(head)) return { end: 0, biosCode: false, esp: null, architectures: [] };
  const partitions = gptPartitions(head) ?? mbrPartitions(head);
  return {
    end: Math.max(0, ...partitions.map(({ offset, bytes }) => offset + bytes)),
    biosCode:
      head.subarray(0, 440).some((byte) => byte !== 0) &&
      !partitions.some(({ type }) => type === windowsReservedType),
    esp: partitions.find(({ type }) => espTypes.includes(type)) ?? null,
    architectures: partitions.flatMap(({ type }) => architectureTypes[type] ?? []),
  };
}

/** Architectures for which the start of an EFI system partition lists a default boot loader. */
export function loaderArchitectures(esp: Buffer): string[] {
  const entryBytes = 32;
  return Object.entries(defaultLoaders).flatMap(([name, architecture]) => {
    for (let at = esp.indexOf(name); at !== -1; at = esp.indexOf(name, at + 1))
      if (at % entryBytes === 0) return [architecture];
    return [];
  });
}

function mbrPartitions(head: Buffer): Partition[] {
  const entries = [0, 1, 2, 3].map((index) => head.subarray(446 + 16 * index, 462 + 16 * index));
  // The boot sector of a FAT or NTFS file system has code in this place.
  if (entries.some((entry) => (entry.readUInt8(0) & 0x7f) !== 0)) return [];
  return entries
    .map((entry) => ({
      type: entry.toString('hex', 4, 5),
      offset: entry.readUInt32LE(8) * sectorBytes,
      bytes: entry.readUInt32LE(12) * sectorBytes,
    }))
    .filter(({ type }) => type !== '00' && type !== 'ee');
}

function gptPartitions(head: Buffer): Partition[] | null {
  const header = head.subarray(sectorBytes, 2 * sectorBytes);
  if (header.length < sectorBytes || header.toString('latin1', 0, 8) !== 'EFI PART') return null;
  // Without a protective entry, the header is a remnant of an earlier table.
  if (![450, 466, 482, 498].some((at) => head[at] === 0xee)) return null;
  const start = Number(header.readBigUInt64LE(72)) * sectorBytes;
  const entryBytes = Math.max(128, header.readUInt32LE(84));
  const end = Math.min(head.length, start + header.readUInt32LE(80) * entryBytes);
  const partitions: Partition[] = [];
  for (let at = start; at + entryBytes <= end; at += entryBytes) {
    const type = guid(head.subarray(at, at + 16));
    const first = Number(head.readBigUInt64LE(at + 32));
    const last = Number(head.readBigUInt64LE(at + 40));
    if (/[1-9a-f]/.test(type))
      partitions.push({ type, offset: first * sectorBytes, bytes: (last - first + 1) * sectorBytes });
  }
  return partitions;
}

/** The first three fields are stored little-endian. */
function guid(bytes: Buffer): string {
  const reversed = (from: number, to: number): string =>
    Buffer.from(bytes.subarray(from, to)).reverse().toString('hex');
  const rest = [bytes.toString('hex', 8, 10), bytes.toString('hex', 10, 16)];
  return [reversed(0, 4), reversed(4, 6), reversed(6, 8), ...rest].join('-');
}
