/**
 * Distinguishes a new disk from storage that is not mounted. An empty image in the wrong place would hide the
 * real one, or fill the root file system.
 */
import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import type { DiskPlace } from '../../lib/disks.js';
import { sharedStorage } from '../host/alive.js';

const systemTables = { configured: '/etc/fstab', mounted: '/proc/self/mounts' };

/** Why a missing image must not be created; null if it may be. `used`: this node has had data in it. */
export function whyNotCreated(
  { path, beside, storage }: DiskPlace,
  used: boolean,
  tables = systemTables,
): string | null {
  const real = resolved(path);
  const mounted = mountPoints(tables.mounted);
  const absent = mountPoints(tables.configured).find(
    (point) => real.startsWith(`${point}/`) && !mounted.includes(point),
  );
  if (absent !== undefined) return `${absent} is not mounted`;
  if (storage !== undefined && !existsSync(dirname(beside)) && (used || !existsSync(storage)))
    return `mount ${storage} or, if the disks are lost for good, create ${dirname(beside)}`;
  // The node's own directory is there, so an image in it is really lost.
  if (dirname(path) === dirname(beside)) return null;
  if (/^\/dev\/(?!shm\/)/.test(real)) return 'attach the device';
  if (!used && !path.startsWith(`${sharedStorage}/`)) return null;
  return 'mount its storage or, if the disk is new or lost for good, create an empty file there';
}

/** Follows symbolic links as far as the path exists. */
function resolved(path: string): string {
  return existsSync(path) ? realpathSync(path) : join(resolved(dirname(path)), basename(path));
}

/** The second field of a table in the format of fstab(5). */
function mountPoints(table: string): string[] {
  const text = existsSync(table) ? readFileSync(table, 'utf8') : '';
  return [...text.matchAll(/^[ \t]*[^#\s]\S*[ \t]+(\/\S*)/gm)]
    .map(([, point = '']) =>
      point
        .replace(/\/+$/, '')
        .replaceAll(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(parseInt(octal, 8))),
    )
    .filter((point) => point !== '');
}
