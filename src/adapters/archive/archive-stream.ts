/**
 * A backup as a stream of writes, so that it can be stored on another machine. The replica's host needs no room for the images.
 *
 * The disks are sent as they are read, then the snapshot's undo clusters, which roll them back to one instant. A marker comes
 * first, since a login shell may print something, and the SHA-256 of all frames comes last.
 *
 * Over a link, data travels as deltas (page-delta.ts): the sender asks for the digests of each chunk some
 * chunks ahead, and gets them by a second channel.
 */
import { createHash } from 'node:crypto';
import type { FileHandle } from 'node:fs/promises';
import type { Writable } from 'node:stream';

import * as z from 'zod';

import { bounds } from '../../lib/bounds.js';
import { ChunkReader } from '../../lib/chunk-reader.js';
import { mebibyte } from '../../lib/disks.js';
import { asFalconError, FalconError } from '../../lib/errors.js';
import { onExitAsync } from '../../lib/on-exit.js';
import type { Range } from './archive-filter.js';
import { type ChunkDigests, DeltaReference, type DeltaSource } from './delta-reference.js';
import type { ImageWriter } from './image-writer.js';
import { decompress, encodeDelta } from './page-delta.js';
import { chunksOf } from './ranges.js';

const marker = 'falcon-backup-stream 1';
/** u16 type, u16 file, u32 length, u64 offset. */
const headerBytes = 16;
const frameTypes = { begin: 1, data: 2, zeros: 3, end: 4, ask: 5, delta: 6 } as const;
const chunkBytes = mebibyte;
/** Of data that does not compress, a delta is a little longer than its chunk. */
const deltaMaxBytes = 2 * chunkBytes;
const zeros = Buffer.alloc(chunkBytes);

const headSchema = z.object({
  description: z.unknown(),
  /** Of the files. */
  sizes: z.array(z.int().nonnegative()),
  /** How much of the disks is read. */
  readBytes: z.number().optional(),
  /** The disks begin as those of the receiver's newest point, and not as zeros. */
  incremental: z.boolean().optional(),
  /** Files that are not sent, since that point has them. */
  kept: z.array(z.int()).optional(),
});

export type StreamHead = z.infer<typeof headSchema>;

/** A range of a file, and where the sender reads it. */
export interface Extent extends Range {
  readonly offset: number;
}

export class BackupSender {
  private readonly sink: Writable;
  private readonly digests: AsyncIterator<ChunkDigests> | null;
  private readonly hash = createHash('sha256');
  private onClose = (): void => undefined;
  private isAborted = false;

  /** `digests`: the receiver's answers; null: data is sent as it is. */
  constructor(sink: Writable, digests: AsyncIterator<ChunkDigests> | null = null) {
    this.digests = digests;
    // A stream that is destroyed does not call back a write that waits for its reader.
    this.sink = sink.once('close', () => this.onClose());
  }

  async begin(head: StreamHead): Promise<void> {
    await this.write(Buffer.from(`\n${marker}\n`));
    await this.frame(frameTypes.begin, 0, 0, Buffer.from(JSON.stringify(head)));
  }

  /**
   * Sends `extents` of a file in their order. `fresh`: they read as zeros so far, so an empty frame stands
   * for zeros, and only serves as a keep-alive.
   */
  async copy(
    file: number,
    extents: readonly Extent[],
    { handle, fresh }: { readonly handle: FileHandle; readonly fresh: boolean },
    onChunk: (end: number) => void = () => undefined,
  ): Promise<void> {
    for await (const [extent, digests] of this.requested(file, extents)) {
      const { start, length } = extent;
      const chunk = await readExtent(handle, extent);
      if (digests === null && chunk.equals(zeros.subarray(0, length)))
        await this.header(frameTypes.zeros, file, start, fresh ? 0 : length);
      else await this.data(file, start, chunk, digests);
      onChunk(start + length);
    }
  }

