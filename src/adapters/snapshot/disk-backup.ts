/** One backup of a replica's disks at a time, and what a killed one leaves. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import { FalconError, messageOf } from '../../lib/errors.js';
import { BackupSnapshot } from './backup-snapshot.js';
import type { BackupSource } from './backup-snapshot.js';
import { SnapshotFiles } from './snapshot-files.js';
import { takeLock } from '../lock.js';
import type { Lock } from '../lock.js';

/** null: another backup reads this replica. */
export function lockBackup({ directory }: BackupSource): Lock | null {
  return takeLock(join(directory, 'backup.lock'));
}

/** Removes what a killed backup has left at this replica. Returns false, and removes nothing, while a backup runs. */
export async function clearBackup(source: BackupSource): Promise<boolean> {
  if (!existsSync(new SnapshotFiles(source.directory).directory)) return true;
  const lock = lockBackup(source);
  if (lock === null) return false;
  await new BackupSnapshot(source).close();
  lock.release();
  return true;
}

export function asBackupError(error: unknown): FalconError {
  if (error instanceof FalconError) return error;
  return new FalconError('BACKUP_FAILED', messageOf(error), { cause: error });
}
