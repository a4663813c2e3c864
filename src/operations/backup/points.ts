/**
 * The points of a repository. Each is a backup whose first image is named by its time. A disk is a whole image, or an overlay
 * whose backing file is the same disk of an earlier point.
 */
import { closeSync, existsSync, openSync, readdirSync, readSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { manifestSuffix, pointName } from '../../api/backup-manifest.js';
import type { BackupManifest, ManifestFile } from '../../api/backup-manifest.js';
import { FalconError } from '../../lib/errors.js';
import { byName, readManifest } from './backup-files.js';
import type { ExpectedFile } from './backup-files.js';

export const repositoryFile = 'repository.json';
/** The manifest that a point will have once pruning has replaced one of its images. */
export const nextManifestSuffix = `${manifestSuffix}.next`;

export interface Point {
  readonly name: string;
  /** Its first image. */
  readonly file: string;
  /** Milliseconds since 1970, in whole seconds. */
  readonly at: number;
}

export function nameAt(at: number): string {
  return `${new Date(at).toISOString().replaceAll(/[-:]|\.\d+/g, '')}.qcow2`;
}

function timeOf(name: string): number {
  return Date.parse(name.replace(/^(....)(..)(..)T(..)(..)(..)Z.*/, '$1-$2-$3T$4:$5:$6Z'));
}

/** The oldest first. Errors: BACKUP_INVALID. */
export function listPoints(directory: string): Point[] {
  if (!existsSync(join(directory, repositoryFile)))
    throw new FalconError(
      'BACKUP_INVALID',
      `${directory} is no backup repository: it has no ${repositoryFile}`,
    );
  return readdirSync(directory)
    .filter((name) => pointName.test(name) && !Number.isNaN(timeOf(name)))
    .sort()
    .map((name) => ({ name, file: join(directory, name), at: timeOf(name) }));
}

/** The newest point at or before `at`. Errors: BACKUP_INVALID, USAGE. */
export function pointAt(directory: string, at: number): Point {
  const points = listPoints(directory);
  const found = points.findLast((point) => point.at <= at);
  if (found !== undefined) return found;
  const [oldest] = points;
  if (oldest === undefined) throw new FalconError('BACKUP_INVALID', `${directory} has no point yet`);
  throw new FalconError(
    'USAGE',
    `the oldest point of ${directory} is from ${new Date(oldest.at).toISOString()}`,
  );
}

/** Whether a pruning that was killed has replaced an image of the point, and not its manifest. */
export function hasNextInForce(file: string, locate = byName): boolean {
  if (locate(`${file}${nextManifestSuffix}`) === null) return false;
  const { files, vm } = readManifest(file, nextManifestSuffix, locate);
  return files
    .slice(0, vm.disks.length)
    .every((one) => backingOf(locate(`${file}${one.suffix}`)) === backingName(one));
}

/** Errors: BACKUP_INVALID. */
export function manifestOf(file: string, locate = byName): BackupManifest {
  return readManifest(file, hasNextInForce(file, locate) ? nextManifestSuffix : manifestSuffix, locate);
}

export function backingName({ parent, suffix }: ManifestFile): string | null {
  return parent === undefined ? null : `${parent}${suffix}`;
}

/** One file of a backup, then its backing files. Errors: BACKUP_INVALID. */
export function chainOf(
  file: string,
  { suffix, bytes, sha256, parent }: ManifestFile,
  locate = byName,
): ExpectedFile[] {
  const own = { path: `${file}${suffix}`, bytes, sha256 };
  if (parent === undefined) return [own];
  const earlier = join(dirname(file), parent);
  const isEarlier = !pointName.test(basename(file)) || parent < basename(file);
  const backing =
    isEarlier &&
    locate(earlier) !== null &&
    manifestOf(earlier, locate).files.find((one) => one.suffix === suffix);
  if (!backing)
    throw new FalconError('BACKUP_INVALID', `${own.path} needs ${earlier}${suffix}, which is missing`);
  return [own, ...chainOf(earlier, backing, locate)];
}

/** As the header of a qcow2 image names it; null: it names none, or there is no such image. */
export function backingOf(image: string | null): string | null {
  if (image === null) return null;
  const cluster = Buffer.alloc(64 * 1024);
  const file = openSync(image, 'r');
  try {
    readSync(file, cluster, 0, cluster.length, 0);
  } finally {
    closeSync(file);
  }
  const [offset, length] = [Number(cluster.readBigUInt64BE(8)), cluster.readUInt32BE(16)];
  return offset === 0 ? null : cluster.subarray(offset, offset + length).toString();
}
