/**
 * A VM's disk images on one host, and the member's note about them (ports/disk-notes.ts). A missing image is
 * created, unless its storage may be unmounted. It is sparse, and is recorded as empty before it exists.
 */
import { existsSync, ftruncateSync, mkdirSync, readSync, statSync, truncateSync, utimesSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { decideDisruption, type RecordDisruption } from '../../guest/disruptions.js';
import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, mebibyte, uefiVariablesName } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { identifyFile } from '../../lib/file-kinds.js';
import { replaceSector, replaceSectorAsync } from '../../lib/forced-file.js';
import { openFile } from '../../lib/open-file.js';
import type { DiskNote, DiskNotes, FileState, GuestWrites } from '../../ports/disk-notes.js';
import type { KeptNote } from '../../state/disk-schemas.js';
import { nodeFile, readState } from '../../state/node-files.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { checkpointFiles } from './checkpoint-files.js';
import { backgroundRecordWrites, CrashRecordFile, type RecordWrites } from './crash-record.js';
import { DiskIdentity } from './disk-identity.js';
import {
  type JournalRecord,
  readJournal,
  removeJournal,
  removeJournalAsync,
  replayWrites,
} from './disk-journal.js';
import { isEdited, type OrphanWrites } from './fingerprint.js';
import { whyNotCreated } from './missing-image.js';
import { DiskPulse } from './disk-pulse.js';
import { finishUpdate, removeUpdate } from './redo-log.js';

/** Changes nothing, so the disks are as valid as before once their storage is back. Errors: DISK_FAILED, CONFIG_UNREADABLE. */
export function requireStorage(directory: string, disks: readonly DiskPlace[]): void {
  for (const disk of disks.filter(({ path }) => !existsSync(path))) {
    const known = readNote(directory);
    const why = whyNotCreated(
      disk,
      known !== null && known.content !== 'empty' && known.names.includes(disk.name),
    );
    if (why !== null) throw new FalconError('DISK_FAILED', `${disk.path} is missing: ${why}`);
  }
  for (const disk of disks.filter(({ path }) => existsSync(path))) requireRaw(directory, disk);
}

/**
 * An image in another format would be run as raw, and overwritten. But a guest may write any header to its own disk, so a
 * place with the disk's exact size passes, and so does one that has been this disk before it grew. Errors: DISK_FAILED.
 */
function requireRaw(directory: string, { name, path, bytes }: DiskPlace): void {
  const size = sizeOf(path);
  if (size === bytes) return;
  const found = identifyFile(path);
  if (found.kind !== 'image' || found.format === 'raw') return;
  const used = notedDiskNames(directory).includes(name);
  if (used && (size % mebibyte === 0 || !statSync(path).isFile())) return;
  throw new FalconError(
    'DISK_FAILED',
    `${path} is a ${found.format} image, and a disk must be raw: convert it with qemu-img convert -O raw`,
  );
}

/** null: the node has never run. Errors: CONFIG_UNREADABLE. */
export function readNote(directory: string): KeptNote | null {
  return readState(directory, 'diskNote');
}

/** Finishes an update of the stopped disks that a crash has interrupted. Errors: DISK_FAILED, CONFIG_UNREADABLE. */
function noteAfterUpdate(directory: string, disks: readonly DiskPlace[]): KeptNote | null {
  const note = readNote(directory);
  return note === null || finishUpdate(directory, disks, note.levelAt)
    ? note
    : { ...note, content: 'partial' };
}

/** The disks that the node had when it ran last. Errors: CONFIG_UNREADABLE. */
export function notedDiskNames(directory: string): readonly string[] {
  return readNote(directory)?.names ?? [];
}

/**
 * For a stopped replica that gets other disks. A fingerprint may not distinguish a new block device from the
 * old one, so the note must. Errors: CONFIG_UNREADABLE, those of the file system.
 */
export function revokeForMove(directory: string, record: RecordDisruption): void {
  const note = readNote(directory);
  if (note !== null && decideDisruption({ act: 'revoke-disks', reason: { cause: 'moved' } }, record))
    replaceSector(nodeFile(directory, 'diskNote'), JSON.stringify({ ...note, content: 'empty' }));
}

/** The writes of a running replica. The simulator gives its own, which take simulated time. */
export interface NoteWrites extends RecordWrites {
  replaceSector(path: string, line: string): Promise<void>;
  removeJournal(disks: readonly DiskPlace[]): Promise<void>;
}

const backgroundWrites: NoteWrites = {
  ...backgroundRecordWrites,
  replaceSector: replaceSectorAsync,
  removeJournal: removeJournalAsync,
};

export interface StartFacts {
  /** No other member has disks, so even blank ones may boot. */
  readonly isOnlyHost?: boolean;
  /** The last daemon's QEMU still has the images open. */
  readonly orphan?: OrphanWrites | undefined;
  readonly recordDisruption?: RecordDisruption;
}

