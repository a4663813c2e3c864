/**
 * Whether the images at a member's paths are those that its note is about. A raw image has no room for a label, so
 * `disk-identity.json` records what the file system knows of each.
 *
 * After a clean stop the record is sealed: modification times, a digest of the extents that changed last, and the disks'
 * history. After a crash only the files' identities can be compared, and their modification times: no earlier than last recorded,
 * and no later than the replica ran. A block device has samples instead of times (device-samples.ts). A directory that was moved or copied as a whole has other identities; the cluster's notes tell
 * whether it is the newest.
 */
import { createHash, randomUUID } from 'node:crypto';
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, readSync, statSync } from 'node:fs';
import type { BigIntStats } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { forceFile, readRecord, replaceFile, replaceFileAsync } from '../../lib/forced-file.js';
import { Serial } from '../../lib/serial.js';
import type { DiskNote, GuestWrites } from '../../ports/disk-notes.js';
import { isDiskHistory } from '../../wire/disk-history.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { areSamples, DeviceSampler, holdsSample, lacksNewest } from './device-samples.js';
import type { Sample } from './device-samples.js';
import { deviceNumber } from '../host/host-devices.js';

interface Image {
  readonly name: string;
  /** An inode and its birth time, or a block device's UUID or WWID; empty: the device has none. */
  readonly id: string;
  /** 0 for a block device. */
  readonly modifiedMs: number;
  /** Of a block device. */
  readonly samples?: readonly Sample[];
}

interface Seal {
  /** Of the note. A release that knows no seals changes the note, and so voids this one. */
  readonly levelAt: number;
  readonly digest: string;
  readonly history: DiskHistory;
}

interface Identity {
  readonly directory: string;
  readonly images: readonly Image[];
  readonly seal: Seal | null;
  /** New at each start. Releases that keep no write intents drop it, and so void the record of a crash (crash-record.ts). */
  readonly run?: string;
}

interface Examined {
  readonly same: boolean;
  /** null unless the images are untouched since the seal. */
  readonly history: DiskHistory | null;
  /** The run that has left these very images without a seal. */
  readonly crashedRun?: string;
}

export class DiskIdentity {
  readonly run = randomUUID();
  private readonly directory: string;
  private readonly path: string;
  private readonly disks: readonly DiskPlace[];
  private readonly samplers: readonly DeviceSampler[];
  private readonly writes = new Serial();
  private stored: Identity | null = null;
  /** All that the guest had flushed by then is recorded. */
  private advancedAtMs = -Infinity;

  constructor(directory: string, disks: readonly DiskPlace[]) {
    this.directory = directory;
    this.path = join(directory, 'disk-identity.json');
    this.disks = disks;
    this.samplers = disks.map(({ path }) => new DeviceSampler(path));
  }

  /**
   * At a start, before anything touches the images.
   * `ranUntilMs`: the latest time at which the guest can have written to them.
   */
  examine(note: DiskNote, ranUntilMs: number): Examined {
    const known = readRecord(this.path, isIdentity);
    if (known === null) return { same: true, history: null };
    const pairs = known.images.flatMap((before) => {
      const disk = this.disks.find(({ name, path }) => name === before.name && existsSync(path));
      return disk === undefined ? [] : [{ before, disk, now: imageOf(disk) }];
    });
    const moved = known.directory !== fileId(statSync(this.directory, { bigint: true }));
    const { seal } = known;
    if (seal?.levelAt !== note.levelAt || pairs.length !== known.images.length) {
      const kept = pairs.every(
        ({ before, disk, now }) =>
          now.id === before.id &&
          now.modifiedMs >= before.modifiedMs &&
          !withImage(disk.path, (file) => lacksNewest(file, before.samples ?? [])),
      );
      const foreign = pairs.some(({ disk }) => changedAfter(disk, ranUntilMs));
      const { run } = known;
      const crashed =
        seal === null && run !== undefined && kept && !moved && pairs.length === known.images.length;
      return { same: (kept && !foreign) || moved, history: null, ...(crashed && { crashedRun: run }) };
    }
    // A file keeps its time when it is moved. A device has only its id.
    const untouched = pairs.every(
      ({ before, now }) =>
        now.modifiedMs === before.modifiedMs && (now.modifiedMs > 0 || now.id === before.id),
    );
    const sealed = pairs.map(({ disk }) => disk);
    const same = (untouched || moved) && digestOf(sealed, seal.history) === seal.digest;
    const sameShape = this.disks.every(
      (disk, at) => disk === sealed[at] && disk.bytes === seal.history.sizes[at]! * mebibyte,
    );
    return { same, history: same && untouched && sameShape ? seal.history : null };
  }

  /** Breaks the seal: from here on the images are written to. Errors: DISK_FAILED. */
  open(): void {
    this.write(null);
  }

  /** Errors: DISK_FAILED. */
  seal({ levelAt }: DiskNote, history: DiskHistory): Promise<void> {
    return this.writes.run(() => this.write({ levelAt, digest: digestOf(this.disks, history), history }));
  }

