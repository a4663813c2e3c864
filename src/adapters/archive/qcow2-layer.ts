/**
 * Reads one qcow2 image, as QEMU's docs/interop/qcow2.txt describes it. It opens no other file that the image names, and knows only
 * the features that Falcon's own images use. qcow2-disk.ts reads a chain of them.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';

import { FalconError, messageOf } from '../../lib/errors.js';
import { sectorBytes } from '../../lib/file-kinds.js';
import { onExit } from '../../lib/on-exit.js';
import { openFile } from '../../lib/open-file.js';
import type { Range } from './archive-filter.js';
import { decompressFrame } from './zstd-frame.js';

/** The offsets of the header's fields. */
export const field = {
  magic: 0,
  version: 4,
  backingOffset: 8,
  backingLength: 16,
  clusterBits: 20,
  size: 24,
  encryption: 32,
  l1Entries: 36,
  l1Offset: 40,
  refcountOffset: 48,
  refcountClusters: 56,
  incompatibleFeatures: 72,
  refcountOrder: 96,
  headerLength: 100,
  compressionType: 104,
  end: 112,
} as const;

export const qcow2 = {
  magic: 0x514649fb,
  version: 3,
  compressionFeature: 8n,
  zstd: 1,
  entryBytes: 8,
} as const;
export const entryFlags = { copied: 1n << 63n, compressed: 1n << 62n, zero: 1n } as const;
const offsetMask = 0x00ff_ffff_ffff_fe00n;
/** QEMU's own limits. */
const limits = { clusterBitsMin: 9, clusterBitsMax: 21, l1Bytes: 32 * 1024 * 1024 } as const;

/** The entry of a compressed cluster has its offset below this bit, and its number of further sectors from there on. */
export function sectorCountShift(clusterBytes: number): bigint {
  return BigInt(70 - Math.log2(clusterBytes));
}

/** The range is in the image's file. That of a compressed cluster ends with a sector, which the next one may share. */
export interface Cluster extends Range {
  /** On the disk. */
  readonly index: number;
  readonly kind: 'zero' | 'plain' | 'compressed';
}

export class Qcow2Layer {
  /** Of the disk. */
  readonly bytes: number;
  readonly clusterBytes: number;
  readonly fileBytes: number;
  readonly l1Range: Range;
  /** For messages. */
  readonly name: string;
  private readonly salvage: boolean;
  private readonly fd: number;
  private readonly isZstd: boolean;
  private readonly l1: Buffer;
  private isOpen = true;

  /** `salvage`: what cannot be read is zeros. Errors: BACKUP_INVALID, as of all methods. */
  constructor(path: string, { salvage = false, name = path } = {}) {
    this.name = name;
    this.salvage = salvage;
    this.fd = openSync(path, 'r');
    try {
      this.fileBytes = fstatSync(this.fd).size;
      const header = this.read({ start: 0, length: field.end });
      if (!isSupported(header)) throw this.invalid('it is no qcow2 image of a backup');
      this.bytes = Number(header.readBigUInt64BE(field.size));
      this.clusterBytes = 2 ** header.readUInt32BE(field.clusterBits);
      this.isZstd = header.readBigUInt64BE(field.incompatibleFeatures) === qcow2.compressionFeature;
      this.l1Range = {
        start: Number(header.readBigUInt64BE(field.l1Offset)),
        length: header.readUInt32BE(field.l1Entries) * qcow2.entryBytes,
      };
      this.l1 = this.read(this.l1Range);
    } catch (error) {
      this.close();
      throw error;
    }
  }

  /** Of an L2 table; null: the image has none of its clusters. */
  tableRange(table: number): Range | null {
    const at = table * qcow2.entryBytes;
    const start = at < this.l1.length ? Number(this.l1.readBigUInt64BE(at) & offsetMask) : 0;
    return start === 0 ? null : { start, length: this.clusterBytes };
  }

  /** Those of an L2 table that the image has, in ascending order. */
  clusters(table: number): Cluster[] {
    const range = this.tableRange(table);
    if (range === null) return [];
    const entries = this.read(range);
    const clusters: Cluster[] = [];
    for (let at = 0; at < entries.length; at += qcow2.entryBytes) {
      if (entries.readUInt32BE(at) === 0 && entries.readUInt32BE(at + 4) === 0) continue;
      const cluster = this.decode(
        (table * entries.length + at) / qcow2.entryBytes,
        entries.readBigUInt64BE(at),
      );
      if (cluster.kind !== 'compressed' || this.isZstd) clusters.push(cluster);
      else if (!this.salvage) throw this.invalid('it is not compressed with zstd');
    }
    return clusters;
  }