  async put(file: number, bytes: Buffer, start = 0): Promise<void> {
    for await (const [chunk, digests] of this.requested(file, [{ start, length: bytes.length, offset: 0 }]))
      await this.data(file, chunk.start, bytes.subarray(chunk.offset, chunk.offset + chunk.length), digests);
  }

  async zero(file: number, { start, length }: Range): Promise<void> {
    for (let done = 0; done < length; done += chunkBytes)
      await this.header(frameTypes.zeros, file, start + done, Math.min(chunkBytes, length - done));
  }

  end(): Promise<void> {
    return this.frame(frameTypes.end, 0, 0, this.hash.copy().digest());
  }

  /** Fails the call that waits for the receiver, and all later ones. */
  abort(): void {
    this.isAborted = true;
    this.onClose();
  }

  /** Yields each chunk when it is due, with the receiver's digests; null: it takes no deltas. */
  private async *requested(
    file: number,
    extents: readonly Extent[],
  ): AsyncGenerator<[Extent, Buffer | null]> {
    const asked: Extent[] = [];
    for (const extent of extents) {
      for (const range of chunksOf(extent, chunkBytes)) {
        const chunk = { ...range, offset: extent.offset + range.start - extent.start };
        if (this.digests === null) {
          yield [chunk, null];
          continue;
        }
        await this.header(frameTypes.ask, file, chunk.start, chunk.length);
        if (asked.push(chunk) >= bounds.backupChunksAhead) yield [asked.shift()!, await this.nextDigests()];
      }
    }
    for (const chunk of asked) yield [chunk, await this.nextDigests()];
  }

  private async nextDigests(): Promise<Buffer> {
    const next = await new Promise<IteratorResult<ChunkDigests, unknown>>((resolve, reject) => {
      this.onClose = () => reject(receiverGone());
      if (this.sink.destroyed || this.isAborted) this.onClose();
      this.digests!.next().then(resolve, reject);
    });
    if (next.done === true) throw receiverGone();
    return decompress(next.value.digests, chunkBytes);
  }

  private async data(file: number, start: number, chunk: Buffer, digests: Buffer | null): Promise<void> {
    if (digests === null) await this.frame(frameTypes.data, file, start, chunk);
    else await this.frame(frameTypes.delta, file, start, await encodeDelta(chunk, digests));
  }

  private async frame(type: number, file: number, offset: number, payload: Buffer): Promise<void> {
    await this.header(type, file, offset, payload.length);
    this.hash.update(payload);
    await this.write(payload);
  }

  private header(type: number, file: number, offset: number, length: number): Promise<void> {
    const header = Buffer.alloc(headerBytes);
    header.writeUInt16LE(type, 0);
    header.writeUInt16LE(file, 2);
    header.writeUInt32LE(length, 4);
    header.writeBigUInt64LE(BigInt(offset), 8);
    this.hash.update(header);
    return this.write(header);
  }

  private write(bytes: Buffer): Promise<void> {
    return new Promise((resolve, reject) => {
      this.onClose = () => reject(receiverGone());
      if (this.isAborted) this.onClose();
      else this.sink.write(bytes, (error) => (error ? reject(error) : resolve()));
    });
  }
}

function receiverGone(): FalconError {
  return new FalconError('BACKUP_FAILED', 'the receiver has gone');
}

async function readExtent(handle: FileHandle, { length, offset }: Extent): Promise<Buffer> {
  const buffer = Buffer.allocUnsafe(length);
  for (let done = 0; done < length;) {
    const { bytesRead } = await handle.read(buffer, done, length - done, offset + done);
    if (bytesRead === 0) throw new FalconError('BACKUP_FAILED', 'a file has become shorter');
    done += bytesRead;
  }
  return buffer;
}

