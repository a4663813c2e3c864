/**
 * A log on a file descriptor that does not grow for ever. When what was written passes a bound and the descriptor is
 * a file, the file is copied to `<file>.1` and emptied: whoever opened it for us keeps the same file open.
 *
 * An operator may turn logs over instead: rename the file, and ask for a new one of the old name.
 *
 * Nobody waits for the volume. Lines gather in a bounded backlog, and those that cannot be written are dropped.
 */
import { close, fstatSync, ftruncate, readlinkSync, write, writeSync } from 'node:fs';
import { copyFile, open } from 'node:fs/promises';
import { promisify } from 'node:util';

import { bounds } from './bounds.js';
import { Serial } from './serial.js';

export class BoundedLog {
  /** Called when the log takes writes again after it has dropped some. */
  onDropped: (bytes: number) => void = () => undefined;
  private readonly fd: number;
  private readonly maxBytes: number;
  private written: number;
  /** What the file was called at first; null: it is none. */
  private readonly path: string | null;
  private readonly tasks = new Serial();
  private readonly backlog: Uint8Array[] = [];
  private backlogBytes = 0;
  private droppedBytes = 0;
  /** A failed write has left part of a line. */
  private torn = false;
  private closed = false;

  /** `fd` must append, or be no file. */
  constructor(fd: number, maxBytes: number) {
    this.fd = fd;
    this.maxBytes = maxBytes;
    this.written = fstatSync(fd).size;
    this.path = fstatSync(fd).isFile() ? pathOf(fd) : null;
  }

  /**
   * Continues in the file that now has the log's first name, which is made if it is missing. `redirect` puts
   * the open file in the place of this log's. A log that is no file stays what it is. Errors: those of the
   * system.
   */
  reopen(redirect: (file: number) => void): Promise<void> {
    return this.tasks.run(async () => {
      if (this.path === null) return;
      await using file = await open(this.path, 'a', 0o600);
      redirect(file.fd);
      this.written = (await file.stat()).size;
    });
  }

  /** A whole line, or bytes as they come. */
  write(part: string | Uint8Array): void {
    if (this.closed) return;
    const bytes = typeof part === 'string' ? Buffer.from(part) : part;
    if (this.backlogBytes >= bounds.logBacklogMaxBytes) {
      this.droppedBytes += bytes.length;
      return;
    }
    this.backlogBytes += bytes.length;
    if (this.backlog.push(bytes) === 1) void this.tasks.run(() => this.drain());
  }

  /** Resolves when all that was given so far is written or dropped. */
  flushed(): Promise<void> {
    return this.tasks.run(() => undefined);
  }

  /** Blocks. For a process that is about to exit. */
  flushNow(): void {
    try {
      for (const bytes of this.backlog.splice(0)) writeSync(this.fd, bytes);
    } catch {
      // Nowhere is left to report it.
    }
  }

  /** Writes the backlog, and closes the descriptor. It does not reject. */
  close(): Promise<void> {
    if (this.closed) return this.flushed();
    this.closed = true;
    return this.tasks.run(() => new Promise((resolve) => close(this.fd, () => resolve())));
  }

  private async drain(): Promise<void> {
    while (this.backlog.length > 0) {
      const complete = await this.append(this.takeBatch());
      // The next attempt comes after another `maxBytes`.
      if (this.written > this.maxBytes) await this.turn().catch(() => undefined);
      if (!complete || this.droppedBytes === 0) continue;
      const { droppedBytes } = this;
      this.droppedBytes = 0;
      this.onDropped(droppedBytes);
    }
  }

  /** Up to the part that passes the file's bound. */
  private takeBatch(): Buffer {
    let size = this.written;
    const last = this.backlog.findIndex((part) => (size += part.length) > this.maxBytes);
    const batch = Buffer.concat(this.backlog.splice(0, last < 0 ? Infinity : last + 1));
    this.backlogBytes -= batch.length;
    return batch;
  }

  private async append(batch: Buffer): Promise<boolean> {
    let rest = this.torn ? Buffer.concat([Buffer.from('\n'), batch]) : batch;
    try {
      while (rest.length > 0) {
        const { bytesWritten } = await promisify(write)(this.fd, rest);
        this.written += bytesWritten;
        rest = rest.subarray(bytesWritten);
        this.torn = rest.length > 0;
      }
      return true;
    } catch {
      this.droppedBytes += rest.length;
      return false;
    }
  }

  private async turn(): Promise<void> {
    this.written = 0;
    if (this.path === null) return;
    const path = pathOf(this.fd);
    await copyFile(path, `${path}.1`);
    await promisify(ftruncate)(this.fd, 0);
  }
}

function pathOf(fd: number): string {
  return readlinkSync(`/proc/self/fd/${fd}`);
}
