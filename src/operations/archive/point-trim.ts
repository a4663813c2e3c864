/**
 * Frees room on a target that is too full for a merge: it punches holes into expired images, where the next listed point hides them.
 * The manifest names the holes first, and its checksum counts them as zeros, so it holds however many are punched.
 */
import { basename, join } from 'node:path';

import type { Range } from '../../adapters/archive/archive-filter.js';
import { BackupTool } from '../../adapters/archive/archive-tool.js';
import { hiddenRanges, overlap } from '../../adapters/archive/qcow2-chain.js';
import { withLayers } from '../../adapters/archive/qcow2-layer.js';
import { historySuffix, manifestSuffix } from '../../api/archive/manifest.js';
import { bounds } from '../../lib/bounds.js';
import { syncDirectory } from '../../lib/forced-file.js';
import type { Catalog, Point, PointFile } from './catalog.js';
import { digestsOf } from './digests.js';
import { imagesOf, manifestWith, pathsOf } from './point-merge.js';
import { checkOfFile, checksSuffix, tryRemove, updateChecks } from './point-records.js';
import type { Run } from './prune-plan.js';
import { freeBytes, replaceRecord } from './repository-directory.js';
import type { Verifier } from './verifier.js';
import type { Work } from './work.js';

/** With the file system's overhead, and generous. */
const manifestBytesPerHole = 512;

/** The caller holds both locks. Errors: BACKUP_INVALID, BACKUP_FAILED, those of the file system. */
export async function trimRun(
  catalog: Catalog,
  run: Run<Point>,
  verifier: Verifier,
  work: Work,
): Promise<void> {
  const { name, disks } = run[0]!;
  const holesMax = Math.floor(bounds.backupHolesMax / disks.length);
  for (const images of imagesOf(catalog, run)) {
    const hidden = await withLayers(pathsOf(images), (layers) =>
      hiddenRanges(layers, work.step('finding unused data')),
    );
    for (const [depth, image] of images.entries()) {
      const gain = lengthOf(largest(image, hidden[depth]!, holesMax)) - (image.bytes - image.roomBytes);
      // A second link is somebody's copy of the repository.
      if (gain < image.bytes * bounds.backupTrimShareMin || image.status!.nlink > 1) continue;
      if (!(await verifier.verify(images.slice(0, depth + 1)))) return;
      const point = join(catalog.directory, image.point);
      // They make room for the manifest.
      tryRemove(`${point}${historySuffix}`);
      if (freeBytes(catalog.directory) < bounds.configMaxBytes) tryRemove(`${point}${checksSuffix}`);
      syncDirectory(catalog.directory);
      const affordable = Math.floor(freeBytes(catalog.directory) / manifestBytesPerHole);
      await punch(
        point,
        image,
        name,
        largest(image, hidden[depth]!, Math.min(holesMax, affordable + 1)),
        work,
      );
    }
  }
}

/** At least those that contain the image's earlier holes. */
function largest({ trimmed }: PointFile, hidden: readonly Range[], count: number): Range[] {
  const earlier = new Set(hidden.filter((range) => trimmed?.ranges.some((hole) => overlap(hole, range))));
  const others = hidden.filter((range) => !earlier.has(range)).sort((a, b) => b.length - a.length);
  return [...earlier, ...others].slice(0, Math.max(count, earlier.size));
}

async function punch(
  point: string,
  image: PointFile,
  hiddenBy: string,
  ranges: readonly Range[],
  work: Work,
): Promise<void> {
  const trimmed = { hiddenBy, ranges };
  const advance = work.step(`trimming ${basename(image.path)}`, image.bytes);
  const digests = await digestsOf({ ...image, trimmed }, advance);
  const manifest = manifestWith(point, image.suffix, (file) => ({
    ...file,
    sha256: digests.sha256,
    trimmed,
  }));
  replaceRecord(`${point}${manifestSuffix}`, manifest);
  for (const { start, length } of ranges) {
    await new BackupTool('fallocate', [
      '--punch-hole',
      `--offset=${start}`,
      `--length=${length}`,
      image.path,
    ]).finish();
    await advance(0);
  }
  updateChecks(point, { [image.suffix]: checkOfFile(image.path, digests) });
}

function lengthOf(ranges: readonly Range[]): number {
  return ranges.reduce((sum, { length }) => sum + length, 0);
}
