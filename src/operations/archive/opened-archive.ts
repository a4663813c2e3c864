/**
 * The files of a backup in a directory that another user may change at any moment. Each is opened once, and never through a
 * symbolic link. Readers, child processes included, get a path below /proc that leads to the open file.
 */
import { closeSync, constants, fstatSync, openSync, realpathSync, type Stats } from 'node:fs';
import { basename, join } from 'node:path';

import { Qcow2Layer } from '../../adapters/archive/qcow2-layer.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';

interface OpenFile {
  readonly fd: number;
  readonly status: Stats;
}

const { O_RDONLY, O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK, O_NOCTTY } = constants;

export class OpenedArchive {
  private readonly directory: number;
  private readonly files = new Map<string, OpenFile>();
  private readonly layers = new Map<string, Qcow2Layer>();

  /** Errors: BACKUP_INVALID. */
  constructor(directory: string) {
    try {
      this.directory = openSync(directory, O_RDONLY | O_DIRECTORY);
    } catch (error) {
      throw new FalconError('BACKUP_INVALID', messageOf(error), { cause: error });
    }
  }

  /** Where to read a file of the directory; null: it is missing. Errors: BACKUP_INVALID. */
  readonly locate = (path: string): string | null => {
    const file = this.files.get(path) ?? this.open(path);
    return file && pathOf(file.fd);
  };

  /** The same name in the directory that was opened, whatever its path leads to by now. */
  within(path: string): string {
    return join(pathOf(this.directory), basename(path));
  }

  /** A located qcow2 image. Its header is read once, since it could be rewritten after it was checked. Errors: BACKUP_INVALID. */
  layer(path: string): Qcow2Layer {
    return this.layers.getOrInsertComputed(path, () => new Qcow2Layer(this.locate(path)!, { name: path }));
  }

  /** Errors: BACKUP_INVALID if a file was written since it was opened. */
  requireUnchanged(): void {
    for (const [path, { fd, status }] of this.files) {
      const { size, mtimeMs } = fstatSync(fd);
      if (size !== status.size || mtimeMs !== status.mtimeMs)
        throw new FalconError('BACKUP_INVALID', `${path} was changed while it was read`);
    }
  }

  close(): void {
    for (const layer of this.layers.values()) layer.close();
    for (const { fd } of this.files.values()) closeSync(fd);
    closeSync(this.directory);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  private open(path: string): OpenFile | null {
    let fd: number;
    try {
      fd = openSync(this.within(path), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY);
    } catch (error) {
      const errno = errnoOf(error);
      if (errno === 'ENOENT') return null;
      const why =
        errno === 'ELOOP' ? 'is a symbolic link; use the file itself' : `cannot be opened (${errno})`;
      throw new FalconError('BACKUP_INVALID', `${path} ${why}`, { cause: error });
    }
    const file = { fd, status: fstatSync(fd) };
    if (!file.status.isFile()) {
      closeSync(fd);
      throw new FalconError('BACKUP_INVALID', `${path} is not a file`);
    }
    this.files.set(path, file);
    return file;
  }
}

function pathOf(fd: number): string {
  return `${realpathSync('/proc/self')}/fd/${fd}`;
}