export class DiskNoteFile implements DiskNotes {
  readonly sealed: DiskHistory | null;
  readonly files = checkpointFiles;
  readonly crashRecord: CrashRecordFile;
  private readonly identity: DiskIdentity;
  private readonly pulse: DiskPulse;
  private readonly path: string;
  private readonly names: readonly string[];
  private readonly disks: readonly DiskPlace[];
  private current: DiskNote;
  /** Blank images have replaced the disks. They count as `empty`, but are stored as `outdated`, since the real ones may return. */
  private readonly blank: boolean;
  /** A failed batch may have left its record. It has to be gone before anyone else's writes count as `whole`. */
  private journalStale = false;
  private advanceAtMs = performance.now() + bounds.diskNoteEveryMs;
  private readonly writes: NoteWrites;
  private readonly warn: (text: string) => void;

  /**
   * `disks`: of this host; none on a witness. Makes the images that are missing. Errors: DISK_FAILED, CONFIG_UNREADABLE if the file is
   * damaged.
   */
  constructor(
    directory: string,
    disks: readonly DiskPlace[],
    warn: (text: string) => void = () => undefined,
    writes: NoteWrites = backgroundWrites,
    { isOnlyHost = false, orphan, recordDisruption = () => undefined }: StartFacts = {},
  ) {
    this.warn = warn;
    this.writes = writes;
    requireStorage(directory, disks);
    this.path = nodeFile(directory, 'diskNote');
    this.disks = disks;
    this.names = disks.map(({ name }) => name);
    const known = noteAfterUpdate(directory, disks);
    const missing = disks.filter(({ path }) => !existsSync(path));
    // On a first start, an image with data was provided by the operator.
    const filled = disks.some((disk) => !missing.includes(disk) && !beginsEmpty(disk.path));
    const content = filled ? 'whole' : 'empty';
    const first: KeptNote = {
      servedView: 0,
      server: 0,
      chosen: false,
      content,
      levelAt: 0,
      equalAt: 0,
      count: 0,
      servedOp: 0,
      names: [],
    };
    this.pulse = new DiskPulse(directory);
    const { names, ...note } = this.pulse.complete({ ...first, ...known });
    // A lost image invalidates the member's disks, whatever the note records. A disk that is new to the VM is
    // missing on all members.
    const lost = disks
      .filter(({ path }) => !existsSync(path) || sizeOf(path) === 0)
      .some(({ name }) => names.includes(name));
    this.identity = new DiskIdentity(directory, disks);
    const untilMs = known === null ? Infinity : this.pulse.ranUntil(statSync(this.path).mtimeMs);
    const { change, history, crashedRun } = this.identity.examine(note, { untilMs, orphan });
    const same = change === null;
    const loss = lost ? 'missing' : change;
    const swapped =
      loss !== null &&
      note.content === 'whole' &&
      note.servedView > 0 &&
      decideDisruption(
        { act: 'revoke-disks', reason: { cause: 'images-changed', change: loss } },
        recordDisruption,
      );
    const firstDisk = disks.find(({ name }) => name === names[0]);
    const pending = note.content === 'whole' && firstDisk !== undefined ? readJournal(firstDisk) : null;
    // The replay would write over the edit, and without it the images lack some of the journal's pages.
    const isTorn = pending !== null && change === 'edited';
    const found = lost ? 'empty' : isTorn ? 'partial' : swapped ? 'outdated' : note.content;
    this.blank = found === 'outdated' && !isOnlyHost && areBlank(disks);
    this.current = { ...note, content: this.blank ? 'empty' : found };
    const whole = this.current.content === 'whole';
    const journal = whole && same ? pending : null;
    this.crashRecord = new CrashRecordFile(directory, disks, writes);
    if (whole && same && crashedRun !== undefined && names.join() === this.names.join())
      this.crashRecord.recover(crashedRun, { untilMs, orphan }, journal ?? []);
    if (journal !== null) this.replayJournal(names, journal);
    removeJournal(disks);
    this.sealed = whole && journal === null ? history : null;
    this.store({ ...this.current, names: this.names });
    removeUpdate(directory, disks);
    for (const disk of missing) makeImage(disk);
    for (const disk of disks) {
      mkdirSync(dirname(disk.beside), { recursive: true, mode: 0o700 });
      growImage(disk);
    }
    this.identity.open();
    this.crashRecord.begin(this.identity.run, orphan !== undefined, warn);
  }

  seal(history: DiskHistory): Promise<void> {
    return this.identity.seal(this.current, history);
  }

  get note(): DiskNote {
    return this.current;
  }

  isEditedSince(files: readonly FileState[]): boolean {
    const writes = { untilMs: Infinity, orphan: { files, isOnlyWriter: true } };
    return this.disks.some((disk) => existsSync(disk.path) && isEdited(disk, writes));
  }

  async write(note: DiskNote): Promise<void> {
    await this.dropStaleJournal();
    // Such disks are written in place, without intents.
    if (note.content !== 'whole' || this.current.content !== 'whole') await this.crashRecord.drop();
    await this.writes.replaceSector(this.path, this.lineOf({ ...note, names: this.names }));
    this.journalStale = note.content === 'partial' && this.current.content !== 'partial';
    this.current = note;
    if (note.content === 'partial') await this.identity.dropSamples();
    await this.dropStaleJournal();
  }