  /** What the disk holds in a cluster that is not of the kind `zero`. */
  content(cluster: Cluster): Buffer {
    const stored = this.read(cluster);
    if (cluster.kind === 'plain') return stored;
    try {
      return decompressFrame(stored, this.clusterBytes);
    } catch (error) {
      if (this.salvage) return Buffer.alloc(this.clusterBytes);
      throw this.invalid(`cluster ${cluster.index} cannot be decompressed: ${messageOf(error)}`);
    }
  }

  /** Beyond the end of the file it reads zeros, as QEMU does. */
  read({ start, length }: Range): Buffer {
    const bytes = Buffer.alloc(length);
    try {
      for (let done = 0, count = -1; done < length && count !== 0; done += count)
        count = readSync(this.fd, bytes, done, length - done, start + done);
    } catch (error) {
      if (!this.salvage) throw this.invalid(messageOf(error));
    }
    return bytes;
  }

  /** May be called again. */
  close(): void {
    if (this.isOpen) closeSync(this.fd);
    this.isOpen = false;
  }

  private decode(index: number, entry: bigint): Cluster {
    if ((entry & entryFlags.compressed) !== 0n) {
      const shift = sectorCountShift(this.clusterBytes);
      const start = Number(entry & ((1n << shift) - 1n));
      const sectors = Number((entry & (entryFlags.compressed - 1n)) >> shift) + 1;
      return { index, kind: 'compressed', start, length: sectors * sectorBytes - (start % sectorBytes) };
    }
    if ((entry & entryFlags.zero) !== 0n) return { index, kind: 'zero', start: 0, length: 0 };
    return { index, kind: 'plain', start: Number(entry & offsetMask), length: this.clusterBytes };
  }

  private invalid(why: string): FalconError {
    return new FalconError('BACKUP_INVALID', `${this.name}: ${why}`);
  }
}

function isSupported(header: Buffer): boolean {
  const clusterBits = header.readUInt32BE(field.clusterBits);
  const bytes = Number(header.readBigUInt64BE(field.size));
  return (
    header.readUInt32BE(field.magic) === qcow2.magic &&
    header.readUInt32BE(field.version) === qcow2.version &&
    header.readUInt32BE(field.encryption) === 0 &&
    (header.readBigUInt64BE(field.incompatibleFeatures) & ~qcow2.compressionFeature) === 0n &&
    header.readUInt32BE(field.l1Entries) * qcow2.entryBytes <= limits.l1Bytes &&
    clusterBits >= limits.clusterBitsMin &&
    clusterBits <= limits.clusterBitsMax &&
    tableCount({ bytes, clusterBytes: 2 ** clusterBits }) * qcow2.entryBytes <= limits.l1Bytes
  );
}

/** As the header of a qcow2 image names it; null: it names none, or there is no such image. */
export function backingOf(image: string | null): string | null {
  if (image === null) return null;
  const cluster = Buffer.alloc(64 * 1024);
  using file = openFile(image, 'r');
  readSync(file.fd, cluster, 0, cluster.length, 0);
  const [offset, length] = [
    Number(cluster.readBigUInt64BE(field.backingOffset)),
    cluster.readUInt32BE(field.backingLength),
  ];
  return offset === 0 ? null : cluster.subarray(offset, offset + length).toString();
}

export interface Geometry {
  readonly bytes: number;
  readonly clusterBytes: number;
}

/** How many L2 tables cover the disk. */
export function tableCount({ bytes, clusterBytes }: Geometry): number {
  return Math.ceil(bytes / clusterBytes / (clusterBytes / qcow2.entryBytes));
}

/** Opens images of one cluster size for the time of `work`. Errors: BACKUP_INVALID. */
export async function withLayers<T>(
  paths: readonly string[],
  work: (layers: Qcow2Layer[]) => Promise<T>,
): Promise<T> {
  const layers: Qcow2Layer[] = [];
  using _ = onExit(() => {
    for (const layer of layers) layer.close();
  });
  for (const path of paths) layers.push(new Qcow2Layer(path));
  if (layers.some(({ clusterBytes }) => clusterBytes !== layers[0]!.clusterBytes))
    throw new FalconError('BACKUP_INVALID', `the backing files of ${paths[0]} have another cluster size`);
  return await work(layers);
}
