/** Reads chosen parts of a backup point, from this machine (stored-point.ts) or from another (point-link.ts). */
import { open } from 'node:fs/promises';

import type { Range } from '../../adapters/archive/archive-filter.js';
import { differingPieces, type Piece } from '../../adapters/archive/page-delta.js';
import { chunksOf, divide, type Division } from '../../adapters/archive/ranges.js';
import type { BackupManifest } from '../../api/archive/manifest.js';
import type { DiskHistory } from '../../guest/disk-changes.js';
import { assert } from '../../lib/assert.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { lookAhead } from '../../lib/look-ahead.js';

/** The most that one request reads. */
export const pointChunkBytes = mebibyte;

export interface PointIdentity {
  readonly name: string;
  readonly label: string | null;
  readonly manifest: BackupManifest;
}

/** `file` is an index into the manifest's files, which begin with the disks. Several calls may be under way. */
export interface PointSource extends PointIdentity {
  history(): Promise<DiskHistory | null>;
  verify(ranges: readonly (readonly Range[])[] | null): Promise<void>;
  /** Covers all within `ranges` that is not known to be zeros. */
  dataRanges(file: number, ranges: readonly Range[]): Promise<Range[]>;
  /** The parts of a chunk that differ from `present`; null: all of it. */
  readChunk(file: number, chunk: Range, present: Buffer | null): Promise<Piece[]>;
  close(): void;
}

/** All that it returns was checked against the point's checksums. Errors of all methods: BACKUP_INVALID, HOST_UNREACHABLE, INTERRUPTED. */
export class PointReader implements PointIdentity {
  readonly name: string;
  readonly label: string | null;
  readonly manifest: BackupManifest;
  private readonly source: PointSource;

  constructor(source: PointSource) {
    this.source = source;
    this.name = source.name;
    this.label = source.label;
    this.manifest = source.manifest;
  }

  /** null: it is lost or damaged, so any extent may differ from any other state of the disks. */
  history(): Promise<DiskHistory | null> {
    return this.source.history();
  }

  /** Checks what these ranges of each disk are read from, and the files beside the disks. Absent: all of the disks. */
  verify(ranges?: readonly (readonly Range[])[]): Promise<void> {
    return this.source.verify(ranges ?? null);
  }

  /**
   * Yields `ranges` of a disk in ascending order. Beyond its end it has zeros. `present` reads the place that they are meant for:
   * then only the pages that differ from it are transferred and yielded. It is called ahead, for ranges that were not yielded yet.
   */
  async *read(
    disk: number,
    ranges: readonly Range[],
    present?: (range: Range) => Promise<Buffer>,
  ): AsyncGenerator<Piece> {
    const divisions = divide(ranges, await this.source.dataRanges(disk, ranges));
    const readChunk = async ({ start, length, data }: Division): Promise<Piece[]> => {
      const old = (await present?.({ start, length })) ?? null;
      if (data) return this.source.readChunk(disk, { start, length }, old);
      return old === null
        ? [{ start, length, data: null }]
        : differingPieces(start, Buffer.alloc(length), old);
    };
    const chunks = chunksToRead(divisions, present !== undefined);
    for await (const pieces of lookAhead(chunks, bounds.backupChunksAhead, readChunk)) yield* pieces;
  }

  /** A small file beside the disks, such as `.uefi-vars`. */
  async readFile(suffix: string): Promise<Buffer> {
    const parts: Buffer[] = [];
    for await (const { length, data } of this.wholeFile(suffix)) parts.push(data ?? Buffer.alloc(length));
    return Buffer.concat(parts);
  }

  /** Writes a disk or another file to `path`, sparse and with mode 0600, and fsyncs it. Errors: those of the file system. */
  async saveFile(suffix: string, path: string, onProgress?: (bytes: number) => void): Promise<void> {
    await using handle = await open(path, 'w', 0o600);
    for await (const { start, length, data } of this.wholeFile(suffix)) {
      for (let done = 0; data !== null && done < length;)
        done += (await handle.write(data, done, length - done, start + done)).bytesWritten;
      onProgress?.(start + length);
    }
    await handle.truncate(sizeOfFile(this.manifest, this.indexOf(suffix)));
    await handle.sync();
  }

  close(): void {
    this.source.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  private wholeFile(suffix: string): AsyncGenerator<Piece> {
    const file = this.indexOf(suffix);
    return this.read(file, [{ start: 0, length: sizeOfFile(this.manifest, file) }]);
  }

  private indexOf(suffix: string): number {
    const file = this.manifest.files.findIndex((one) => one.suffix === suffix);
    assert(file >= 0, 'the point has the file');
    return file;
  }
}

/** For a disk it is the size that the guest sees. */
export function sizeOfFile({ vm, files }: BackupManifest, file: number): number {
  const disk = vm.disks[file];
  return disk === undefined ? files[file]!.bytes : disk.sizeMiB * mebibyte;
}

/** A hole stays in one piece unless it is compared. */
function* chunksToRead(divisions: readonly Division[], comparesHoles: boolean): Generator<Division> {
  for (const division of divisions) {
    if (!division.data && !comparesHoles) yield division;
    else for (const chunk of chunksOf(division, pointChunkBytes)) yield { ...chunk, data: division.data };
  }
}
