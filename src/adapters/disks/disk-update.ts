/**
 * Makes the disks of a stopped member equal to a backup point. Consistent disks change atomically (redo-log.ts). Others
 * hold nothing worth keeping, and are written in place. The caller holds the node's lock.
 */
import { existsSync, statfsSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { resizedHistory, unknownHistory } from '../../guest/disk-changes.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte, uefiVariablesName } from '../../lib/disks.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { sectorBytes } from '../../lib/file-kinds.js';
import { replaceFile } from '../../lib/forced-file.js';
import { formatBytes } from '../../lib/units.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { DiskNoteFile, readNote, requireStorage } from './disk-files.js';
import { replayWrites } from './disk-journal.js';
import type { PageWrite } from './disk-journal.js';
import { withImage } from './fingerprint.js';
import {
  appendWrites,
  commitLogs,
  finishUpdate,
  readPadded,
  removeUpdate,
  reserveBlocks,
  withHolesJoined,
} from './redo-log.js';
import { examineStopped } from './stopped-disks.js';

export type { DiskHistory, PageWrite };

export interface SettledDisks {
  /** Of consistent disks, with an empty lineage if nothing is known of their past. null: they are not consistent. */
  readonly history: DiskHistory | null;
  /** They are files without any data. */
  readonly isBlank: boolean;
}

/**
 * Recovers the disks as a start of the daemon would, and seals them. After a crash that keeps their history.
 * Errors: DISK_FAILED, CONFIG_UNREADABLE.
 */
export async function settleDisks(directory: string, disks: readonly DiskPlace[]): Promise<SettledDisks> {
  requireStorage(directory, disks);
  const sizes = disks.map(({ bytes }) => bytes / mebibyte);
  let { history } = examineStopped(directory, disks.map(beforeGrowth));
  if (history === null) {
    const notes = new DiskNoteFile(directory, disks);
    const known = notes.sealed ?? notes.crashRecord.recovered ?? unknownHistory(sizes);
    history = notes.note.content === 'whole' ? resizedHistory(known, sizes) : null;
    if (history !== null) await notes.seal(history);
  }
  const isBlank = disks.every(({ path }) => statSync(path).isFile() && statSync(path).blocks === 0);
  return { history: history && resizedHistory(history, sizes), isBlank };
}

/** A standby's configuration grows before its images do. */
function beforeGrowth(disk: DiskPlace): DiskPlace {
  const status = statSync(disk.path, { throwIfNoEntry: false });
  return status?.isFile() === true ? { ...disk, bytes: Math.min(disk.bytes, status.size) } : disk;
}

/** Errors: DISK_FAILED. */
export function readDisk({ path }: DiskPlace, offset: number, length: number): Buffer {
  return withImage(path, (file) => readPadded(file, offset, length));
}

/** `bytes`: what an update writes to each disk. It needs that for its log, and for the holes that it fills. Errors: DISK_FAILED. */
export function requireUpdateRoom(disks: readonly DiskPlace[], bytes: readonly number[]): void {
  const needs = disks.flatMap(({ path, beside }, index) => {
    const [status, written] = [statSync(path, { throwIfNoEntry: false }), bytes[index] ?? 0];
    const holes = status?.isFile() === true ? Math.max(status.size - status.blocks * sectorBytes, 0) : 0;
    const ofImage = holes > 0 ? [{ path, bytes: Math.min(written, holes) }] : [];
    return [{ path: dirname(beside), bytes: written }, ...ofImage].filter((need) => existsSync(need.path));
  });
  for (const { path } of needs) {
    const sharing = needs.filter((other) => statSync(other.path).dev === statSync(path).dev);
    const needed = sharing.reduce<number>((sum, need) => sum + need.bytes, bounds.diskUpdateSlackBytes);
    const { bavail, bsize } = statfsSync(path);
    if (bavail * bsize < needed)
      throw new FalconError(
        'DISK_FAILED',
        `${path} has ${formatBytes(bavail * bsize)} free, and needs ${formatBytes(needed)}`,
      );
  }
}

export class DiskUpdate {
  private readonly directory: string;
  private readonly disks: readonly DiskPlace[];
  /** The history of consistent disks, or the notes of disks that are written in place. */
  private readonly before: DiskHistory | DiskNoteFile;

  /** `settled`: from `settleDisks`, under the same lock. Errors: DISK_FAILED. */
  static async begin(
    directory: string,
    disks: readonly DiskPlace[],
    { history }: SettledDisks,
  ): Promise<DiskUpdate> {
    removeUpdate(directory, disks);
    if (history !== null) return new DiskUpdate(directory, disks, history);
    const notes = new DiskNoteFile(directory, disks);
    await notes.write({ ...notes.note, content: 'partial' });
    return new DiskUpdate(directory, disks, notes);
  }

  private constructor(directory: string, disks: readonly DiskPlace[], before: DiskHistory | DiskNoteFile) {
    this.directory = directory;
    this.disks = disks;
    this.before = before;
  }

  /** No two writes of an update overlap. Errors: DISK_FAILED. */
  write(index: number, writes: readonly PageWrite[]): void {
    const disk = this.disks[index]!;
    if (this.before instanceof DiskNoteFile)
      return replayWrites(disk, withHolesJoined(writes), () => undefined);
    onStorage(() => appendWrites(disk, writes));
  }

  /** `history`, `variables`: those of the new disks. Errors: DISK_FAILED. */
  async commit(history: DiskHistory, variables: Uint8Array | null): Promise<void> {
    const { directory, disks, before } = this;
    if (before instanceof DiskNoteFile) {
      if (variables !== null) onStorage(() => replaceFile(join(directory, uefiVariablesName), variables));
      await before.seal(history);
      return before.write({ ...before.note, content: 'whole' });
    }
    onStorage(() => {
      reserveBlocks(directory, disks, before);
      commitLogs(directory, disks, history, variables);
    });
    this.close();
  }

  /** Finishes what was committed, and drops the rest. Errors: DISK_FAILED. */
  close(): void {
    const { directory, disks } = this;
    onStorage(() => {
      if (!finishUpdate(directory, disks, readNote(directory)?.levelAt ?? 0))
        throw new Error(`a redo log in ${dirname(disks[0]!.beside)} is damaged`);
      removeUpdate(directory, disks);
    });
  }
}

function onStorage(work: () => void): void {
  try {
    work();
  } catch (error) {
    if (error instanceof FalconError) throw error;
    throw new FalconError('DISK_FAILED', messageOf(error), { cause: error });
  }
}
