/** The disk that a chain of qcow2 images shows. Every reader of a backup's data uses it. */
import { basename, dirname, join } from 'node:path';

import { FalconError } from '../../lib/errors.js';
import type { Range } from './archive-filter.js';
import { appendRange } from './qcow2-chain.js';
import { backingOf, type Cluster, qcow2, Qcow2Layer } from './qcow2-layer.js';
import { chunksOf } from './ranges.js';

/** Checks the file of an image around each read. Both methods throw if it is damaged. */
export interface ImageGuard {
  verify(range: Range): Promise<void>;
  requireUnchanged(): void;
}

export interface ChainImage {
  /** Called once, when the image is first needed. */
  readonly open: () => Qcow2Layer | Promise<Qcow2Layer>;
  readonly guard?: ImageGuard;
}

interface Stored {
  readonly layer: Qcow2Layer;
  readonly guard: ImageGuard | undefined;
  readonly cluster: Cluster;
}

/** One call at a time. Errors of all methods: BACKUP_INVALID, those of the images' guards. */
export class Qcow2Disk {
  private readonly chain: readonly ChainImage[];
  private readonly layers: Qcow2Layer[] = [];
  /** The L2 table that was used last, with the topmost entry of each cluster. */
  private table: { readonly index: number; readonly clusters: Map<number, Stored> } | null = null;

  /** With the backing files that the headers name, all of which are in the directory of `path`. Errors: those of the file system. */
  static at(path: string): Qcow2Disk {
    const paths = new Set([path]);
    for (const image of paths) {
      const backing = backingOf(image);
      if (backing !== null) paths.add(join(dirname(path), basename(backing)));
    }
    return new Qcow2Disk([...paths].map((image) => ({ open: () => new Qcow2Layer(image) })));
  }

  /** `chain`: the topmost image first. Without images the disk is all zeros. */
  constructor(chain: readonly ChainImage[]) {
    this.chain = chain;
  }

  /** Covers all within `ranges` that is not known to be zeros. */
  async dataRanges(ranges: readonly Range[]): Promise<Range[]> {
    const data: Range[] = [];
    for await (const [{ start, length }] of this.storedIn(ranges)) appendRange(data, start, length);
    return data;
  }

  /** Has the guards check what these ranges are read from. */
  async verify(ranges: readonly Range[]): Promise<void> {
    for await (const [, { guard, cluster }] of this.storedIn(ranges)) await guard?.verify(cluster);
  }

  /** Beyond the end of the disk it reads zeros. */
  async read(range: Range): Promise<Buffer> {
    const bytes = Buffer.alloc(range.length);
    const guards = new Set<ImageGuard | undefined>();
    for await (const [{ start, length }, { layer, guard, cluster }] of this.storedIn([range])) {
      await guard?.verify(cluster);
      guards.add(guard);
      const skip = start % layer.clusterBytes;
      layer.content(cluster).copy(bytes, start - range.start, skip, skip + length);
    }
    for (const guard of guards) guard?.requireUnchanged();
    return bytes;
  }

  close(): void {
    for (const layer of this.layers.splice(0)) layer.close();
  }

  /** The parts of `ranges` that hold data, cluster by cluster. */
  private async *storedIn(ranges: readonly Range[]): AsyncGenerator<[Range, Stored]> {
    if (this.chain.length === 0) return;
    const { clusterBytes } = await this.layerAt(0);
    const tableBytes = (clusterBytes / qcow2.entryBytes) * clusterBytes;
    for (const range of ranges) {
      for (const section of chunksOf(range, tableBytes)) {
        const clusters = await this.clustersOf(Math.floor(section.start / tableBytes));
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
    for (const [depth, { guard }] of this.chain.entries()) {
      const layer = await this.layerAt(depth);
      const range = layer.tableRange(index);
      if (range === null) continue;
      await guard?.verify(range);
      for (const cluster of layer.clusters(index))
        if (!clusters.has(cluster.index)) clusters.set(cluster.index, { layer, guard, cluster });
      guard?.requireUnchanged();
    }
    this.table = { index, clusters };
    return clusters;
  }

  private async layerAt(depth: number): Promise<Qcow2Layer> {
    const layer = (this.layers[depth] ??= await this.chain[depth]!.open());
    if (layer.clusterBytes !== this.layers[0]!.clusterBytes)
      throw new FalconError('BACKUP_INVALID', `${layer.name} has another cluster size than its overlay`);
    return layer;
  }
}
