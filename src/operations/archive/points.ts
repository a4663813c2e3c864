/**
 * The points of a repository. Each is a backup whose first image is named by its time. A disk is a whole image, or an overlay
 * whose backing file is the same disk of an earlier point.
 */
import { createHash } from 'node:crypto';
import { lstatSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import { backingOf } from '../../adapters/archive/qcow2-layer.js';
import {
  type BackupManifest,
  historySuffix,
  type ManifestFile,
  manifestSuffix,
} from '../../api/archive/manifest.js';
import { type DiskHistory, isDiskHistory } from '../../guest/disk-changes.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { byName, type ExpectedFile, readManifest } from './archive-files.js';

/** The manifest that a point will have once pruning has replaced one of its images. */
export const nextManifestSuffix = `${manifestSuffix}.next`;

/** The name or the label of a point, or a time for the newest point up to then. */
export type PointChoice = string | number;

/** For a command on another machine. */
export function choiceWords(choice: PointChoice | undefined): string[] {
  if (choice === undefined) return [];
  return ['--at', typeof choice === 'string' ? choice : new Date(choice).toISOString()];
}

export const labelMaxChars = 64;

/** A label is what an operator has named a point. It begins with a letter, so it is never an age, a time or a point's file name. */
export function isPointLabel(text: string): boolean {
  return /^[A-Za-z][\w.-]*$/.test(text) && text.length <= labelMaxChars;
}

/** Errors: USAGE. */
export function requirePointLabel(text: string): string {
  if (isPointLabel(text)) return text;
  throw new FalconError(
    'USAGE',
    `a point's name is a letter and up to 63 more letters, digits, '.', '_' or '-', not ${JSON.stringify(text)}`,
  );
}

export function nameAt(at: number): string {
  return `${new Date(at).toISOString().replaceAll(/[-:]|\.\d+/g, '')}.qcow2`;
}

export function timeOfName(name: string): number {
  return Date.parse(name.replace(/^(....)(..)(..)T(..)(..)(..)Z.*/, '$1-$2-$3T$4:$5:$6Z'));
}

/** The point that a file's name begins with; null: none. */
export function pointOfName(name: string): string | null {
  const [point] = /^\d{8}T\d{6}Z\.qcow2/.exec(name) ?? [];
  return point === undefined || Number.isNaN(timeOfName(point)) ? null : point;
}

/** Whether a pruning that was killed has replaced an image of the point, and not its manifest. */
export function hasNextInForce(file: string, locate = byName): boolean {
  if (locate(`${file}${nextManifestSuffix}`) === null) return false;
  try {
    const { files, vm } = readManifest(file, nextManifestSuffix, locate);
    return files.slice(0, vm.disks.length).every((one) => {
      const image = locate(`${file}${one.suffix}`);
      return image !== null && backingOf(image) === backingName(one);
    });
  } catch {
    return false;
  }
}

/** Errors: BACKUP_INVALID. */
export function manifestOf(file: string, locate = byName): BackupManifest {
  return readManifest(file, hasNextInForce(file, locate) ? nextManifestSuffix : manifestSuffix, locate);
}

/** The generations of a point's disks. Throws if they are missing or damaged. */
export function historyOf(file: string, manifest: BackupManifest): DiskHistory {
  const path = `${file}${historySuffix}`;
  const isThere = byName(path) !== null && lstatSync(path).size <= bounds.backupHistoryMaxBytes;
  const text = isThere ? readFileSync(path, 'utf8') : '';
  const isIntact = createHash('sha256').update(text).digest('hex') === manifest.history;
  const history: unknown = isIntact ? JSON.parse(text) : null;
  if (!isDiskHistory(history)) throw new Error(`${path} is missing or damaged`);
  return history;
}

export function backingName({ parent, suffix }: ManifestFile): string | null {
  return parent === undefined ? null : `${parent}${suffix}`;
}

/** The later points that hold what was trimmed from the chain of an image. `below`: the same for its backing file. */
export function awaitedBy(
  point: string,
  { trimmed, replaces = [] }: ManifestFile,
  below: readonly string[],
): string[] {
  const open = below.filter((name) => name !== point && !replaces.includes(name));
  return trimmed === undefined || open.includes(trimmed.hiddenBy) ? open : [...open, trimmed.hiddenBy];
}

export function trimmedText(path: string): string {
  return `${path} needs data that pruning has removed`;
}

/** One file of a backup, then its backing files. Errors: BACKUP_INVALID. */
export function chainOf(file: string, first: ManifestFile, locate = byName): ExpectedFile[] {
  const { suffix } = first;
  const chain = new Map([[file, first]]);
  for (const [later, { parent }] of chain) {
    if (parent === undefined) break;
    const earlier = join(dirname(file), parent);
    const isThere = !chain.has(earlier) && locate(`${earlier}${suffix}`) !== null;
    const backing = isThere && manifestOf(earlier, locate).files.find((one) => one.suffix === suffix);
    if (!backing)
      throw new FalconError(
        'BACKUP_INVALID',
        `${later}${suffix} needs ${earlier}${suffix}, which is missing`,
      );
    chain.set(earlier, backing);
  }
  const awaited = [...chain].reduceRight<string[]>(
    (below, [point, one]) => awaitedBy(basename(point), one, below),
    [],
  );
  if (awaited.length > 0) throw new FalconError('BACKUP_INVALID', trimmedText(`${file}${suffix}`));
  return [...chain].map(([point, one]) => ({ ...one, path: `${point}${suffix}` }));
}
