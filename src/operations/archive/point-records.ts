/**
 * What a repository records beside a point. Markers are empty files, so that a full target can take them. No record is needed for
 * a restore, and none is written through a link: root may be verifying another user's repository.
 */
import { lstatSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { errnoOf } from '../../lib/errors.js';
import { syncDirectory } from '../../lib/forced-file.js';

/** Behind a point: retention or the operator has removed it. Its files stay while later points need them. */
export const expiredSuffix = '.expired';
/** Behind a file: it has failed a verification. */
export const damagedSuffix = '.damaged';
/** Behind a point, and followed by its label. Retention keeps such a point. */
export const labelInfix = '.name-';
export const checksSuffix = '.checks.json';

const checkSchema = z.object({
  /** The record is void unless the manifest has the same. */
  sha256: z.string(),
  parts: z.array(z.string()).readonly(),
  /** The file's mtime when it had these checksums. */
  modifiedAt: z.number(),
  /** When the last complete verification ended, and how many parts the next one has read. */
  verifiedAt: z.iso.datetime().nullable(),
  partsDone: z.int().nonnegative(),
});
export type Check = z.infer<typeof checkSchema>;

const checksSchema = z.record(z.string(), checkSchema);
/** By the suffix of the file. */
export type Checks = Readonly<Record<string, Check>>;

/** false: the directory does not take it. */
export function setMarker(path: string): boolean {
  try {
    writeFileSync(path, '', { flag: 'wx', mode: 0o600 });
    syncDirectory(dirname(path));
    return true;
  } catch (error) {
    return errnoOf(error) === 'EEXIST';
  }
}

/** false: it is still there. A directory is never removed. */
export function tryRemove(path: string): boolean {
  try {
    rmSync(path, { force: true });
    return true;
  } catch {
    return false;
  }
}

/** `point`: its first image. A damaged record counts as none. */
export function readChecks(point: string): Checks {
  const path = `${point}${checksSuffix}`;
  try {
    const status = lstatSync(path, { throwIfNoEntry: false });
    if (status?.isFile() !== true || status.size > bounds.backupChecksMaxBytes) return {};
    return checksSchema.parse(JSON.parse(readFileSync(path, 'utf8')));
  } catch {
    return {};
  }
}

/** If that fails, the files are only verified again sooner. */
export function updateChecks(point: string, changes: Checks): void {
  const path = `${point}${checksSuffix}`;
  const text = JSON.stringify({ ...readChecks(point), ...changes });
  try {
    rmSync(path, { force: true });
    // The repository's owner has to read what root records.
    writeFileSync(path, text, {
      flag: 'wx',
      mode: process.geteuid?.() === lstatSync(point).uid ? 0o600 : 0o644,
    });
  } catch {
    tryRemove(path);
  }
}

/** Of a file that was just read as a whole. */
export function checkOfFile(
  path: string,
  { sha256, parts }: Pick<Check, 'sha256' | 'parts'>,
  verifiedAt: string | null = null,
): Check {
  return { sha256, parts, modifiedAt: lstatSync(path).mtimeMs, verifiedAt, partsDone: 0 };
}

export function unrecordedWarning(path: string): string {
  return `warning: the damage of ${path} cannot be recorded; run the next backup with --full`;
}
