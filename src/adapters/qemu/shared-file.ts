/**
 * Files by which this process and QEMU pass each other what is too long for the monitor. They have no names:
 * QEMU's user can reach no path of ours, so QEMU inherits their descriptors, and no other process can remove
 * or exchange them.
 *
 * An adopted QEMU has chosen the descriptor, so the file is never opened again with this process's rights.
 */
import {
  closeSync,
  fchownSync,
  fstatSync,
  ftruncateSync,
  readFileSync,
  readSync,
  writeFileSync,
  writeSync,
} from 'node:fs';

import { bounds } from '../../lib/bounds.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { loadNative } from '../addon/native.js';

export class SharedFile {
  readonly fd: number;

  constructor(fd: number) {
    this.fd = fd;
  }

  /** `user`: who opens it in QEMU; null: the same as here. Errors: GUEST_MEMORY, those of chown. */
  static create(user: number | null): SharedFile {
    const file = new SharedFile(loadNative().makeAnonymousFile('shared'));
    try {
      if (user !== null) fchownSync(file.fd, user, user);
      return file;
    } catch (error) {
      file.close();
      throw error;
    }
  }

  /** What QEMU has written becomes the file `path`. Errors: SYNC_MEMORY. */
  saveAs(path: string): void {
    copying(() => writeFileSync(path, this.read(), { mode: 0o600 }));
  }

  /** What QEMU has written. Errors: VM_LINK. */
  read(): Buffer {
    const size = this.size();
    if (size > bounds.qemuFileMaxBytes)
      throw new FalconError('VM_LINK', `QEMU has written more than ${bounds.qemuFileMaxBytes} bytes`);
    const bytes = Buffer.allocUnsafe(size);
    return bytes.subarray(0, readSync(this.fd, bytes, 0, size, 0));
  }

  /** QEMU will read what is in the file `path`. Errors: SYNC_MEMORY. */
  loadFrom(path: string): void {
    copying(() => {
      const bytes = readFileSync(path);
      if (this.size() > 0) ftruncateSync(this.fd, 0);
      for (let at = 0; at < bytes.length;) at += writeSync(this.fd, bytes, at, bytes.length - at, at);
    });
  }

  close(): void {
    closeSync(this.fd);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  private size(): number {
    const facts = fstatSync(this.fd);
    if (!facts.isFile())
      throw new FalconError('VM_LINK', 'its descriptor of this file was refused at the adoption');
    return facts.size;
  }
}

function copying(copy: () => void): void {
  try {
    copy();
  } catch (error) {
    throw new FalconError('SYNC_MEMORY', messageOf(error), { cause: error });
  }
}
