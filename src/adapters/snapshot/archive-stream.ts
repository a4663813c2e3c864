/**
 * A backup as a stream of writes, so that it can be stored on another machine. The replica's host needs no room for the images.
 *
 * The disks are sent as they are read, then the snapshot's undo clusters, which roll them back to one instant. A marker comes
 * first, since a login shell may print something, and the SHA-256 of all frames comes last.
 */
import { createHash } from 'node:crypto';
import type { FileHandle } from 'node:fs/promises';
import type { Writable } from 'node:stream';

import { z } from 'zod';

import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { Range } from './archive-filter.js';
import type { ImageWriter } from './image-writer.js';

const marker = Buffer.from('\nfalcon-backup-stream 1\n');
const greetingMaxBytes = 64 * 1024;
/** u16 type, u16 file, u32 length, u64 offset. */
const headerBytes = 16;
const frameTypes = { begin: 1, data: 2, zeros: 3, end: 4 } as const;
const chunkBytes = mebibyte;
const zeros = Buffer.alloc(chunkBytes);

/** Releases before protocol 12 send the first two alone. */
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

export class BackupSender {
  private readonly sink: Writable;
  private readonly hash = createHash('sha256');
  private onClose = (): void => undefined;

  constructor(sink: Writable) {
    // A stream that is destroyed does not call back a write that waits for its reader.
    this.sink = sink.once('close', () => this.onClose());
  }

  async begin(head: StreamHead): Promise<void> {
    await this.write(marker);
    await this.frame(frameTypes.begin, 0, 0, Buffer.from(JSON.stringify(head)));
  }

  /**
   * Sends `range` of a file from `from`, where it begins at `fromOffset`. `fresh`: the range reads as zeros so far, so
   * an empty frame stands for them, which only tells the receiver that the sender lives.
   */
  async copy(
    file: number,
    range: Range,
    from: { readonly handle: FileHandle; readonly offset: number; readonly fresh: boolean },
    onChunk: (end: number) => void = () => undefined,
  ): Promise<void> {
    for (let done = 0; done < range.length;) {
      const buffer = Buffer.allocUnsafe(Math.min(chunkBytes, range.length - done));
      const { bytesRead } = await from.handle.read(buffer, 0, buffer.length, from.offset + done);
      if (bytesRead === 0) throw new FalconError('BACKUP_FAILED', 'a file has become shorter');
      const chunk = buffer.subarray(0, bytesRead);
      const start = range.start + done;
      if (!chunk.equals(zeros.subarray(0, bytesRead))) await this.frame(frameTypes.data, file, start, chunk);
      else await this.header(frameTypes.zeros, file, start, from.fresh ? 0 : bytesRead);
      done += bytesRead;
      onChunk(range.start + done);
    }
  }

  async put(file: number, bytes: Buffer, start = 0): Promise<void> {
    for (let at = 0; at < bytes.length; at += chunkBytes)
      await this.frame(frameTypes.data, file, start + at, bytes.subarray(at, at + chunkBytes));
  }

  async zero(file: number, { start, length }: Range): Promise<void> {
    for (let done = 0; done < length; done += chunkBytes)
      await this.header(frameTypes.zeros, file, start + done, Math.min(chunkBytes, length - done));
  }

  end(): Promise<void> {
    return this.frame(frameTypes.end, 0, 0, this.hash.copy().digest());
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
      this.onClose = () => reject(new FalconError('BACKUP_FAILED', 'the receiver has gone'));
      this.sink.write(bytes, (error) => (error ? reject(error) : resolve()));
    });
  }
}

export interface BackupReceiver {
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
  try {
    for (const [file, bytes] of head.sizes.entries()) writers.push(await receiver.open(file, bytes));
    for (let received = 0; ; receiver.onProgress(received)) {
      const expected = reader.digest();
      const { type, file, offset, payload } = await reader.next();
      if (type === frameTypes.end && payload.equals(expected)) break;
      if (type === frameTypes.end) throw damaged('its checksum does not match');
      const writer = writers[file];
      if (writer === undefined || offset + payload.length > head.sizes[file]!)
        throw damaged('a write is out of bounds');
      if (payload.length === 0) continue;
      if (type === frameTypes.zeros) await writer.zero(offset, payload.length);
      else await writer.write(offset, payload).then(() => (received += payload.length));
    }
    for (const writer of writers) await writer.finish();
  } finally {
    for (const writer of writers) await writer.release();
  }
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
  private readonly chunks: AsyncIterator<Buffer>;
  private readonly hash = createHash('sha256');
  private held: Buffer = Buffer.alloc(0);

  constructor(stream: AsyncIterable<Buffer>) {
    this.chunks = stream[Symbol.asyncIterator]();
  }

  async skipGreeting(): Promise<void> {
    while (!this.held.includes(marker)) {
      if (this.held.length > greetingMaxBytes) throw damaged('it does not begin');
      await this.fill(this.held.length + 1);
    }
    this.held = this.held.subarray(this.held.indexOf(marker) + marker.length);
  }

  /** Of the frames that were read. */
  digest(): Buffer {
    return this.hash.copy().digest();
  }

  async next(): Promise<Frame> {
    const header = await this.take(headerBytes);
    const [type, length] = [header.readUInt16LE(0), header.readUInt32LE(4)];
    if (length > chunkBytes) throw damaged('a frame is too long');
    return {
      type,
      file: header.readUInt16LE(2),
      offset: Number(header.readBigUInt64LE(8)),
      payload: type === frameTypes.zeros ? zeros.subarray(0, length) : await this.take(length),
    };
  }

  private async take(length: number): Promise<Buffer> {
    await this.fill(length);
    const taken = this.held.subarray(0, length);
    this.held = this.held.subarray(length);
    this.hash.update(taken);
    return taken;
  }

  private async fill(length: number): Promise<void> {
    if (this.held.length >= length) return;
    const parts = [this.held];
    for (let bytes = this.held.length; bytes < length;) {
      const next = await this.chunks.next();
      if (next.done === true) throw new FalconError('BACKUP_FAILED', 'the stream has ended early');
      parts.push(next.value);
      bytes += next.value.length;
    }
    this.held = Buffer.concat(parts);
  }
}
