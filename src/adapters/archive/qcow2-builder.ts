/** Writes a new qcow2 image in one pass, from clusters that are already encoded. Its metadata follows the data. */
import { closeSync, openSync, writeSync } from 'node:fs';

import { assert } from '../../lib/assert.js';
import { sectorBytes } from '../../lib/file-kinds.js';
import { entryFlags, field, type Geometry, qcow2, sectorCountShift, tableCount } from './qcow2-layer.js';

const refcount = { order: 4, bytes: 2 } as const;
const backingFormatExtension = 0xe2792aca;

export interface Layout extends Geometry {
  /** The name of a qcow2 image. Empty: it is supplied when the image is opened. null: it has none. */
  readonly backing: string | null;
}

/** Clusters are added once each, and L2 table by L2 table. Errors: those of the file system. */
export class Qcow2Builder {
  private readonly layout: Layout;
  private readonly fd: number;
  private readonly l1: Buffer;
  private table: { readonly index: number; readonly entries: Buffer } | null = null;
  /** For each cluster of the file. */
  private refcounts = new Uint16Array(1);
  private end: number;
  /** The end of the file, if that belongs to a compressed cluster. */
  private lastSector: Buffer | null = null;

  constructor(path: string, layout: Layout) {
    this.layout = layout;
    this.l1 = Buffer.alloc(tableCount(layout) * qcow2.entryBytes);
    this.end = layout.clusterBytes;
    this.refer(0, this.end);
    this.fd = openSync(path, 'w', 0o600);
  }

  addZero(index: number): void {
    this.add(index, () => entryFlags.zero);
  }

  addPlain(index: number, bytes: Buffer): void {
    this.add(index, () => BigInt(this.append(bytes)) | entryFlags.copied);
  }

  /** Its zstd frame begins `skip` bytes into `sectors`. Neighbours that have shared a sector still do. */
  addCompressed(index: number, sectors: Buffer, skip: number): void {
    this.add(index, () => {
      const isShared = skip > 0 && this.lastSector?.equals(sectors.subarray(0, sectorBytes)) === true;
      const start = isShared ? this.end - sectorBytes : this.end;
      this.write(start, sectors);
      this.refer(start, sectors.length);
      this.end = start + sectors.length;
      this.lastSector = sectors.subarray(-sectorBytes);
      const further = BigInt(sectors.length / sectorBytes - 1) << sectorCountShift(this.layout.clusterBytes);
      return entryFlags.compressed | further | BigInt(start + skip);
    });
  }

  /** Does not fsync. */
  finish(): void {
    this.endTable();
    const header = headerOf(this.layout);
    header.writeBigUInt64BE(BigInt(this.append(this.l1)), field.l1Offset);
    const { start, clusters } = this.writeRefcounts();
    header.writeBigUInt64BE(BigInt(start), field.refcountOffset);
    header.writeUInt32BE(clusters, field.refcountClusters);
    this.write(0, header);
  }

  close(): void {
    closeSync(this.fd);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  private add(cluster: number, store: () => bigint): void {
    const { clusterBytes } = this.layout;
    const at = cluster * qcow2.entryBytes;
    const index = Math.floor(at / clusterBytes);
    assert(index >= (this.table?.index ?? 0), 'tables are written in ascending order');
    if (this.table?.index !== index) this.endTable();
    this.table ??= { index, entries: Buffer.alloc(clusterBytes) };
    this.table.entries.writeBigUInt64BE(store(), at % clusterBytes);
  }

  private endTable(): void {
    if (this.table === null) return;
    const { index, entries } = this.table;
    this.l1.writeBigUInt64BE(BigInt(this.append(entries)) | entryFlags.copied, index * qcow2.entryBytes);
    this.table = null;
  }

  /** The blocks also count themselves and their table. Returns the place of that. */
  private writeRefcounts(): { start: number; clusters: number } {
    const { clusterBytes } = this.layout;
    const perBlock = clusterBytes / refcount.bytes;
    const tableClusters = (blocks: number): number => Math.ceil((blocks * qcow2.entryBytes) / clusterBytes);
    let blocks = 1;
    while (blocks * perBlock < this.end / clusterBytes + blocks + tableClusters(blocks)) blocks++;
    const table = Buffer.alloc(tableClusters(blocks) * clusterBytes);
    const [start, firstBlock] = [this.allocate(table.length), this.allocate(blocks * clusterBytes)];
    for (let index = 0; index < blocks; index++) {
      const block = Buffer.alloc(clusterBytes);
      const counts = this.refcounts.subarray(index * perBlock, (index + 1) * perBlock);
      counts.forEach((count, at) => block.writeUInt16BE(count, at * refcount.bytes));
      this.write(firstBlock + index * clusterBytes, block);
      table.writeBigUInt64BE(BigInt(firstBlock + index * clusterBytes), index * qcow2.entryBytes);
    }
    this.write(start, table);
    return { start, clusters: tableClusters(blocks) };
  }

  private append(bytes: Buffer): number {
    const start = this.allocate(bytes.length);
    this.write(start, bytes);
    return start;
  }

  /** In whole clusters. */
  private allocate(length: number): number {
    const { clusterBytes } = this.layout;
    const start = Math.ceil(this.end / clusterBytes) * clusterBytes;
    this.end = start + Math.ceil(length / clusterBytes) * clusterBytes;
    this.lastSector = null;
    this.refer(start, length);
    return start;
  }

  private refer(start: number, length: number): void {
    const { clusterBytes } = this.layout;
    const end = Math.ceil((start + length) / clusterBytes);
    if (end > this.refcounts.length) {
      const grown = new Uint16Array(2 * end);
      grown.set(this.refcounts);
      this.refcounts = grown;
    }
    for (let index = Math.floor(start / clusterBytes); index < end; index++) this.refcounts[index]!++;
  }

  private write(start: number, bytes: Buffer): void {
    for (let done = 0; done < bytes.length;)
      done += writeSync(this.fd, bytes, done, bytes.length - done, start + done);
  }
}

/** Without the places of the tables. */
function headerOf(layout: Layout): Buffer {
  const header = Buffer.alloc(sectorBytes);
  header.writeUInt32BE(qcow2.magic, field.magic);
  header.writeUInt32BE(qcow2.version, field.version);
  header.writeUInt32BE(Math.log2(layout.clusterBytes), field.clusterBits);
  header.writeBigUInt64BE(BigInt(layout.bytes), field.size);
  header.writeUInt32BE(tableCount(layout), field.l1Entries);
  header.writeBigUInt64BE(qcow2.compressionFeature, field.incompatibleFeatures);
  header.writeUInt32BE(refcount.order, field.refcountOrder);
  header.writeUInt32BE(field.end, field.headerLength);
  header.writeUInt8(qcow2.zstd, field.compressionType);
  if (layout.backing === null) return header;
  // An extension is its type, its length, and its data padded to 8 bytes. Eight zeros end the list.
  const [lengthAt, dataAt, nameAt] = [field.end + 4, field.end + 8, field.end + 24];
  header.writeUInt32BE(backingFormatExtension, field.end);
  header.writeUInt32BE(header.write('qcow2', dataAt), lengthAt);
  header.writeBigUInt64BE(BigInt(nameAt), field.backingOffset);
  header.writeUInt32BE(header.write(layout.backing, nameAt), field.backingLength);
  return header;
}
