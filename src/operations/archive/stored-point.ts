/**
 * A point of a repository on this machine, opened for reading. It keeps its files open and holds no lock, so backups and pruning
 * continue: a merge replaces names, and never changes a file.
 */
import { open } from 'node:fs/promises';

import type { Range } from '../../adapters/archive/archive-filter.js';
import { differingPieces, type Piece } from '../../adapters/archive/page-delta.js';
import { Qcow2Disk } from '../../adapters/archive/qcow2-disk.js';
import type { BackupManifest } from '../../api/archive/manifest.js';
import type { DiskHistory } from '../../guest/disk-changes.js';
import { FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { Serial } from '../../lib/serial.js';
import { Catalog, type Point, type PointFile } from './catalog.js';
import { CheckedFile, checkedImage } from './checked-file.js';
import { OpenedArchive } from './opened-archive.js';
import { type PointSource, sizeOfFile } from './point-reader.js';
import { historyOf, type PointChoice } from './points.js';
import { whileUnpruned } from './repository-directory.js';
import type { Context } from './verifier.js';

export class StoredPoint implements PointSource {
  readonly name: string;
  readonly label: string | null;
  readonly manifest: BackupManifest;
  private readonly opened: OpenedArchive;
  private readonly disks: readonly Qcow2Disk[];
  /** Those beside the disks. */
  private readonly files: readonly CheckedFile[];
  private readonly diskHistory: DiskHistory | null;
  private readonly calls = new Serial();
  private isClosed = false;

  /** Errors: BACKUP_INVALID, USAGE, INTERRUPTED. */
  static open(
    directory: string,
    choice: PointChoice | undefined,
    context: Context,
    interrupt: Interrupt,
  ): Promise<StoredPoint> {
    return whileUnpruned(directory, interrupt, () => {
      const catalog = new Catalog(directory);
      const point = catalog.choose(choice);
      if (point.problem !== null) throw new FalconError('BACKUP_INVALID', point.problem);
      const opened = new OpenedArchive(directory);
      try {
        return Promise.resolve(new StoredPoint(catalog, point, opened, context));
      } catch (error) {
        opened.close();
        throw error;
      }
    });
  }

  private constructor(catalog: Catalog, point: Point, opened: OpenedArchive, context: Context) {
    const checked = (file: PointFile): CheckedFile =>
      new CheckedFile(file, opened.locate(file.path), catalog.checkOf(file), context);
    this.name = point.name;
    this.label = point.label;
    this.manifest = point.manifest!;
    this.opened = opened;
    this.disks = point.disks.map(
      (disk) => new Qcow2Disk(catalog.withBacking([disk]).map(checked).map(checkedImage)),
    );
    this.files = point.files.slice(point.disks.length).map(checked);
    try {
      this.diskHistory = historyOf(point.file, this.manifest);
    } catch {
      this.diskHistory = null;
    }
  }

  history(): Promise<DiskHistory | null> {
    return Promise.resolve(this.diskHistory);
  }

  verify(ranges: readonly (readonly Range[])[] | null): Promise<void> {
    return this.run(async () => {
      for (const [index, disk] of this.disks.entries())
        await disk.verify(ranges === null ? [this.whole(index)] : (ranges[index] ?? []));
      for (const file of this.files) await file.verify({ start: 0, length: file.file.bytes });
    });
  }

  dataRanges(file: number, ranges: readonly Range[]): Promise<Range[]> {
    return this.run(async () => (await this.disks[file]?.dataRanges(ranges)) ?? [this.whole(file)]);
  }

  async readChunk(file: number, chunk: Range, present: Buffer | null): Promise<Piece[]> {
    return differingPieces(chunk.start, await this.readBytes(file, chunk), present);
  }

  readBytes(file: number, chunk: Range): Promise<Buffer> {
    return this.run(
      () => this.disks[file]?.read(chunk) ?? readFrom(this.files[file - this.disks.length]!, chunk),
    );
  }

  /** A call that is under way ends first, since a closed descriptor may be reused. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    void this.calls.run(() => {
      for (const disk of this.disks) disk.close();
      return Promise.resolve(this.opened.close());
    });
  }

  private run<T>(call: () => Promise<T>): Promise<T> {
    return this.calls.run(() => (this.isClosed ? Promise.reject(new Error('the point is closed')) : call()));
  }

  private whole(file: number): Range {
    return { start: 0, length: sizeOfFile(this.manifest, file) };
  }
}

async function readFrom(file: CheckedFile, range: Range): Promise<Buffer> {
  await file.verify(range);
  const bytes = Buffer.alloc(range.length);
  await using handle = await open(file.source, 'r');
  for (let done = 0, count = -1; done < bytes.length && count !== 0; done += count)
    count = (await handle.read(bytes, done, bytes.length - done, range.start + done)).bytesRead;
  file.requireUnchanged();
  return bytes;
}
