/** Reads exact amounts from a stream, for protocols whose messages have no delimiter. */
import type { Readable } from 'node:stream';

import { FalconError } from './errors.js';

/** Every method fails with CONSOLE_CLOSED when the stream ends first. What is not read stays in the stream. */
export class ByteReader {
  private readonly stream: Readable;

  constructor(stream: Readable) {
    this.stream = stream;
  }

  async read(bytes: number): Promise<Buffer> {
    const parts: Buffer[] = [];
    for (let missing = bytes; missing > 0;) {
      const part = await this.some(missing);
      parts.push(part);
      missing -= part.length;
    }
    return Buffer.concat(parts);
  }

  /** At least one byte, and at most `most`. */
  async some(most: number): Promise<Buffer> {
    const { stream } = this;
    for (;;) {
      const part = stream.read(Math.min(most, stream.readableLength || 1)) as Buffer | null;
      if (part !== null) return part;
      if (stream.destroyed || stream.readableEnded) throw new FalconError('CONSOLE_CLOSED');
      await this.change();
    }
  }

  /** Without its newline. Errors: REQUEST_TOO_LARGE. */
  async line(maxBytes: number): Promise<string> {
    const bytes: number[] = [];
    while (bytes.length < maxBytes) {
      const byte = (await this.some(1)).readUInt8();
      if (byte === 0x0a) return Buffer.from(bytes).toString();
      bytes.push(byte);
    }
    throw new FalconError('REQUEST_TOO_LARGE', `a line has more than ${maxBytes} bytes`);
  }

  private change(): Promise<void> {
    const events = ['readable', 'end', 'close'];
    return new Promise((resolve) => {
      const wake = (): void => {
        for (const event of events) this.stream.off(event, wake);
        resolve();
      };
      for (const event of events) this.stream.on(event, wake);
    });
  }
}
