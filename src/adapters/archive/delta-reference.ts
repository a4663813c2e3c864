/**
 * The receiver's side of a stream of deltas (archive-stream.ts). It answers each request with the digests of an earlier image, and
 * keeps those bytes until the delta arrives. So the result is right whatever that image holds, and a damaged one only costs traffic.
 */
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import { orNull } from '../../lib/optional-file.js';
import type { Range } from './archive-filter.js';
import { compress, decodeDelta, pageDigests } from './page-delta.js';
import { Qcow2Disk } from './qcow2-disk.js';

export interface ChunkDigests {
  /** Of the chunk. */
  readonly bytes: number;
  /** Compressed. */
  readonly digests: Buffer;
}

export interface DeltaSource {
  /** The qcow2 image that a file probably resembles; null: none. */
  imageOf(file: number): string | null;
  /** Sends the answer to the next request. */
  reply(digests: ChunkDigests): void;
}

interface Asked extends Range {
  readonly file: number;
  /** null: nothing is known, so the sender includes every page. */
  readonly old: Buffer | null;
}

export class DeltaReference {
  private readonly source: DeltaSource;
  private readonly asked: Asked[] = [];
  /** One at a time, since a stream goes through its files in order. */
  private open: { readonly file: number; readonly image: Qcow2Disk | null } | null = null;

  constructor(source: DeltaSource) {
    this.source = source;
  }

  /** Errors: BACKUP_FAILED. */
  async answer(file: number, range: Range): Promise<void> {
    if (this.asked.length >= bounds.backupChunksAheadMax)
      throw new FalconError('BACKUP_FAILED', 'the stream is damaged: it requests too many digests');
    const image = this.imageOf(file);
    const old = (await image?.read(range).catch(() => null)) ?? null;
    this.asked.push({ ...range, file, old });
    this.source.reply({ bytes: range.length, digests: await compress(pageDigests(old ?? Buffer.alloc(0))) });
  }

  /** Returns the chunk of the oldest open request. Errors: BACKUP_FAILED. */
  async apply(file: number, start: number, delta: Buffer): Promise<Buffer> {
    const asked = this.asked.shift();
    if (asked?.file !== file || asked.start !== start)
      throw new FalconError('BACKUP_FAILED', 'the stream is damaged: a delta has no request');
    const chunk = asked.old ?? Buffer.alloc(asked.length);
    for (const piece of await decodeDelta(delta, asked))
      chunk.fill(piece.data ?? 0, piece.start - start, piece.start - start + piece.length);
    return chunk;
  }

  release(): void {
    this.open?.image?.close();
    this.open = null;
  }

  private imageOf(file: number): Qcow2Disk | null {
    if (this.open?.file === file) return this.open.image;
    this.release();
    const path = this.source.imageOf(file);
    this.open = { file, image: path === null ? null : orNull(() => Qcow2Disk.at(path)) };
    return this.open.image;
  }
}
