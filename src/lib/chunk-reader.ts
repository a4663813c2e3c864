/** Reads lines and exact amounts from a stream of chunks. It reads ahead, so it must be the stream's only reader. */
import { errnoOf, FalconError } from './errors.js';

const greetingMaxBytes = 64 * 1024;

export class ChunkReader {
  private readonly chunks: AsyncIterator<Buffer>;
  private held: Buffer = Buffer.alloc(0);

  constructor(chunks: AsyncIterable<Buffer>) {
    this.chunks = chunks[Symbol.asyncIterator]();
  }

  /** null: the stream has ended first. */
  async take(length: number): Promise<Buffer | null> {
    const parts = [this.held];
    for (let bytes = this.held.length; bytes < length;) {
      const chunk = await this.nextChunk();
      if (chunk === null) return null;
      parts.push(chunk);
      bytes += chunk.length;
    }
    const all = parts.length === 1 ? this.held : Buffer.concat(parts);
    this.held = all.subarray(length);
    return all.subarray(0, length);
  }

  /** Without its newline. null: the stream has ended first. Errors: REQUEST_TOO_LARGE. */
  async line(maxBytes: number): Promise<string | null> {
    const parts: Buffer[] = [];
    for (let bytes = 0; ;) {
      const end = this.held.indexOf('\n');
      parts.push(end < 0 ? this.held : this.held.subarray(0, end));
      if ((bytes += parts.at(-1)!.length) >= maxBytes)
        throw new FalconError('REQUEST_TOO_LARGE', `a line has more than ${maxBytes} bytes`);
      if (end >= 0) {
        this.held = this.held.subarray(end + 1);
        return Buffer.concat(parts).toString();
      }
      const chunk = await this.nextChunk();
      if (chunk === null) return null;
      this.held = chunk;
    }
  }

  /** Skips what a login shell has printed, up to and including the line `marker`. false: the stream has ended first. */
  async skipPast(marker: string): Promise<boolean> {
    for (let room = greetingMaxBytes; ;) {
      const line = await this.line(room);
      if (line === null || line === marker) return line !== null;
      room -= line.length + 1;
    }
  }

  /** A stream that is destroyed without an error has ended. */
  private async nextChunk(): Promise<Buffer | null> {
    try {
      const next = await this.chunks.next();
      return next.done === true ? null : next.value;
    } catch (error) {
      if (errnoOf(error) === 'ERR_STREAM_PREMATURE_CLOSE') return null;
      throw error;
    }
  }
}
