/**
 * Removes points from a repository. One that is the backing file of another is first merged into a copy of that one.
 *
 * No image is changed in place, and each step is one rename or one removal after which every listed point is whole. A merged image
 * and its manifest are two renames, so the manifest is announced first, and the image's header tells which of the two is in force.
 */
import { chmodSync, existsSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';

import { sha256Of } from '../../adapters/qemu/media.js';
import { BackupTool } from '../../adapters/snapshot/backup-tool.js';
import { formatManifest, manifestSuffix, pointName } from '../../api/backup-manifest.js';
import type { ManifestFile } from '../../api/backup-manifest.js';
import { asFalconError } from '../../lib/errors.js';
import { forceFile, replaceFile, syncDirectory } from '../../lib/forced-file.js';
import { verifyFiles } from './backup-files.js';
import {
  backingName,
  chainOf,
  hasNextInForce,
  listPoints,
  manifestOf,
  nextManifestSuffix,
} from './points.js';
import type { Point } from './points.js';

/** Called between any two steps, and during long ones. Throws to abort. */
export type Watch = () => void;

export interface Damage {
  readonly point: Point;
  readonly detail: string;
}

const merging = '.merging';

/** Completes or undoes what a killed backup or pruning has left. The caller holds both locks of the repository. */
export function tidy(directory: string): void {
  rmSync(join(directory, merging), { force: true });
  const points = listPoints(directory);
  for (const { file } of points.filter((one) => existsSync(`${one.file}${nextManifestSuffix}`))) {
    if (hasNextInForce(file)) renameSync(`${file}${nextManifestSuffix}`, `${file}${manifestSuffix}`);
    else rmSync(`${file}${nextManifestSuffix}`);
  }
  for (const name of readdirSync(directory)) {
    const [point = ''] = /^[^.]+\.qcow2/.exec(name) ?? [];
    if (pointName.test(point) && !points.some((one) => one.name === point)) rmSync(join(directory, name));
  }
}

/**
 * Returns the points that stay because they, or the next ones, are damaged. The caller holds both locks.
 * Errors: BACKUP_INVALID if a manifest cannot be read, BACKUP_FAILED.
 */
export async function removePoints(
  directory: string,
  gone: readonly Point[],
  watch: Watch,
): Promise<Damage[]> {
  const damaged: Damage[] = [];
  // The newest first: a chain that expires as a whole needs no merge.
  for (const point of gone.toReversed()) {
    const overlays = listPoints(directory).flatMap(({ file }) =>
      manifestOf(file).files.flatMap((disk) => (disk.parent === point.name ? [{ file, disk }] : [])),
    );
    try {
      for (const { file, disk } of overlays) await mergeParent(file, disk, point, watch);
    } catch (error) {
      const { code, detail } = asFalconError(error);
      if (code !== 'BACKUP_INVALID') throw error;
      damaged.push({ point, detail });
      continue;
    }
    watch();
    rmSync(point.file);
    syncDirectory(directory);
    watch();
    tidy(directory);
  }
  return damaged;
}

async function mergeParent(file: string, disk: ManifestFile, parent: Point, watch: Watch): Promise<void> {
  const directory = dirname(file);
  const [image, merged] = [`${file}${disk.suffix}`, join(directory, merging)];
  const backing = manifestOf(parent.file).files.find(({ suffix }) => suffix === disk.suffix)!;
  // A new checksum must not vouch for old damage.
  await verifyFiles(chainOf(file, disk).slice(0, 2), watch);
  await merge(image, merged, backingName(backing), watch);
  const digest = { bytes: statSync(merged).size, sha256: await sha256Of(merged, watch) };
  const entry = {
    suffix: disk.suffix,
    ...digest,
    ...(backing.parent !== undefined && { parent: backing.parent }),
  };
  const manifest = manifestOf(file);
  const files = manifest.files.map((one) => (one.suffix === disk.suffix ? entry : one));
  replaceFile(`${file}${nextManifestSuffix}`, formatManifest({ ...manifest, files }));
  for (const [from, to] of [
    [merged, image],
    [`${file}${nextManifestSuffix}`, `${file}${manifestSuffix}`],
  ] as const) {
    watch();
    renameSync(from, to);
    syncDirectory(directory);
  }
}

/** `merged` becomes what `image` shows, as an overlay of `backing` or as a whole image. */
async function merge(image: string, merged: string, backing: string | null, watch: Watch): Promise<void> {
  writeFileSync(merged, '', { mode: 0o600 });
  if (backing !== null) await copyFile(image, merged);
  const args =
    backing === null
      ? ['convert', '-f', 'qcow2', '-O', 'qcow2', image, merged]
      : ['rebase', '-f', 'qcow2', '-F', 'qcow2', '-b', backing, merged];
  await new BackupTool('qemu-img', args).finish(watch);
  chmodSync(merged, 0o600);
  await forceFile(merged);
}
