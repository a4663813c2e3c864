/** Unfinished images live in a hidden, locked directory beside their final place. An unlocked one is a killed backup's. */
import {
  existsSync,
  linkSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';

import { errnoOf, FalconError } from '../../lib/errors.js';
import { forceFile } from '../../lib/forced-file.js';
import { requirePrivate } from '../../lib/private.js';
import { takeLock } from '../lock.js';
import type { Lock } from '../lock.js';

const prefix = '.falcon-partial-';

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
    // Whoever could rename the folder could make root write through a link.
    requirePrivate(join(parent, prefix));
    removeAbandoned(parent);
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

/** null: it is in use, or its file system has no locks, and nobody can tell. */
function tryLock(directory: string): Lock | null {
  try {
    return takeLock(join(directory, 'lock'));
  } catch (error) {
    if (error instanceof FalconError && error.code === 'LOCK_UNUSABLE') return null;
    throw error;
  }
}

function removeAbandoned(parent: string): void {
  for (const name of readdirSync(parent).filter((one) => one.startsWith(prefix))) {
    const directory = join(parent, name);
    const found = lstatSync(directory, { throwIfNoEntry: false });
    if (found?.isDirectory() !== true || found.uid !== process.geteuid?.()) continue;
    // One without an image may be about to be locked.
    const lock = existsSync(imageIn(directory, 0)) ? tryLock(directory) : null;
    if (lock === null) continue;
    lock.release();
    rmSync(directory, { recursive: true, force: true });
  }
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