  /**
   * Records how new the images are while they are in use. Storage that is rolled back to a snapshot keeps its inodes and
   * ids, and only this shows it.
   *
   * A file's time is durable only after an fsync, which writes back all that the guest has left in the cache. So it is
   * recorded only after a flush. Until then a rollback loses no more than a power cut.
   */
  async advance({ lastWritten, unflushedMs }: GuestWrites): Promise<void> {
    const { stored } = this;
    if (stored?.seal !== null) return;
    const now = performance.now();
    const flushed = now - unflushedMs >= this.advancedAtMs;
    const images = await Promise.all(
      stored.images.map(async (image, at) => {
        if (image.samples === undefined) return flushed ? timed(image, this.disks[at]!.path) : image;
        return { ...image, samples: await this.samplers[at]!.next(image.samples, lastWritten(at)) };
      }),
    );
    const changed = this.disks.filter((_, at) => !isDeepStrictEqual(images[at], stored.images[at]));
    for (const { path } of changed) await forceFile(path);
    await this.writes.run(async () => {
      if (this.stored !== stored) return;
      if (changed.length > 0) await this.store({ ...stored, images });
      if (flushed) this.advancedAtMs = now;
    });
  }

  /** Before the images are overwritten with another member's. */
  dropSamples(): Promise<void> {
    return this.writes.run(async () => {
      const { stored } = this;
      if (!stored?.images.some(({ samples = [] }) => samples.length > 0)) return;
      const images = stored.images.map((image) => (image.samples ? { ...image, samples: [] } : image));
      await this.store({ ...stored, images });
    });
  }

  /** Blocking: the replica does not run yet, or no longer. */
  private write(seal: Seal | null): void {
    // A modification time survives a power cut only after fsync.
    for (const { path } of this.disks) withImage(path, fsyncSync);
    const directory = fileId(statSync(this.directory, { bigint: true }));
    const known = this.stored ?? readRecord(this.path, isIdentity);
    const images = this.disks.map((disk) => withSamples(disk, known?.images ?? []));
    const identity = { directory, images, seal, run: this.run };
    replaceFile(this.path, `${JSON.stringify(identity)}\n`);
    this.stored = identity;
  }

  private async store(identity: Identity): Promise<void> {
    await replaceFileAsync(this.path, `${JSON.stringify(identity)}\n`);
    this.stored = identity;
  }
}

function imageOf({ name, path }: DiskPlace): Image {
  const status = statSync(path, { bigint: true });
  if (status.isFile()) return { name, id: fileId(status), modifiedMs: Number(status.mtimeMs) };
  return { name, id: deviceId(status.rdev), modifiedMs: 0 };
}

/** A device keeps those of its samples that it still holds. */
function withSamples(disk: DiskPlace, known: readonly Image[]): Image {
  const image = imageOf(disk);
  if (statSync(disk.path).isFile()) return image;
  const samples = known.find(({ name }) => name === disk.name)?.samples ?? [];
  return {
    ...image,
    samples: withImage(disk.path, (file) => samples.filter((one) => holdsSample(file, one))),
  };
}

/** Off the event loop: on NFS, stat first writes the file's dirty pages back. */
async function timed(before: Image, path: string): Promise<Image> {
  const status = await stat(path, { bigint: true });
  const same = status.isFile() && fileId(status) === before.id;
  return same ? { ...before, modifiedMs: Number(status.mtimeMs) } : before;
}

function changedAfter({ path }: DiskPlace, ms: number): boolean {
  const status = statSync(path);
  return status.isFile() && status.ctimeMs > ms;
}

/** Without the device number, which may change with a reboot. */
function fileId({ ino, birthtimeNs }: BigIntStats): string {
  return `${ino}@${birthtimeNs}`;
}

function deviceId(device: bigint): string {
  for (const name of ['dm/uuid', 'md/uuid', 'wwid', 'device/wwid', 'loop/backing_file']) {
    try {
      return readFileSync(`/sys/dev/block/${deviceNumber(device)}/${name}`, 'utf8').trim();
    } catch {
      // Each kind of device has at most one of them.
    }
  }
  return '';
}

/** Of each disk's first extent, where another disk differs, and of those that changed last, where an older one does. */
function digestOf(disks: readonly DiskPlace[], { sizes, runs }: DiskHistory): string {
  const most = bounds.diskSampleExtents;
  const newest = runs.toSorted((a, b) => b[2] - a[2]).slice(0, most);
  const extents = newest
    .flatMap(([first, count]) => Array.from({ length: Math.min(count, most) }, (_, at) => first + at))
    .slice(0, most);
  const hash = createHash('sha256');
  const bytes = Buffer.allocUnsafe(mebibyte);
  let first = 0;
  for (const [index, { path }] of disks.entries()) {
    const size = sizes[index] ?? 0;
    const own = extents.map((extent) => extent - first).filter((extent) => extent > 0 && extent < size);
    withImage(path, (file) => {
      for (const extent of [0, ...own])
        hash.update(bytes.subarray(0, readSync(file, bytes, 0, mebibyte, extent * mebibyte)));
    });
    first += size;
  }
  return hash.digest('hex');
}

function withImage<Result>(path: string, work: (file: number) => Result): Result {
  let file: number | null = null;
  try {
    file = openSync(path, 'r');
    return work(file);
  } catch (error) {
    throw new FalconError('DISK_FAILED', `${path}: ${messageOf(error)}`, { cause: error });
  } finally {
    if (file !== null) closeSync(file);
  }
}

function isIdentity(value: unknown): value is Identity {
  const { directory, images, seal } = (value ?? {}) as Partial<Identity>;
  const isImage = (one: Partial<Image> | null): boolean =>
    typeof one?.name === 'string' &&
    typeof one.id === 'string' &&
    typeof one.modifiedMs === 'number' &&
    areSamples(one.samples ?? []);
  return (
    typeof directory === 'string' &&
    Array.isArray(images) &&
    images.every(isImage) &&
    (seal === null || isDiskHistory(seal?.history))
  );
}
