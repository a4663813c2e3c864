/**
 * Whether the images at a member's paths are those that its note is about. `disk-identity.json` records the
 * fingerprint of each (fingerprint.ts).
 *
 * After a clean stop the record is sealed with a digest and the disks' history, and the images must be
 * untouched. After a crash they may have been written since, but only by the replica. A directory that was
 * moved or copied as a whole has other identities; the cluster's notes determine whether it is the newest.
 */
import { randomUUID } from 'node:crypto';
import { existsSync, fsyncSync, statSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';

import { withAddedDisks } from '../../guest/generations.js';
import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { forceFile } from '../../lib/forced-file.js';
import { Serial } from '../../lib/serial.js';
import type { DiskNote, GuestWrites } from '../../ports/disk-notes.js';
import type { Identity } from '../../state/disk-schemas.js';
import { readState, writeState, writeStateAsync } from '../../state/node-files.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import {
  changeSince,
  DeviceSampler,
  digestOfNewest,
  fileId,
  type ImageChange,
  isSameId,
  isUntouched,
  type LastWrites,
  takeFingerprint,
  withImage,
  withPresentTime,
} from './fingerprint.js';

interface Examined {
  /** null: they are the same. */
  readonly change: ImageChange | null;
  /** null unless the images are untouched since the seal. */
  readonly history: DiskHistory | null;
  /** The run that has left these very images without a seal. */
  readonly crashedRun?: string;
}

export class DiskIdentity {
  readonly run = randomUUID();
  private readonly directory: string;
  private readonly disks: readonly DiskPlace[];
  private readonly samplers: readonly DeviceSampler[];
  private readonly writes = new Serial();
  private stored: Identity | null = null;
  /** All that the guest had flushed by then is recorded. */
  private advancedAtMs = -Infinity;

  constructor(directory: string, disks: readonly DiskPlace[]) {
    this.directory = directory;
    this.disks = disks;
    this.samplers = disks.map(({ path }) => new DeviceSampler(path));
  }

  /** At a start, before anything touches the images. */
  examine(note: DiskNote, writes: LastWrites): Examined {
    const known = readState(this.directory, 'diskIdentity');
    if (known === null) return { change: null, history: null };
    const pairs = known.images.flatMap((before) => {
      const disk = this.disks.find(({ name, path }) => name === before.name && existsSync(path));
      return disk === undefined ? [] : [{ before, disk }];
    });
    const moved = !isSameId(known.directory, fileId(statSync(this.directory, { bigint: true })));
    const { seal, run } = known;
    const hasAll = pairs.length === known.images.length;
    if (seal?.levelAt !== note.levelAt || !hasAll) {
      const [change = null] = moved
        ? []
        : pairs.flatMap(({ before, disk }) => changeSince(disk, before, writes) ?? []);
      const crashed = seal === null && run !== undefined && change === null && !moved && hasAll;
      return { change, history: null, ...(crashed && { crashedRun: run }) };
    }
    const untouched = pairs.every(({ before, disk }) => isUntouched(disk, before));
    const sealed = pairs.map(({ disk }) => disk);
    const same = (untouched || moved) && digestOfNewest(sealed, seal.history) === seal.digest;
    const sameShape = sealed.every(
      (disk, at) => disk === this.disks[at] && disk.bytes === seal.history.sizes[at]! * mebibyte,
    );
    const added = this.disks.slice(sealed.length).map(({ bytes }) => bytes / mebibyte);
    const history = same && untouched && sameShape ? withAddedDisks(seal.history, added) : null;
    return { change: same ? null : 'edited', history };
  }

  /** Breaks the seal: from here on the images are written to. Errors: DISK_FAILED. */
  open(): void {
    this.write(null);
  }

  /** Errors: DISK_FAILED. */
  seal({ levelAt }: DiskNote, history: DiskHistory): Promise<void> {
    return this.writes.run(() => this.sealNow(levelAt, history));
  }

  /** As `seal`, while no replica runs. Errors: DISK_FAILED. */
  sealNow(levelAt: number, history: DiskHistory): void {
    this.write({ levelAt, digest: digestOfNewest(this.disks, history), history });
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
        if (image.samples === undefined)
          return flushed ? withPresentTime(image, this.disks[at]!.path) : image;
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
  private write(seal: Identity['seal']): void {
    // A modification time survives a power cut only after fsync.
    for (const { path } of this.disks) withImage(path, fsyncSync);
    const directory = fileId(statSync(this.directory, { bigint: true }));
    const known = this.stored ?? readState(this.directory, 'diskIdentity');
    const images = this.disks.map((disk) =>
      takeFingerprint(
        disk,
        known?.images.find(({ name }) => name === disk.name),
      ),
    );
    const identity = { directory, images, seal, run: this.run };
    writeState(this.directory, 'diskIdentity', identity);
    this.stored = identity;
  }

  private async store(identity: Identity): Promise<void> {
    await writeStateAsync(this.directory, 'diskIdentity', identity);
    this.stored = identity;
  }
}
