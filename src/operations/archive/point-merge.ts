/**
 * Merges expired points into a copy of the point that builds on them. The caller holds both locks, and has verified the images:
 * a new checksum must not vouch for old damage.
 *
 * A merged image and its manifest are two renames. So the manifest is announced first, and the image's header
 * shows which is in force.
 */
import { renameSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { mergedBytes, mergeLayers } from '../../adapters/archive/qcow2-chain.js';
import { withLayers } from '../../adapters/archive/qcow2-layer.js';
import { formatManifest, type ManifestFile, manifestSuffix } from '../../api/archive/manifest.js';
import { forceFile, syncDirectory } from '../../lib/forced-file.js';
import { onExit } from '../../lib/on-exit.js';
import type { Catalog, Point, PointFile } from './catalog.js';
import { digestsOf, wholeFile } from './digests.js';
import { checkOfFile, tryRemove, updateChecks } from './point-records.js';
import { backingName, hasNextInForce, manifestOf, nextManifestSuffix } from './points.js';
import { bytesOf, type Run } from './prune-plan.js';
import { replaceRecord, scratchFiles } from './repository-directory.js';
import type { Work } from './work.js';

/** For each disk that has several images within the run, those with the topmost first. */
export function imagesOf(catalog: Catalog, run: Run<Point>): PointFile[][] {
  const names = new Set(run.map(({ name }) => name));
  const within = (disk: PointFile): PointFile[] => {
    const images = [disk];
    for (const image of images) if (names.has(image.parent ?? '')) images.push(catalog.backingOf(image)!);
    return images;
  };
  return run[0]!.disks.map(within).filter((images) => images.length > 1);
}

export function pathsOf(files: readonly { readonly path: string }[]): string[] {
  return files.map(({ path }) => path);
}

/** The free room that the merge needs. Errors: BACKUP_INVALID. */
export async function roomToMerge(disks: readonly PointFile[][], work: Work): Promise<number> {
  let [grown, peak] = [0, 0];
  for (const images of disks) {
    const bytes = await withLayers(pathsOf(images), (layers) =>
      mergedBytes(layers, work.step('planning a merge')),
    );
    peak = Math.max(peak, grown + bytes);
    grown += bytes - images[0]!.roomBytes;
  }
  return peak;
}

/** Errors: BACKUP_INVALID, those of the file system. */
export async function mergeImages(catalog: Catalog, images: readonly PointFile[], work: Work): Promise<void> {
  const { directory } = catalog;
  const [top, bottom] = [images[0]!, images.at(-1)!];
  const [point, merged] = [join(directory, top.point), join(directory, scratchFiles.image)];
  using _ = onExit(() => tryRemove(merged));
  await withLayers(pathsOf(images), (layers) => {
    const { bytes, clusterBytes } = layers[0]!;
    const advance = work.step(`merging into ${basename(top.path)}`, bytesOf(images));
    return mergeLayers(layers, merged, { bytes, clusterBytes, backing: backingName(bottom) }, advance);
  });
  await forceFile(merged);
  const digests = await digestsOf(wholeFile(merged), work.step('checksums'));
  const backing = catalog.backingOf(bottom);
  const replaces = backing === undefined ? [] : catalog.chainState(backing).awaited;
  const entry: ManifestFile = {
    suffix: top.suffix,
    bytes: digests.bytes,
    sha256: digests.sha256,
    ...(backing !== undefined && { parent: backing.point }),
    ...(replaces.length > 0 && { replaces }),
  };
  replaceRecord(
    `${point}${nextManifestSuffix}`,
    manifestWith(point, top.suffix, () => entry),
  );
  renameSync(merged, top.path);
  syncDirectory(directory);
  settleManifest(point);
  updateChecks(point, { [top.suffix]: checkOfFile(top.path, digests) });
}

/** Completes a merge, or undoes it if the image was not replaced. Only for a point whose images are intact. */
export function settleManifest(point: string): void {
  if (hasNextInForce(point)) renameSync(`${point}${nextManifestSuffix}`, `${point}${manifestSuffix}`);
  else tryRemove(`${point}${nextManifestSuffix}`);
  syncDirectory(dirname(point));
}

/** The text of a point's manifest with one file changed. */
export function manifestWith(
  point: string,
  suffix: string,
  change: (file: ManifestFile) => ManifestFile,
): string {
  const manifest = manifestOf(point);
  return formatManifest({
    ...manifest,
    files: manifest.files.map((file) => (file.suffix === suffix ? change(file) : file)),
  });
}
