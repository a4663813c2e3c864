/**
 * Makes the disks of a stopped member equal to a backup point. Consistent disks change atomically (redo-log.ts). Others
 * hold nothing worth keeping, and are written in place. The caller holds the node's lock.
 */
import { existsSync, statfsSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

import { isDiskHistory, resizedHistory, unknownHistory } from '../../guest/disk-changes.js';
import type { DiskLayout } from '../../guest/record.js';
import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { sectorBytes } from '../../lib/file-kinds.js';
import { formatBytes } from '../../lib/units.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { sizeObjection } from '../new-devices.js';
import { DiskNoteFile, readNote, requireSize, requireStorage } from './disk-files.js';
import { type PageWrite, replayWrites } from './disk-journal.js';
import { withImage } from './fingerprint.js';
import {
  appendWrites,
  commitLogs,
  finishUpdate,
  readPadded,
  removeUpdate,
  reserveBlocks,
  stagedImage,
  withHolesJoined,
} from './redo-log.js';
import { examineStopped } from './stopped-disks.js';

export { isDiskHistory };
export type { DiskHistory, DiskLayout, PageWrite };

export interface SettledDisks {
  /** Of consistent disks, with an empty lineage if nothing is known of their past. null: they are not consistent. */
  readonly history: DiskHistory | null;
  /** They are files without any data. */
  readonly isBlank: boolean;
}

/** A member's disks after an update. */
export interface NextDisks {
  readonly disks: readonly DiskPlace[];
  /** Absent: the configuration has them already. */
  readonly layout?: DiskLayout;
  /** Stores the layout of a committed update, if there is one. */
  readonly follow?: () => void;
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

/** The configuration may have grown before the images. */
function beforeGrowth(disk: DiskPlace): DiskPlace {
  const status = statSync(disk.path, { throwIfNoEntry: false });
  return status?.isFile() === true ? { ...disk, bytes: Math.min(disk.bytes, status.size) } : disk;
}

/** A missing image reads as the zeros that it would be made with. Errors: DISK_FAILED. */
export function readDisk({ path }: DiskPlace, offset: number, length: number): Buffer {
  return existsSync(path)
    ? withImage(path, (file) => readPadded(file, offset, length))
    : Buffer.alloc(length);
}

/** Whether a member with `disks` can have `next`. Changes nothing. Errors: DISK_FAILED. */
export function requirePlaces(disks: readonly DiskPlace[], next: readonly DiskPlace[]): void {
  for (const disk of next) {
    const before = disks.find(({ name }) => name === disk.name);
    if (before?.bytes === disk.bytes) continue;
    if (before === undefined && dirname(disk.path) !== dirname(disk.beside))
      throw new FalconError('DISK_FAILED', `it has missed the addition of ${disk.name} at ${disk.path}`);
    if (before !== undefined && isDevice(disk)) requireSize(disk);
    else
      onStorage(() => {
        const objection = sizeObjection(disk);
        if (objection !== null) throw new FalconError('DISK_FAILED', objection);
      });
  }
}

export function isDevice({ path }: DiskPlace): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === false;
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
  private readonly next: NextDisks;
  /** The names of the disks that the member gains. */
  private readonly staged: readonly string[];
  /** null: the disks are written in place. */
  private readonly before: DiskHistory | null;

  /**
   * `settled`: from `settleDisks`, under the same lock. Disks that are not consistent must have their next sizes already.
   * Errors: DISK_FAILED.
   */
  static async begin(
    directory: string,
    disks: readonly DiskPlace[],
    { history }: SettledDisks,
    next: NextDisks = { disks },
  ): Promise<DiskUpdate> {
    requirePlaces(disks, next.disks);
    removeUpdate(directory, [...disks, ...next.disks]);
    if (history === null) {
      const notes = new DiskNoteFile(directory, disks);
      await notes.write({ ...notes.note, content: 'partial' });
    }
    const update = new DiskUpdate(directory, disks, next, history);
    for (const { path, bytes } of next.disks
      .filter(({ name }) => update.staged.includes(name))
      .map(stagedImage))
      onStorage(() => {
        writeFileSync(path, '', { mode: 0o600 });
        truncateSync(path, bytes);
      });
    return update;
  }

  private constructor(
    directory: string,
    disks: readonly DiskPlace[],
    next: NextDisks,
    before: DiskHistory | null,
  ) {
    this.directory = directory;
    this.disks = disks;
    this.next = next;
    this.staged = next.disks
      .map(({ name }) => name)
      .filter((name) => !disks.some((one) => one.name === name));
    this.before = before;
  }

  /** `index`: among the next disks. No two writes of an update overlap. Errors: DISK_FAILED. */
  write(index: number, writes: readonly PageWrite[]): void {
    const disk = this.next.disks[index]!;
    const isStaged = this.staged.includes(disk.name);
    onStorage(() => {
      if (this.before !== null && !isStaged) appendWrites(disk, writes);
      else replayWrites(isStaged ? stagedImage(disk) : disk, withHolesJoined(writes), () => undefined);
    });
  }

  /** `history`, `variables`: those of the new disks. Errors: DISK_FAILED. */
  async commit(history: DiskHistory, variables: Uint8Array | null): Promise<void> {
    const { directory, disks, next, staged, before } = this;
    onStorage(() => {
      if (before !== null) reserveBlocks(directory, disks, before, next.disks);
      commitLogs(directory, next.disks, history, variables, {
        staged,
        ...(next.layout && { layout: next.layout }),
      });
    });
    this.close();
    if (before !== null && staged.length === 0 && next.disks.length === disks.length) return;
    // The note names the disks, so that the loss of an image is not taken for a new disk.
    const notes = new DiskNoteFile(directory, next.disks);
    await notes.seal(history);
    if (before === null) await notes.write({ ...notes.note, content: 'whole' });
  }

  /** Finishes what was committed, and drops the rest. Errors: DISK_FAILED. */
  close(): void {
    const { directory, next } = this;
    const disks = [...next.disks, ...this.disks];
    onStorage(() => {
      next.follow?.();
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
