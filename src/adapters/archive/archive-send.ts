/**
 * Sends the disks of a replica as a backup stream (archive-stream.ts). Those of a running guest are read while it writes to them, and
 * the snapshot's undo images then roll the result back to the instant at which it began.
 *
 * The guest's QEMU never touches the target. Each checkpoint drains all of QEMU's I/O, so a block job with a slow target would stall the VM.
 */
import { statSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import type { Writable } from 'node:stream';

import { asArchiveError } from './disk-archive.js';
import { clusterBytes, type Range } from './archive-filter.js';
import { ArchiveSnapshot, type ArchiveSource, mapImage, type WhileStill } from './archive-snapshot.js';
import { BackupSender } from './archive-stream.js';
import type { ChunkDigests } from './delta-reference.js';
import { divide, type Division } from './ranges.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { sleep } from '../../lib/time.js';

/** A file beside the disks: its path, or its contents. null: the receiver's newest point has it. */
export type Attachment = string | Buffer | null;

export interface SendPlan {
  readonly description: unknown;
  readonly attachments: readonly Attachment[];
  /** For each disk what may differ from the receiver's newest point, in whole MiB and ascending order. Absent: all is sent. */
  readonly changes?: readonly (readonly Range[])[];
}

export interface SendOptions {
  /** No guest runs, so there is no snapshot. */
  readonly stopped?: boolean;
  readonly whileStill?: WhileStill;
  /** Of a receiver that takes deltas. */
  readonly digests?: AsyncIterator<ChunkDigests> | undefined;
  /** Called just after the snapshot, with the size of each disk. */
  readonly plan: (sizes: readonly number[]) => Promise<SendPlan>;
  /** Throws to abort, as it must if anything but the guest has written to the disks. */
  readonly checkSource: () => Promise<void>;
}

/** Zeros are sent in steps, each of which counts as progress. */
const zeroStepBytes = 64 * mebibyte;

/** The caller holds `lockArchive`. Errors: BACKUP_FAILED, those of QMP and of the callbacks. */
export async function sendArchive(
  source: ArchiveSource,
  sink: Writable,
  options: SendOptions,
): Promise<void> {
  const snapshot = options.stopped === true ? null : new ArchiveSnapshot(source);
  const sender = new BackupSender(sink, options.digests);
  try {
    const disks = new DiskSender(source, snapshot, sender, options);
    const { attachments } = await disks.send().finally(() => snapshot?.close());
    for (const [index, one] of attachments.entries())
      if (one !== null) await sendAttachment(sender, source.disks.length + index, one);
    await sender.end();
  } catch (error) {
    // A copy that waits for a stalled receiver has a disk open.
    sender.abort();
    throw asArchiveError(error);
  }
}

/** The part of a backup that needs the snapshot. */
class DiskSender {
  private readonly source: ArchiveSource;
  private readonly snapshot: ArchiveSnapshot | null;
  private readonly sender: BackupSender;
  private readonly options: SendOptions;
  /** For each disk, up to which byte it has been read, and released from the snapshot. */
  private readonly cursors: readonly { read: number; released: number }[];
  /** The receiver has taken something since the last check. */
  private advanced = false;
  private aborted = false;

  constructor(
    source: ArchiveSource,
    snapshot: ArchiveSnapshot | null,
    sender: BackupSender,
    options: SendOptions,
  ) {
    this.source = source;
    this.snapshot = snapshot;
    this.sender = sender;
    this.options = options;
    this.cursors = source.disks.map(() => ({ read: 0, released: 0 }));
  }

  async send(): Promise<SendPlan> {
    const { source, snapshot } = this;
    const { whileStill = (attach) => attach(), checkSource } = this.options;
    try {
      const filtered = await (snapshot?.begin(whileStill) ?? whileStill(() => Promise.resolve(null)));
      const sizes = (filtered ?? source.disks).map(({ bytes }) => bytes);
      await checkSource();
      const { plan, pieces } = await whileWatched(this.prepare(sizes), () => this.checkPreparing());
      await whileWatched(this.sendPieces(plan, sizes, pieces), () => this.checkReading());
      await checkSource();
      if (snapshot === null) return plan;
      await snapshot.end();
      await whileWatched(this.rollBack(snapshot), () => this.checkSnapshot());
      await snapshot.check();
      return plan;
    } catch (error) {
      this.aborted = true;
      const why = (await snapshot?.files.whyAborted()) ?? null;
      if (why === null) throw error;
      throw new FalconError('BACKUP_FAILED', why, { cause: error });
    }
  }

  /** A hole that the guest fills meanwhile was a hole in the snapshot, and one that it makes is in the undo image. */
  private async prepare(sizes: readonly number[]): Promise<{ plan: SendPlan; pieces: Division[][] }> {
    const plan = await this.options.plan(sizes);
    const pieces: Division[][] = [];
    for (const [index, { path }] of this.source.disks.entries()) {
      const whole = [{ start: 0, length: sizes[index]! }];
      const wanted = divide(plan.changes?.[index] ?? whole, await dataOf(path));
      const toRead = wanted.filter(({ data }) => data);
      const gaps = divide(whole, toRead).filter(({ data }) => !data);
      for (const gap of gaps.sort((a, b) => b.length - a.length).slice(0, bounds.snapshotGapsMax))
        await this.snapshot?.release(index, gap);
      pieces.push(plan.changes === undefined ? toRead : wanted);
    }
    return { plan, pieces };
  }

  private async sendPieces(
    { description, attachments, changes }: SendPlan,
    sizes: readonly number[],
    pieces: readonly (readonly Division[])[],
  ): Promise<void> {
    await this.sender.begin({
      description,
      sizes: [...sizes, ...attachments.map((one) => (one === null ? 0 : sizeOf(one)))],
      readBytes: pieces.flat().reduce((sum, { data, length }) => sum + (data ? length : 0), 0),
      incremental: changes !== undefined,
      kept: attachments.flatMap((one, index) => (one === null ? [sizes.length + index] : [])),
    });
    const fresh = changes === undefined;
    for (const [index, { path }] of this.source.disks.entries()) {
      const onChunk = (end: number): void => {
        this.cursors[index]!.read = end;
        this.advance();
      };
      const extents = pieces[index]!.filter(({ data }) => data).map((one) => ({ ...one, offset: one.start }));
      await withFile(path, (handle) => this.sender.copy(index, extents, { handle, fresh }, onChunk));
      for (const hole of pieces[index]!.filter(({ data }) => !data)) await this.sendZeros(index, hole);
    }
  }

  private async rollBack({ files }: ArchiveSnapshot): Promise<void> {
    for (const index of this.source.disks.keys()) {
      const image = files.undoImage(index);
      const extents = (await mapImage(image, 'qcow2')).filter(({ present }) => present);
      const data = extents
        .filter(({ zero }) => !zero)
        .map(({ start, length, offset }) => {
          if (offset === undefined) throw new Error(`${image} has a cluster without an offset`);
          return { start, length, offset };
        });
      await withFile(image, (handle) =>
        this.sender.copy(index, data, { handle, fresh: false }, () => this.advance()),
      );
      for (const extent of extents.filter(({ zero }) => zero)) await this.sendZeros(index, extent);
    }
  }

  private async sendZeros(disk: number, { start, length }: Range): Promise<void> {
    for (let done = 0; done < length; done += zeroStepBytes) {
      await this.sender.zero(disk, { start: start + done, length: Math.min(zeroStepBytes, length - done) });
      this.advance();
    }
  }

  private advance(): void {
    if (this.aborted) throw new Error('aborted');
    this.advanced = true;
  }

  /** Mapping a large image takes long, and does not wait for the receiver. */
  private checkPreparing(): Promise<void> {
    this.advance();
    return this.checkReading();
  }

  private async checkReading(): Promise<void> {
    await this.options.checkSource();
    for (const [index, cursor] of this.cursors.entries()) {
      const { read, released } = cursor;
      await this.snapshot?.release(index, { start: released, length: read - released });
      cursor.released = read;
    }
    await this.checkSnapshot();
  }

  private async checkSnapshot(): Promise<void> {
    await this.snapshot?.check();
    if (!this.advanced) return;
    this.advanced = false;
    await this.snapshot?.files.recordProgress();
  }
}

/** The undo images grow while the receiver stalls, so the watch cannot wait for `work`. */
async function whileWatched<T>(work: Promise<T>, watch: () => Promise<void>): Promise<T> {
  const done = work.then(() => true);
  while ((await Promise.race([done, sleep(bounds.snapshotReleaseMs)])) !== true) await watch();
  return work;
}

/** In whole clusters: an overlay is written without its backing file, and could not complete a part of one. */
async function dataOf(path: string): Promise<Range[]> {
  return (await mapImage(path, 'raw'))
    .filter(({ data }) => data)
    .map(({ start, length }) => {
      const first = Math.floor(start / clusterBytes) * clusterBytes;
      return { start: first, length: Math.ceil((start + length) / clusterBytes) * clusterBytes - first };
    });
}

function sendAttachment(
  sender: BackupSender,
  file: number,
  attachment: NonNullable<Attachment>,
): Promise<void> {
  if (typeof attachment !== 'string') return sender.put(file, attachment);
  const whole = { start: 0, length: sizeOf(attachment), offset: 0 };
  return withFile(attachment, (handle) => sender.copy(file, [whole], { handle, fresh: true }));
}

function sizeOf(attachment: NonNullable<Attachment>): number {
  return typeof attachment === 'string' ? statSync(attachment).size : attachment.length;
}

async function withFile(path: string, work: (handle: FileHandle) => Promise<void>): Promise<void> {
  const handle = await open(path, 'r');
  await work(handle).finally(() => handle.close());
}
