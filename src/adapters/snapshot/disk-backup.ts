/**
 * Crash-consistent images of a running guest's disks. The disks are copied while the guest writes to them, and the snapshot's undo
 * images then roll the result back to the instant at which it began.
 *
 * The guest's QEMU never touches the target. Each checkpoint drains all of QEMU's I/O, so a block job with a slow target would stall the VM.
 */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';

import { FalconError, messageOf } from '../../lib/errors.js';
import { BackupSnapshot, undoDirectory } from './backup-snapshot.js';
import type { BackupSource } from './backup-snapshot.js';
import { BackupStaging } from './backup-staging.js';
import { BackupTool } from './backup-tool.js';
import { takeLock } from '../lock.js';
import type { Lock } from '../lock.js';

export interface BackupOptions {
  /** An image for each disk, then any further files, to be made; all in one directory. */
  readonly targets: readonly string[];
  readonly format: 'qcow2' | 'raw';
  /** Throws if anything but the guest has written to the disks. Called from the snapshot until after the last read. */
  readonly checkSource: () => Promise<void>;
  /** Throws to abort. */
  readonly onProgress: (bytes: number, ofBytes: number) => void;
  /** Called at the instant of the snapshot, with the size of each disk. */
  readonly atSnapshot?: (sizes: readonly number[]) => void;
  /** Fills the further files once the images are complete. `staged`: a file for each target. */
  readonly complete?: (staged: readonly string[]) => Promise<void>;
}

/** null: another backup reads this replica. */
export function lockBackup({ directory }: BackupSource): Lock | null {
  return takeLock(join(directory, 'backup.lock'));
}

/** Removes what a killed backup has left at this replica. Returns false, and removes nothing, while a backup runs. */
export async function clearBackup(source: BackupSource): Promise<boolean> {
  if (!existsSync(undoDirectory(source))) return true;
  const lock = lockBackup(source);
  if (lock === null) return false;
  await new BackupSnapshot(source).close();
  lock.release();
  return true;
}

/**
 * Returns when the images are fsynced under their final names. The caller holds `lockBackup`.
 * Errors: BACKUP_FAILED, BACKUP_REFUSED, those of QMP and of the callbacks; no image is left then.
 */
export async function backUpDisks(source: BackupSource, options: BackupOptions): Promise<void> {
  let staging: BackupStaging | null = null;
  try {
    staging = new BackupStaging(options.targets);
    await writeImages(source, staging.images, options);
    await options.complete?.(staging.images);
    await staging.publish();
  } catch (error) {
    throw asBackupError(error);
  } finally {
    staging?.close();
  }
}

export function asBackupError(error: unknown): FalconError {
  if (error instanceof FalconError) return error;
  return new FalconError('BACKUP_FAILED', messageOf(error), { cause: error });
}

async function writeImages(
  source: BackupSource,
  images: readonly string[],
  options: BackupOptions,
): Promise<void> {
  const { format, checkSource, onProgress } = options;
  const snapshot = new BackupSnapshot(source);
  try {
    const disks = await snapshot.begin();
    options.atSnapshot?.(disks.map(({ bytes }) => bytes));
    await checkSource();
    const total = disks.reduce((sum, { bytes }) => sum + bytes, 0);
    let done = 0;
    for (const { index, bytes } of disks) {
      await copyDisk({ path: source.disks[index]!.path, bytes }, images[index]!, format, async (fraction) => {
        onProgress(done + Math.floor(fraction * bytes), total);
        await checkSource();
        snapshot.check();
      });
      done += bytes;
    }
    await checkSource();
    await snapshot.end(disks);
    for (const disk of disks) {
      const backing = { driver: format, file: fileNode(images[disk.index]!) };
      const undo = { driver: 'qcow2', file: fileNode(snapshot.undoImage(disk)), backing };
      const commit = new BackupTool('qemu-img', [
        'commit',
        '-q',
        '-d',
        '-t',
        'writeback',
        `json:${JSON.stringify(undo)}`,
      ]);
      await commit.finish(() => onProgress(total, total));
    }
  } finally {
    await snapshot.close();
  }
}

/** Reads through the page cache, as the guest's QEMU writes. */
function copyDisk(
  disk: { readonly path: string; readonly bytes: number },
  image: string,
  format: BackupOptions['format'],
  watch: (fraction: number) => Promise<void>,
): Promise<void> {
  const from = `json:${JSON.stringify({ driver: 'raw', size: disk.bytes, file: fileNode(disk.path) })}`;
  let fraction = 0;
  const args = ['convert', '-p', '--force-share', '-O', format, from, image];
  const convert = new BackupTool('qemu-img', args, (text) => {
    const percent = [...text.matchAll(/\(([\d.]+)\/100%\)/g)].at(-1)?.[1];
    if (percent !== undefined) fraction = Number(percent) / 100;
  });
  return convert.finish(() => watch(fraction));
}

function fileNode(filename: string): object {
  return { driver: statSync(filename).isBlockDevice() ? 'host_device' : 'file', filename };
}
