/**
 * Work on consecutive images of a backing chain, which are always given with the topmost first.
 *
 * qemu-img cannot merge a part of a chain and keep it compressed, and its chains have a limited depth. Here clusters are copied as they are stored.
 */
import { sectorBytes } from '../../lib/file-kinds.js';
import type { Range } from './archive-filter.js';
import { type Layout, Qcow2Builder } from './qcow2-builder.js';
import { type Cluster, field, type Geometry, qcow2, type Qcow2Layer, tableCount } from './qcow2-layer.js';

/** Called after so many bytes were read. May wait, or throw to abort. */
export type Advance = (bytes: number) => Promise<void>;

interface Source {
  readonly layer: Qcow2Layer;
  readonly cluster: Cluster;
}

/** The clusters of an L2 table that no higher layer hides, by their index. */
function visibleIn(layers: readonly Qcow2Layer[], table: number): Map<number, Source> {
  const visible = new Map<number, Source>();
  for (const layer of layers)
    for (const cluster of layer.clusters(table))
      if (!visible.has(cluster.index)) visible.set(cluster.index, { layer, cluster });
  return visible;
}

/** Writes one image that shows what `layers` do. Does not fsync. Errors: BACKUP_INVALID, those of the file system. */
export async function mergeLayers(
  layers: readonly Qcow2Layer[],
  path: string,
  layout: Layout,
  advance: Advance,
): Promise<void> {
  using builder = new Qcow2Builder(path, layout);
  // Plain clusters are aligned, so each one between compressed ones would leave a gap.
  const rank = ({ cluster }: Source): number => Number(cluster.kind === 'plain');
  for (let table = 0; table < tableCount(layout); table++) {
    const sources = [...visibleIn(layers, table).values()];
    for (const { layer, cluster } of sources.sort(
      (a, b) => rank(a) - rank(b) || a.cluster.index - b.cluster.index,
    )) {
      const { index, kind, start, length } = cluster;
      const skip = start % sectorBytes;
      if (kind === 'plain') builder.addPlain(index, layer.read(cluster));
      else if (kind === 'compressed')
        builder.addCompressed(index, layer.read({ start: start - skip, length: length + skip }), skip);
      else if (layout.backing !== null) builder.addZero(index);
      await advance(length);
    }
  }
  builder.finish();
}

/** An upper bound of what `mergeLayers` writes. Reads only metadata. */
export async function mergedBytes(layers: readonly Qcow2Layer[], advance: Advance): Promise<number> {
  const top = layers[0]!;
  const [fixedClusters, clustersPerTable, refcountBytesPerCluster] = [5, 2, 3];
  let bytes = fixedClusters * top.clusterBytes + top.l1Range.length;
  for (let table = 0; table < tableCount(top); table++) {
    const visible = visibleIn(layers, table);
    if (visible.size === 0) continue;
    bytes += clustersPerTable * top.clusterBytes;
    for (const { cluster } of visible.values()) bytes += cluster.length + (cluster.start % sectorBytes);
    await advance(top.clusterBytes);
  }
  return bytes + Math.ceil(bytes / top.clusterBytes) * refcountBytesPerCluster;
}

/** For each layer, the ranges of its file that hold nothing but clusters which higher layers hide. */
export async function hiddenRanges(layers: readonly Qcow2Layer[], advance: Advance): Promise<Range[][]> {
  const { clusterBytes } = layers[0]!;
  const [hidden, visible] = [1, 2];
  const uses = layers.map(({ fileBytes }) => new Uint8Array(Math.floor(fileBytes / clusterBytes)));
  for (let table = 0; table < tableCount(layers[0]!); table++) {
    const above = new Set<number>();
    for (const [depth, layer] of layers.entries()) {
      for (const { index, start, length } of layer.clusters(table)) {
        for (let at = Math.floor(start / clusterBytes); at * clusterBytes < start + length; at++)
          uses[depth]![at]! |= above.has(index) ? hidden : visible;
        above.add(index);
      }
    }
    if (above.size > 0) await advance(clusterBytes);
  }
  return uses.map((clusters) => {
    const ranges: Range[] = [];
    for (const [at, use] of clusters.entries())
      if (use === hidden) appendRange(ranges, at * clusterBytes, clusterBytes);
    return ranges;
  });
}

export interface DamagedLayer {
  /** null: it is missing, or has no valid header. */
  readonly layer: Qcow2Layer | null;
  /** Of its file. */
  readonly damaged: readonly Range[];
}

/** The ranges of the disk that are read from damaged data, or by way of damaged metadata. */
export async function doubtfulRanges(
  chain: readonly DamagedLayer[],
  disk: Geometry,
  advance: Advance,
): Promise<Range[]> {
  const ranges: Range[] = [];
  const { bytes, clusterBytes } = disk;
  const perTable = clusterBytes / qcow2.entryBytes;
  for (let table = 0; table < tableCount(disk); table++) {
    const isDoubtful = doubtsIn(chain, table);
    for (
      let index = table * perTable;
      index < Math.min((table + 1) * perTable, bytes / clusterBytes);
      index++
    )
      if (isDoubtful(index)) appendRange(ranges, index * clusterBytes, clusterBytes);
    await advance(clusterBytes);
  }
  return ranges;
}

function doubtsIn(chain: readonly DamagedLayer[], table: number): (index: number) => boolean {
  const decided = new Map<number, boolean>();
  for (const { layer, damaged } of chain) {
    const isHit = (range: Range | null): boolean =>
      range !== null && damaged.some((one) => overlap(one, range));
    if (
      layer === null ||
      [{ start: 0, length: field.end }, layer.l1Range, layer.tableRange(table)].some(isHit)
    )
      return (index) => decided.get(index) ?? true;
    for (const cluster of layer.clusters(table))
      if (!decided.has(cluster.index)) decided.set(cluster.index, isHit(cluster));
  }
  return (index) => decided.get(index) ?? false;
}

export function overlap(a: Range, b: Range): boolean {
  return a.start < b.start + b.length && b.start < a.start + a.length;
}

/** Joins it with the last one if they touch. */
export function appendRange(ranges: Range[], start: number, length: number): void {
  const last = ranges.at(-1);
  if (last === undefined || last.start + last.length !== start) ranges.push({ start, length });
  else ranges[ranges.length - 1] = { start: last.start, length: last.length + length };
}
