/**
 * `disk-history`: the disks' generations as a running replica stored them last. After a crash the images
 * differ from it only where the write intents record a write (write-intents.ts).
 *
 * It is trusted only if the images are those that the same run left: no older than at the time of the record,
 * and not changed after the replica ran. A block device has no times, so it must still hold the extents that
 * had changed last.
 */
import { readFileSync, rmSync, statSync } from 'node:fs';
import { rm, stat } from 'node:fs/promises';
import { dirname } from 'node:path';

import { pack, unpack } from 'msgpackr';

import { unnumbered } from '../../guest/generations.js';
import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { messageOf } from '../../lib/errors.js';
import { forceFile, replaceFileAsync } from '../../lib/forced-file.js';
import { Serial } from '../../lib/serial.js';
import type { CrashRecord, IntentFiles } from '../../ports/disk-notes.js';
import { crashRecordSchema, type StoredHistory, type StoredImage } from '../../state/disk-schemas.js';
import { nodeFile } from '../../state/node-files.js';
import type { DiskHistory, ExtentRun, StampRun } from '../../wire/disk-history.js';
import type { JournalRecord } from './disk-journal.js';
import { changeSince, firstExtentOf, type LastWrites, sampleExtents } from './fingerprint.js';
import { intendedSince, intentsOf, resetIntents } from './write-intents.js';

/** The writes of a running replica, and how often they come. The simulator gives its own. */
export interface RecordWrites {
  readonly storeEveryMs: number;
  readonly intentTermMs: number;
  /** Returns a modification time that survives a power cut. */
  syncImage(path: string): Promise<number>;
  replaceFile(path: string, bytes: Uint8Array): Promise<void>;
  /** Durably. */
  removeFile(path: string): Promise<void>;
}

export const backgroundRecordWrites: RecordWrites = {
  storeEveryMs: bounds.diskHistoryEveryMs,
  intentTermMs: bounds.diskIntentTermMs,
  async syncImage(path) {
    const { mtimeMs } = await stat(path);
    await forceFile(path);
    return mtimeMs;
  },
  replaceFile: replaceFileAsync,
  async removeFile(path) {
    await rm(path, { force: true });
    await forceFile(dirname(path), 'r');
  },
};

export class CrashRecordFile implements CrashRecord {
  readonly storeEveryMs: number;
  recovered: DiskHistory | null = null;
  incompleteSince: number | null = null;
  private readonly path: string;
  private readonly disks: readonly DiskPlace[];
  private readonly writes: RecordWrites;
  private readonly serial = new Serial();
  /** null: the write intents cannot be relied on. */
  private run: string | null = null;
  private isDevice: readonly boolean[] = [];
  /** Linux reports a failed writeback once. The last record stays true, since its intents cover what was lost. */
  private hasLostWrites = false;
  private drops = 0;
  /** The file may hold a record of this run. */
  private mayExist = false;

  constructor(directory: string, disks: readonly DiskPlace[], writes: RecordWrites) {
    this.path = nodeFile(directory, 'diskHistory');
    this.disks = disks;
    this.writes = writes;
    this.storeEveryMs = writes.storeEveryMs;
  }

  get intents(): IntentFiles {
    return { paths: this.run === null ? [] : this.disks.map(intentsOf), termMs: this.writes.intentTermMs };
  }

  /**
   * At a start, before anything touches the images. `run`: the one that crashed. `journal`: what is about to be
   * replayed.
   */
  recover(run: string, writes: LastWrites, journal: JournalRecord): void {
    const stored = this.read();
    const sizes = this.disks.map(({ bytes }) => bytes / mebibyte);
    if (stored?.run !== run || stored.history.sizes.join() !== sizes.join()) return;
    const intended = intendedSince(this.disks.map(intentsOf), sizes, stored.knownUntil);
    if (intended === null) return;
    const written = [...intended, ...extentsOf(journal, sizes)];
    const isKept = (disk: DiskPlace, at: number): boolean =>
      isAsStored(disk, stored.images[at], writes, (extent) =>
        has(written, firstExtentOf(sizes, at) + extent),
      );
    if (!this.disks.every(isKept)) return;
    const runs = written.map(([first, count]): StampRun => [first, count, unnumbered]);
    this.recovered = { ...stored.history, runs: [...stored.history.runs, ...runs] };
    if (writes.orphan !== undefined) this.incompleteSince = stored.knownUntil;
  }

  /** Once the identity names this run, which makes the last one's record void. An orphan keeps its intents. */
  begin(run: string, hasOrphan: boolean, warn: (text: string) => void): void {
    try {
      this.isDevice = this.disks.map(({ path }) => !statSync(path).isFile());
      if (!hasOrphan) for (const disk of this.disks) resetIntents(intentsOf(disk));
      this.run = run;
    } catch (error) {
      // The next daemon would take them for those of the QEMU that it adopts.
      for (const disk of this.disks) rmSync(intentsOf(disk), { force: true });
      warn(`DISK_FAILED: after a crash the whole disks will be compared: ${messageOf(error)}`);
    }
  }

  intendedSince(at: number, sizes: readonly number[]): ExtentRun[] | null {
    return this.run === null ? null : intendedSince(this.intents.paths, sizes, at);
  }

  async store(history: DiskHistory, knownUntil: number): Promise<void> {
    const { run, drops } = this;
    if (run === null || this.hasLostWrites) return;
    const images: StoredImage[] = [];
    for (const [at, { name, path }] of this.disks.entries()) {
      const modifiedMs = await this.syncImage(path);
      const samples = this.isDevice[at] === true ? await sampleExtents(path, history, at) : [];
      images.push({ name, modifiedMs, samples });
    }
    const stored: StoredHistory = { run, knownUntil, images, history };
    await this.serial.run(async () => {
      if (this.drops !== drops) return;
      this.mayExist = true;
      await this.writes.replaceFile(this.path, pack(stored));
    });
  }

  drop(): Promise<void> {
    this.drops++;
    return this.serial.run(async () => {
      if (this.mayExist) await this.writes.removeFile(this.path);
      this.mayExist = false;
    });
  }

  private async syncImage(path: string): Promise<number> {
    try {
      return await this.writes.syncImage(path);
    } catch (error) {
      this.hasLostWrites = true;
      throw error;
    }
  }

  /** null: there is none, or it is damaged. */
  private read(): StoredHistory | null {
    try {
      return crashRecordSchema.parse(unpack(readFileSync(this.path)));
    } catch {
      return null;
    }
  }
}

function isAsStored(
  disk: DiskPlace,
  image: StoredImage | undefined,
  writes: LastWrites,
  isWritten: (extent: number) => boolean,
): boolean {
  if (image?.name !== disk.name) return false;
  const extents = image.samples.filter(([extent]) => !isWritten(extent));
  try {
    return changeSince(disk, { modifiedMs: image.modifiedMs, extents }, writes) === null;
  } catch {
    return false;
  }
}

function extentsOf(journal: JournalRecord, sizes: readonly number[]): ExtentRun[] {
  return journal.slice(0, sizes.length).flatMap((writes, disk) =>
    writes.map((write): ExtentRun => {
      const first = Math.floor(write.offset / mebibyte);
      const end = write.offset + ('content' in write ? write.content.length : write.zeros);
      return [firstExtentOf(sizes, disk) + first, Math.ceil(end / mebibyte) - first];
    }),
  );
}

function has(runs: readonly ExtentRun[], extent: number): boolean {
  return runs.some(([first, count]) => first <= extent && extent < first + count);
}
