/**
 * A disk of a point, of which only what is read gets verified. The tables of its images record where each
 * cluster is stored, and qemu-nbd decompresses it.
 */
import { clusterBytes } from '../../adapters/snapshot/archive-filter.js';
import type { Range } from '../../adapters/snapshot/archive-filter.js';
import { NbdImage } from '../../adapters/snapshot/nbd-image.js';
import { appendRange } from '../../adapters/snapshot/qcow2-chain.js';
import { field, qcow2, Qcow2Layer } from '../../adapters/snapshot/qcow2-layer.js';
import type { Cluster } from '../../adapters/snapshot/qcow2-layer.js';
import { chunksOf } from '../../adapters/snapshot/ranges.js';
import { nameOf } from '../../import/qemu-image.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import type { CheckedFile } from './checked-file.js';
import type { OpenedArchive } from './opened-archive.js';

const clustersPerTable = clusterBytes / qcow2.entryBytes;

interface Stored {
  /** Of its image in the chain. */
  readonly depth: number;
  readonly cluster: Cluster;
}

/** One call at a time. Errors of all methods: BACKUP_INVALID, INTERRUPTED. */
export class CheckedDisk {
  private readonly chain: readonly CheckedFile[];
  private readonly opened: OpenedArchive;
  private readonly layers: Qcow2Layer[] = [];
  /** Earlier releases made chains that are too long for QEMU, so each section of a chain has its own server. */
  private readonly servers = new Map<number, Promise<NbdImage>>();
  /** The L2 table that was used last, with the topmost entry of each cluster. */
  private table: { readonly index: number; readonly clusters: Map<number, Stored> } | null = null;

  /** `chain`: the topmost image first. */
  constructor(chain: readonly CheckedFile[], opened: OpenedArchive) {
    this.chain = chain;
    this.opened = opened;
  }

  async dataRanges(ranges: readonly Range[]): Promise<Range[]> {
    const data: Range[] = [];
    for await (const [{ start, length }] of this.storedIn(ranges)) appendRange(data, start, length);
    return data;
  }

  async verify(ranges: readonly Range[]): Promise<void> {
    for await (const [, { depth, cluster }] of this.storedIn(ranges))
      await this.chain[depth]!.verify(cluster);
  }

  async read(range: Range): Promise<Buffer> {
    const files = new Set<CheckedFile>();
    const sections = new Map<number, Range[]>();
    for await (const [{ start, length }, { depth, cluster }] of this.storedIn([range])) {
      await this.chain[depth]!.verify(cluster);
      files.add(this.chain[depth]!);
      const section = Math.floor(depth / bounds.backupChainMax);
      if (!sections.has(section)) sections.set(section, []);
      appendRange(sections.get(section)!, start, length);
    }
    const bytes = Buffer.alloc(range.length);
    for (const [section, runs] of sections)
      for (const run of runs) (await this.readSection(section, run)).copy(bytes, run.start - range.start);
    for (const file of files) file.requireUnchanged();
    return bytes;
  }

  close(): void {
    for (const layer of this.layers.splice(0)) layer.close();
    for (const server of this.servers.values())
      server.then((image) => image.destroy()).catch(() => undefined);
  }

  /** The parts of `ranges` that hold data, cluster by cluster. */
  private async *storedIn(ranges: readonly Range[]): AsyncGenerator<[Range, Stored]> {
    for (const range of ranges) {
      for (const section of chunksOf(range, clustersPerTable * clusterBytes)) {
        const clusters = await this.clustersOf(Math.floor(section.start / clusterBytes / clustersPerTable));
        if (clusters.size === 0) continue;
        for (const part of chunksOf(section, clusterBytes)) {
          const stored = clusters.get(Math.floor(part.start / clusterBytes));
          if (stored !== undefined && stored.cluster.kind !== 'zero') yield [part, stored];
        }
      }
    }
  }

  private async clustersOf(index: number): Promise<Map<number, Stored>> {
    if (this.table?.index === index) return this.table.clusters;
    const clusters = new Map<number, Stored>();
    for (const [depth, file] of this.chain.entries()) {
      const layer = (this.layers[depth] ??= await openLayer(file));
      const range = layer.tableRange(index);
      if (range === null) continue;
      await file.verify(range);
      for (const cluster of layer.clusters(index))
        if (!clusters.has(cluster.index)) clusters.set(cluster.index, { depth, cluster });
      file.requireUnchanged();
    }
    this.table = { index, clusters };
    return clusters;
  }

  private async readSection(section: number, { start, length }: Range): Promise<Buffer> {
    const files = this.chain.slice(section * bounds.backupChainMax, (section + 1) * bounds.backupChainMax);
    if (!this.servers.has(section)) {
      const images = files.map(({ file }) => this.opened.image(file.path, 'qcow2'));
      const top = images.reduceRight((backing, image) => ({ ...image, backing }));
      this.servers.set(section, NbdImage.open(nameOf(top), 'qcow2', ['--read-only']));
    }
    try {
      return await (await this.servers.get(section)!).read(start, length);
    } catch (error) {
      throw new FalconError('BACKUP_INVALID', `${files[0]!.file.path} cannot be read: ${messageOf(error)}`, {
        cause: error,
      });
    }
  }
}

async function openLayer(file: CheckedFile): Promise<Qcow2Layer> {
  await file.verify({ start: 0, length: field.end });
  const layer = new Qcow2Layer(file.source);
  try {
    if (layer.clusterBytes !== clusterBytes)
      throw new FalconError(
        'BACKUP_INVALID',
        `${file.file.path} has clusters of ${layer.clusterBytes} bytes`,
      );
    await file.verify(layer.l1Range);
    return layer;
  } catch (error) {
    layer.close();
    throw error;
  }
}
