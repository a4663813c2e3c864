/** Unfinished images live in a hidden, locked directory beside their final place. An unlocked one is a killed backup's. */
import {
  existsSync,
  linkSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';

import { errnoOf, FalconError } from '../../lib/errors.js';
import { forceFile, syncDirectory, writeForced } from '../../lib/forced-file.js';
import { requirePrivate, squashedOwner } from '../../lib/private.js';
import { type Lock, takeLock } from '../lock.js';

const prefix = '.falcon-partial-';
/** The targets' names, each followed by a NUL. It is written when all images are complete. */
const namesFile = 'names';

/** Errors: BACKUP_REFUSED. */
export function refuseExisting(target: string): void {
  if (lstatSync(target, { throwIfNoEntry: false }) !== undefined)
    throw new FalconError('BACKUP_REFUSED', `${target} exists`);
}

export class BackupStaging {
  /** An empty file of mode 0600 for each target. */
  readonly images: readonly string[];
  private readonly targets: readonly string[];
  private readonly directory: string;
  private readonly lock: Lock | null;

  /** `targets` are in one directory. Errors: NOT_PRIVATE, those of the file system. */
  constructor(targets: readonly string[]) {
    const parent = realpathSync(dirname(targets[0]!));
    // A user who could rename the folder could make root write through a link.
    requirePrivate(join(parent, prefix), squashedOwner(parent));
    for (const directory of abandonedIn(parent)) rmSync(directory, { recursive: true, force: true });
    this.targets = targets.map((target) => join(parent, basename(target)));
    this.directory = mkdtempSync(join(parent, prefix));
    this.lock = tryLock(this.directory);
    this.images = targets.map((_target, index) => imageIn(this.directory, index));
    try {
      for (const image of this.images) writeFileSync(image, '', { flag: 'wx', mode: 0o600 });
    } catch (error) {
      this.close();
      throw error;
    }
  }

  /** The first target appears last, so it implies the others. Errors: BACKUP_REFUSED, those of the file system; none is left then. */
  async publish(): Promise<void> {
    for (const image of this.images) await forceFile(image);
    writeForced(
      join(this.directory, namesFile),
      this.targets.map((target) => `${basename(target)}\0`).join(''),
      'wx',
    );
    const published: string[] = [];
    try {
      for (const [index, target] of [...this.targets.entries()].reverse()) {
        nameExclusively(this.images[index]!, target);
        published.push(target);
      }
      const parent = await open(dirname(this.directory), 'r');
      await parent.sync().finally(() => parent.close());
    } catch (error) {
      for (const target of published) rmSync(target, { force: true });
      throw error;
    }
  }

  close(): void {
    // NFS cannot remove a directory that holds an open file.
    this.lock?.release();
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

function imageIn(directory: string, index: number): string {
  return join(directory, `${index}.partial`);
}

/** null: it is in use, or its file system has no locks, so that is unknown. */
function tryLock(directory: string): Lock | null {
  try {
    return takeLock(join(directory, 'lock'), { anyOwner: true });
  } catch (error) {
    if (error instanceof FalconError && error.code === 'LOCK_UNUSABLE') return null;
    throw error;
  }
}

/** Removes what killed backups have left in a private directory. One that had begun to name its files is completed. */
export function recoverStaging(parent: string): void {
  for (const directory of abandonedIn(parent)) {
    try {
      completeNaming(directory);
    } catch {
      // The point stays incomplete, and is listed as such.
    }
    rmSync(directory, { recursive: true, force: true });
  }
}

function completeNaming(directory: string): void {
  const names = readFileSync(join(directory, namesFile), 'utf8').split('\0').slice(0, -1);
  const targets = names.map((name) => join(dirname(directory), basename(name)));
  if (!targets.some((target) => existsSync(target))) return;
  for (const [index, target] of [...targets.entries()].reverse())
    if (!existsSync(target)) nameExclusively(imageIn(directory, index), target);
  syncDirectory(dirname(directory));
}

/** Only directories of this user that hold nothing but the files of a staging. */
function abandonedIn(parent: string): string[] {
  const isImage = (name: string): boolean => /^\d+\.partial$/.test(name);
  const isAbandoned = (directory: string): boolean => {
    const found = lstatSync(directory, { throwIfNoEntry: false });
    if (found?.isDirectory() !== true || found.uid !== (squashedOwner(parent)?.uid ?? process.geteuid?.()))
      return false;
    const names = readdirSync(directory).filter((name) => name !== 'lock' && name !== namesFile);
    // One without an image may be about to be locked.
    const lock = names.length > 0 && names.every(isImage) ? tryLock(directory) : null;
    lock?.release();
    return lock !== null;
  };
  return readdirSync(parent)
    .filter((name) => name.startsWith(prefix))
    .map((name) => join(parent, name))
    .filter(isAbandoned);
}

/** Unlike a rename, a hard link never replaces a file. Some file systems have none. */
function nameExclusively(image: string, target: string): void {
  try {
    linkSync(image, target);
  } catch (error) {
    refuseExisting(target);
    if (!['EPERM', 'ENOTSUP', 'ENOSYS'].includes(errnoOf(error) ?? '')) throw error;
    renameSync(image, target);
  }
}
