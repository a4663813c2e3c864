/** The framing of the control connection: each message is prefixed with its length, as a little-endian u32. */
import { bounds } from '../../lib/bounds.js';

const lengthBytes = 4;

export function framed(message: Uint8Array): Buffer {
  const head = Buffer.alloc(lengthBytes);
  head.writeUInt32LE(message.length);
  return Buffer.concat([head, message]);
}

export class FrameReader {
  private received = Buffer.alloc(0);

  get isEmpty(): boolean {
    return this.received.length === 0;
  }

  /** The announced length of the next message if it exceeds the limit; else null. */
  get excess(): number | null {
    return this.length !== null && this.length > bounds.bootstrapHelloMaxBytes ? this.length : null;
  }

  add(chunk: Buffer): void {
    this.received = Buffer.concat([this.received, chunk]);
  }

  /** null: it is not complete yet. */
  next(): Buffer | null {
    if (this.length === null || this.received.length < lengthBytes + this.length) return null;
    const message = this.received.subarray(lengthBytes, lengthBytes + this.length);
    this.received = this.received.subarray(lengthBytes + message.length);
    return message;
  }

  private get length(): number | null {
    return this.received.length < lengthBytes ? null : this.received.readUInt32LE();
  }
}
