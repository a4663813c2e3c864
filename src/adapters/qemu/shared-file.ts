/**
 * Files by which this process and QEMU pass each other what is too long for the monitor. They have no names: QEMU's user can reach
 * no path of ours, so QEMU inherits their descriptors, and nobody else can remove or exchange them.
 */
import { closeSync, fchownSync, readFileSync, writeFileSync } from 'node:fs';

import { FalconError, messageOf } from '../../lib/errors.js';
import { loadNative } from '../addon/native.js';

export class SharedFile {
  readonly fd: number;

  /** `user`: who opens it in QEMU; null: the same as here. Errors: GUEST_MEMORY, those of chown. */
  constructor(user: number | null) {
    this.fd = loadNative().makeAnonymousFile('shared');
    try {
      if (user !== null) fchownSync(this.fd, user, user);
    } catch (error) {
      this.close();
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

export class SharedFiles {
  /** Pages that were written. */
  readonly dirty: SharedFile;
  /** Of the devices. */
  readonly state: SharedFile;
  /** The last screenshot. */
  readonly screen: SharedFile;
  private readonly all: SharedFile[] = [];

  /** Errors: as `SharedFile`. */
  constructor(user: number | null) {
    const open = (): SharedFile => {
      const file = new SharedFile(user);
      this.all.push(file);
      return file;
    };
    try {
      [this.dirty, this.state, this.screen] = [open(), open(), open()];
    } catch (error) {
      this.close();
      throw error;
    }
  }

  close(): void {
    for (const file of this.all) file.close();
  }
}

function copy(from: string, to: string): void {
  try {
    writeFileSync(to, readFileSync(from), { mode: 0o600 });
  } catch (error) {
    throw new FalconError('SYNC_MEMORY', messageOf(error), { cause: error });
  }
}