  beat(note: DiskNote, writes: GuestWrites): void {
    this.pulse.beat(note);
    if (note.content !== 'whole' || performance.now() < this.advanceAtMs) return;
    this.advanceAtMs = Infinity;
    void this.identity
      .advance(writes)
      .catch((error: unknown) =>
        this.warn(`DISK_FAILED: cannot record how new the images are: ${messageOf(error)}`),
      )
      .finally(() => (this.advanceAtMs = performance.now() + bounds.diskNoteEveryMs));
  }

  now(): number {
    return Date.now();
  }

  private store(note: KeptNote): void {
    replaceSector(this.path, this.lineOf(note));
  }

  private lineOf(note: KeptNote): string {
    return JSON.stringify(this.blank && note.content === 'empty' ? { ...note, content: 'outdated' } : note);
  }

  private async dropStaleJournal(): Promise<void> {
    if (this.journalStale) await this.writes.removeJournal(this.disks);
    this.journalStale = false;
  }

  /** `names`: the VM's disks when the record was written. */
  private replayJournal(names: readonly string[], record: JournalRecord): void {
    const disks = names.map((name) => this.disks.find((disk) => disk.name === name));
    // After a crash in here, the identity check must not take these writes for an operator's: it goes by the seal
    // and by the time of the note.
    this.store({ ...this.current, names });
    const present = disks.filter((disk) => disk !== undefined);
    new DiskIdentity(dirname(this.path), present).open();
    const touchNote = (): void => utimesSync(this.path, new Date(), new Date());
    for (const [index, disk] of disks.entries())
      if (disk !== undefined) replayWrites(disk, record[index] ?? [], touchNote);
    const variables = { path: join(dirname(this.path), uefiVariablesName) };
    if (existsSync(variables.path)) replayWrites(variables, record[names.length] ?? [], touchNote);
  }
}

const beginningBytes = 1024 * 1024;

/** No partition table and no file system begins there. */
export function beginsEmpty(path: string): boolean {
  using file = openFile(path, 'r');
  const bytes = new Uint8Array(beginningBytes);
  readSync(file.fd, bytes, 0, bytes.length, 0);
  return bytes.every((byte) => byte === 0);
}

/** Reading all of a large device would delay the start by minutes. */
function areBlank(disks: readonly DiskPlace[]): boolean {
  return disks.every(
    ({ path }) => !existsSync(path) || isZero(path, 0, Math.min(sizeOf(path), bounds.diskBlankBytes)),
  );
}

function makeImage({ path, bytes }: DiskPlace): void {
  try {
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
    using file = openFile(path, 'wx', 0o600);
    ftruncateSync(file.fd, bytes);
  } catch (error) {
    throw new FalconError('DISK_FAILED', messageOf(error), { cause: error });
  }
}

/** Whether a disk can have its new size: a file grows with it, a block device has to have it already. Errors: DISK_FAILED. */
export function checkRoom({ path, bytes }: DiskPlace): void {
  const found = sizeOf(path);
  if (statSync(path).isFile() ? found <= bytes : found === bytes) return;
  throw new FalconError('DISK_FAILED', `${path} has ${found} bytes, and the VM's disk would have ${bytes}`);
}

/**
 * Grows a file to the configured size. A larger file was prepared for a resize that did not happen, and has
 * no data there. A block device may be larger. Errors: DISK_FAILED.
 */
export function growImage(place: DiskPlace): void {
  const { path, bytes } = place;
  requireSize(place);
  if (statSync(path).isFile() && sizeOf(path) !== bytes) truncateSync(path, bytes);
}

/** Whether `growImage` would succeed. Errors: DISK_FAILED. */
export function requireSize({ path, bytes }: DiskPlace): void {
  const found = sizeOf(path);
  if (statSync(path).isFile() ? found <= bytes || isZero(path, bytes, found) : found >= bytes) return;
  throw new FalconError('DISK_FAILED', `${path} has ${found} bytes, and the VM's disk ${bytes}`);
}

function isZero(path: string, from: number, to: number): boolean {
  using file = openFile(path, 'r');
  const bytes = Buffer.alloc(beginningBytes);
  const zero = Buffer.alloc(beginningBytes);
  for (let at = from; at < to; at += bytes.length) {
    const read = readSync(file.fd, bytes, 0, Math.min(bytes.length, to - at), at);
    if (bytes.compare(zero, 0, read, 0, read) !== 0) return false;
  }
  return true;
}

/** Of a file or a block device. Errors: DISK_FAILED. */
export function sizeOf(path: string): number {
  try {
    const status = statSync(path);
    if (status.isFile()) return status.size;
    return deviceBytes(path);
  } catch (error) {
    throw new FalconError('DISK_FAILED', messageOf(error), { cause: error });
  }
}

/** stat reports no size for a block device, so this searches for the last readable byte. */
function deviceBytes(path: string): number {
  using file = openFile(path, 'r');
  const canRead = (at: number): boolean => {
    try {
      return readSync(file.fd, new Uint8Array(1), 0, 1, at) === 1;
    } catch {
      return false;
    }
  };
  let [low, high] = [0, 2 ** 50];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (canRead(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
