/** One backup of a replica's disks at a time, and what a killed one leaves. */
import { existsSync } from 'node:fs';

import { FalconError, messageOf } from '../../lib/errors.js';
import { nodeFile } from '../../state/node-files.js';
import { ArchiveSnapshot, type ArchiveSource } from './archive-snapshot.js';
import { SnapshotFiles } from './snapshot-files.js';
import { type Lock, takeLock } from '../lock.js';

/** null: another backup reads this replica. */
export function lockArchive({ directory }: ArchiveSource): Lock | null {
  return takeLock(nodeFile(directory, 'backupLock'));
}

/** Removes what a killed backup has left at this replica. Returns false, and removes nothing, while a backup runs. */
export async function clearArchive(source: ArchiveSource): Promise<boolean> {
  if (!existsSync(new SnapshotFiles(source.directory).directory)) return true;
  const lock = lockArchive(source);
  if (lock === null) return false;
  await new ArchiveSnapshot(source).close();
  lock.release();
  return true;
}

export function asArchiveError(error: unknown): FalconError {
  if (error instanceof FalconError) return error;
  return new FalconError('BACKUP_FAILED', messageOf(error), { cause: error });
}
