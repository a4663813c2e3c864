/**
 * `disk-pulse`: when this replica last ran, and how far the primary had served by then. It complements the note in
 * `disks.json`, which is too costly to replace several times a second. It is one sector that is overwritten in place,
 * off the event loop. A pulse that is missing or torn proves nothing, and harms nothing.
 */
import { constants, statSync, utimesSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { uptime } from 'node:os';

import { compareTerms } from '../../guest/disk-origin.js';
import { bootId } from '../../lib/boot-id.js';
import { bounds } from '../../lib/bounds.js';
import { forceFile } from '../../lib/forced-file.js';
import type { DiskNote } from '../../ports/disk-notes.js';
import type { Pulse } from '../../state/disk-schemas.js';
import { nodeFile, readState } from '../../state/node-files.js';

const sectorBytes = 512;

export class DiskPulse {
  private readonly path: string;
  /** Of the replica's previous process. */
  private readonly last: Pulse | null;
  private writing = false;
  private syncing = false;
  private syncedOp = 0;

  constructor(directory: string) {
    this.path = nodeFile(directory, 'diskPulse');
    try {
      this.last = readState(directory, 'diskPulse');
    } catch {
      this.last = null;
    }
  }

  /** The stored note, with the progress that came after it. */
  complete<Note extends DiskNote>(note: Note): Note {
    if (this.last === null || compareTerms(this.last, note) !== 0) return note;
    return { ...note, servedOp: Math.max(note.servedOp, this.last.servedOp) };
  }

  /** No guest of this replica has written to an image after that time. `notedAtMs`: when the note was last stored. */
  ranUntil(notedAtMs: number): number {
    const latest = notedAtMs + bounds.diskForeignAfterMs;
    const { last } = this;
    // A release that writes no pulse may have run since.
    if (last === null || last.atMs + bounds.diskForeignAfterMs < notedAtMs) return latest;
    const aliveAtMs = Math.max(last.atMs, notedAtMs);
    if (last.bootId === bootId()) {
      const endedAtMs = Math.max(aliveAtMs, statSync(this.path).mtimeMs);
      return Math.min(latest, endedAtMs + bounds.diskPulseSlackMs);
    }
    // The last pulses may be lost with the page cache, but nothing has run since this host booted, if its clock is right.
    const bootedAtMs = Date.now() - uptime() * 1000;
    const plausible = bootedAtMs > aliveAtMs + bounds.diskNoteEveryMs + bounds.diskPulseSlackMs;
    return plausible ? Math.min(latest, bootedAtMs) : latest;
  }

  /** For a supervisor that has just seen the replica's processes end: a guest writes on while its daemon hangs. */
  ended(): void {
    try {
      utimesSync(this.path, new Date(), new Date());
    } catch {
      // The VM has no disks, or the file system has failed. The last pulse counts.
    }
  }

  /** Does not wait for the disk, and skips a pulse while the one before is being written. */
  beat(note: DiskNote): void {
    if (this.writing) return;
    this.writing = true;
    void writeFile(this.path, pulseText(note, Date.now()), {
      flag: constants.O_WRONLY | constants.O_CREAT,
      mode: 0o600,
    })
      .finally(() => (this.writing = false))
      .then(() => this.sync(note.servedOp))
      // Storing the note reports a failing file system.
      .catch(() => undefined);
  }

  /** Only progress is worth an fsync, so an idle replica makes none. */
  private async sync(servedOp: number): Promise<void> {
    if (this.syncing || servedOp === this.syncedOp) return;
    this.syncing = true;
    await forceFile(this.path).finally(() => (this.syncing = false));
    this.syncedOp = servedOp;
  }
}

export function pulseText({ servedView, count, servedOp }: DiskNote, atMs: number): string {
  const pulse: Pulse = { bootId: bootId(), atMs, servedView, count, servedOp };
  return `${JSON.stringify(pulse).padEnd(sectorBytes - 1)}\n`;
}
