/**
 * Files by which this process and QEMU pass each other what is too long for the monitor. They have no names: QEMU's user can reach
 * no path of ours, so QEMU inherits their descriptors, and nobody else can remove or exchange them.
 */
import { closeSync, fchownSync, readFileSync, writeFileSync } from 'node:fs';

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
    copy(this.path, path);
  }

  /** What QEMU has written. */
  read(): Buffer {
    return readFileSync(this.path);
  }

  /** QEMU will read what is in the file `path`. Errors: SYNC_MEMORY. */
  loadFrom(path: string): void {
    copy(path, this.path);
  }

  close(): void {
    closeSync(this.fd);
  }

  /** Opened anew by it, the file is read and written from its beginning. */
  private get path(): string {
    return `/proc/self/fd/${this.fd}`;
  }
}

function copy(from: string, to: string): void {
  try {
    writeFileSync(to, readFileSync(from), { mode: 0o600 });
  } catch (error) {
    throw new FalconError('SYNC_MEMORY', messageOf(error), { cause: error });
  }
}
