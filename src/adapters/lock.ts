/**
 * A lock that the kernel releases when its holder dies. It is on a file, so it excludes every process that
 * reaches the same directory, from any container and by any path. The file is never removed: otherwise two
 * processes could lock two files of the same name.
 */
import { closeSync, constants, fstatSync, openSync, statSync } from 'node:fs';
import { constants as system } from 'node:os';
import { getSystemErrorName } from 'node:util';

import { FalconError, messageOf } from '../lib/errors.js';
import { loadNative } from './addon/native.js';

export interface Lock extends Disposable {
  /** May be called again. */
  release(): void;
}

/**
 * Takes the lock on the file `path`, which is made if it is missing; null: another process holds it. Errors: LOCK_UNUSABLE
 * if the file is a link, no file, or another user's, or if its file system has no locks. `anyOwner`: for a lock that is no more
 * trusted than the files that it guards.
 */
export function takeLock(path: string, { anyOwner = false } = {}): Lock | null {
  const { lockFile } = loadNative();
  const fd = openOwn(path, anyOwner);
  const errno = lockFile(fd);
  // If the file was removed meanwhile, the lock is on an inode that no other process can find.
  const found = errno === 0 && statSync(path, { throwIfNoEntry: false })?.ino === fstatSync(fd).ino;
  if (found) return held(fd);
  closeSync(fd);
  if (errno === 0 || errno === system.errno.EWOULDBLOCK) return null;
  throw new FalconError('LOCK_UNUSABLE', `${path}: ${getSystemErrorName(-errno)}`);
}

function held(fd: number): Lock {
  let open = true;
  return {
    [Symbol.dispose]() {
      this.release();
    },
    release() {
      if (open) closeSync(fd);
      open = false;
    },
  };
}

/** Another owner could hold the lock for ever, and a link would lock a file of another user's choice. */
function openOwn(path: string, anyOwner: boolean): number {
  // A pipe in its place must not make us wait.
  const flags = constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW | constants.O_NONBLOCK;
  let fd: number;
  try {
    fd = openSync(path, flags, 0o600);
  } catch (error) {
    throw new FalconError('LOCK_UNUSABLE', messageOf(error), { cause: error });
  }
  const file = fstatSync(fd);
  const user = process.geteuid?.() ?? file.uid;
  if (file.isFile() && (anyOwner || file.uid === user)) return fd;
  closeSync(fd);
  const trouble = file.isFile() ? `belongs to user ${file.uid}, not ${user}` : 'is no file';
  throw new FalconError('LOCK_UNUSABLE', `${path} ${trouble}`);
}