export interface BackupReceiver {
  /** Absent: the stream must have no deltas. */
  readonly deltas?: DeltaSource | undefined;
  /** Called once, before any `open`. */
  begin(head: StreamHead): void;
  open(file: number, bytes: number): Promise<ImageWriter>;
  /** `bytes`: received so far. */
  onProgress(bytes: number): void;
}

/** Returns when the files have all of the stream. Errors: BACKUP_FAILED, those of the file system and of `receiver`. */
export async function receiveBackup(stream: AsyncIterable<Buffer>, receiver: BackupReceiver): Promise<void> {
  const reader = new FrameReader(stream);
  await reader.skipGreeting();
  const first = await reader.next();
  if (first.type !== frameTypes.begin) throw damaged('it has no description');
  const head = headSchema.parse(JSON.parse(first.payload.toString()));
  receiver.begin(head);
  const writers: ImageWriter[] = [];
  const reference = receiver.deltas && new DeltaReference(receiver.deltas);
  await using _ = onExitAsync(async () => {
    reference?.release();
    for (const writer of writers) await writer.release();
  });
  for (const [file, bytes] of head.sizes.entries()) writers.push(await receiver.open(file, bytes));
  for (let received = 0; ; receiver.onProgress(received)) {
    const expected = reader.digest();
    const { type, file, offset, payload } = await reader.next();
    if (type === frameTypes.end && payload.equals(expected)) break;
    if (type === frameTypes.end) throw damaged('its checksum does not match');
    const writer = writers[file];
    const isOfDelta = type === frameTypes.ask || type === frameTypes.delta;
    if (isOfDelta && reference === undefined) throw damaged('it has deltas');
    const bytes = type === frameTypes.delta ? await reference!.apply(file, offset, payload) : payload;
    if (writer === undefined || offset + bytes.length > head.sizes[file]!)
      throw damaged('a write is out of bounds');
    if (bytes.length === 0) continue;
    if (type === frameTypes.ask) await reference!.answer(file, { start: offset, length: bytes.length });
    else if (type === frameTypes.zeros) await writer.zero(offset, bytes.length);
    else await writer.write(offset, bytes).then(() => (received += bytes.length));
  }
  for (const writer of writers) await writer.finish();
}

function damaged(why: string): FalconError {
  return new FalconError('BACKUP_FAILED', `the stream is damaged: ${why}`);
}

interface Frame {
  readonly type: number;
  readonly file: number;
  readonly offset: number;
  readonly payload: Buffer;
}

class FrameReader {
  private readonly reader: ChunkReader;
  private readonly hash = createHash('sha256');

  constructor(stream: AsyncIterable<Buffer>) {
    this.reader = new ChunkReader(stream);
  }

  async skipGreeting(): Promise<void> {
    const hasBegun = await this.reader.skipPast(marker).catch((error: unknown) => {
      throw asFalconError(error).code === 'REQUEST_TOO_LARGE' ? damaged('it does not begin') : error;
    });
    if (!hasBegun) throw endedEarly();
  }

  /** Of the frames that were read. */
  digest(): Buffer {
    return this.hash.copy().digest();
  }

  async next(): Promise<Frame> {
    const header = await this.take(headerBytes);
    const [type, length] = [header.readUInt16LE(0), header.readUInt32LE(4)];
    if (length > (type === frameTypes.delta ? deltaMaxBytes : chunkBytes))
      throw damaged('a frame is too long');
    const hasPayload = type !== frameTypes.zeros && type !== frameTypes.ask;
    return {
      type,
      file: header.readUInt16LE(2),
      offset: Number(header.readBigUInt64LE(8)),
      payload: hasPayload ? await this.take(length) : zeros.subarray(0, length),
    };
  }

  private async take(length: number): Promise<Buffer> {
    const taken = await this.reader.take(length);
    if (taken === null) throw endedEarly();
    this.hash.update(taken);
    return taken;
  }
}

function endedEarly(): FalconError {
  return new FalconError('BACKUP_FAILED', 'the stream has ended early');
}
