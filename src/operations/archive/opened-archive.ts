/**
 * The files of a backup in a directory that another user may change at any moment. Each is opened once, and never through a
 * symbolic link. Readers, child processes included, get a path below /proc that leads to the open file.
 */
import {
  closeSync,
  constants,
  fstatSync,
  mkdtempSync,
  openSync,
  readSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import type { Stats } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';

import type { ImageFormat } from '../../api/archive/manifest.js';
import type { ImageFile } from '../../import/qemu-image.js';
import { errnoOf, FalconError, messageOf } from '../../lib/errors.js';
import { sectorBytes } from '../../lib/file-kinds.js';

interface OpenFile {
  readonly fd: number;
  readonly status: Stats;
}

const { O_RDONLY, O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK, O_NOCTTY } = constants;

/** Fields of a qcow2 header, from QEMU's docs/interop/qcow2.txt. */
const qcow2 = {
  versionAt: 4,
  backingAt: 8,
  backingEnd: 20,
  incompatibleFeaturesAt: 72,
  externalDataFile: 4n,
} as const;

export class OpenedArchive {
  private readonly directory: number;
  private readonly files = new Map<string, OpenFile>();
  private scratch: string | null = null;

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

  /**
   * A located disk image, for qemu-img. A qcow2 header can name other files, and could be rewritten after it was checked. So
   * qemu-img reads a private copy of the first sector, which a VMDK descriptor joins to the rest. Errors: BACKUP_INVALID.
   */
  image(path: string, format: ImageFormat): ImageFile {
    const { fd, status } = this.files.get(path)!;
    if (format === 'raw') return { path: pathOf(fd), label: path, format };
    const header = Buffer.alloc(sectorBytes);
    readSync(fd, header, 0, sectorBytes, 0);
    if (hasDataFile(header))
      throw new FalconError('BACKUP_INVALID', `${path} is not a self-contained image: it has a data file`);
    // The caller gives the backing file. QEMU refuses one within a VMDK while the header names another.
    header.fill(0, qcow2.backingAt, qcow2.backingEnd);
    this.scratch ??= mkdtempSync(join(tmpdir(), 'falcon-restore-'));
    const descriptor = join(this.scratch, `${fd}.vmdk`);
    const lines = [
      '# Disk DescriptorFile',
      'version=1',
      'CID=0',
      'parentCID=ffffffff',
      'createType="monolithicFlat"',
      `RW 1 FLAT "${fd}.header" 0`,
      `RW ${Math.ceil(status.size / sectorBytes) - 1} FLAT "${pathOf(fd)}" 1`,
    ];
    writeFileSync(join(this.scratch, `${fd}.header`), header, { flag: 'wx' });
    writeFileSync(descriptor, `${lines.join('\n')}\n`);
    return { path: descriptor, label: path, format, container: 'vmdk' };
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
    for (const { fd } of this.files.values()) closeSync(fd);
    closeSync(this.directory);
    if (this.scratch !== null) rmSync(this.scratch, { recursive: true, force: true });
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

function hasDataFile(header: Buffer): boolean {
  const features = header.readBigUInt64BE(qcow2.incompatibleFeaturesAt);
  return header.readUInt32BE(qcow2.versionAt) > 2 && (features & qcow2.externalDataFile) !== 0n;
}
