/** Writes the files of a backup at any offset: raw ones directly, and zstd-compressed qcow2 images through qemu-nbd. */
import { open } from 'node:fs/promises';
import { basename } from 'node:path';

import { clusterBytes } from './archive-filter.js';
import { BackupTool } from './archive-tool.js';
import { NbdImage } from './nbd-image.js';
import { Qcow2Disk } from './qcow2-disk.js';

export interface ImageWriter {
  write(offset: number, bytes: Buffer): Promise<void>;
  zero(offset: number, length: number): Promise<void>;
  /** All is in the file then, and may not be fsynced. */
  finish(): Promise<void>;
  /** Also after `finish`. */
  release(): Promise<void>;
}

/** `path` is an empty file. */
export async function rawWriter(path: string, bytes: number): Promise<ImageWriter> {
  const handle = await open(path, 'r+');
  const write = async (offset: number, data: Buffer): Promise<void> => {
    for (let at = 0; at < data.length;)
      at += (await handle.write(data, at, data.length - at, offset + at)).bytesWritten;
  };
  await handle.truncate(bytes).catch(async (error: unknown) => {
    await handle.close();
    throw error;
  });
  return {
    write,
    zero: (offset, length) => write(offset, Buffer.alloc(length)),
    finish: () => handle.close(),
    release: () => handle.close(),
  };
}

/** The qcow2 image that shows wherever an overlay has nothing. Both end up in one directory. */
export interface Backing {
  readonly path: string;
  /** A read has failed. The overlay then stores the data without comparing it. */
  readonly onUnreadable: () => void;
}

/** `path` is an empty file. Clusters that equal those of `backing` are not stored. */
export async function qcow2Writer(
  path: string,
  bytes: number,
  backing: Backing | null,
): Promise<ImageWriter> {
  const layout = ['-f', 'qcow2', '-o', `cluster_size=${clusterBytes},compression_type=zstd`];
  await new BackupTool('qemu-img', ['create', '-q', ...layout, path, String(bytes)]).finish();
  const node = { file: { driver: 'qcow2', file: { driver: 'file', filename: path } } };
  return new Qcow2Writer(
    path,
    await NbdImage.open(`json:${JSON.stringify(node)}`, 'compress', writeOptions),
    backing,
  );
}

const writeOptions = ['--cache=writeback', '--discard=unmap'];
const zeroCluster = Buffer.alloc(clusterBytes);

type Action = 'skip' | 'zero' | 'write';

class Qcow2Writer implements ImageWriter {
  private readonly path: string;
  private image: NbdImage;
  private compresses = true;
  private readonly backing: Backing | null;
  private backingDisk: Qcow2Disk | null = null;
  /** A bit for each cluster that the image has. */
  private readonly stored: Uint8Array;

  constructor(path: string, image: NbdImage, backing: Backing | null) {
    this.path = path;
    this.image = image;
    this.backing = backing;
    this.stored = new Uint8Array(Math.ceil(image.bytes / clusterBytes / 8));
  }

  async write(offset: number, bytes: Buffer): Promise<void> {
    if (!isAligned(offset, bytes.length)) return this.writePadded(offset, bytes);
    const before = await this.readBacking(offset, bytes.length).catch(() => this.backing?.onUnreadable());
    const actions = Array.from({ length: bytes.length / clusterBytes }, (_, index): Action => {
      const at = index * clusterBytes;
      const [cluster, isStored] = [bytes.subarray(at, at + clusterBytes), this.has(offset + at)];
      if (!isStored && before?.subarray(at, at + clusterBytes).equals(cluster) === true) return 'skip';
      return cluster.equals(zeroCluster) ? 'zero' : 'write';
    });
    for (let first = 0, end = 1; first < actions.length; first = end++) {
      while (actions[end] === actions[first]) end++;
      const run = bytes.subarray(first * clusterBytes, end * clusterBytes);
      await this.apply(actions[first]!, offset + first * clusterBytes, run);
    }
  }

  async zero(offset: number, length: number): Promise<void> {
    if (!isAligned(offset, length)) return this.writePadded(offset, Buffer.alloc(length));
    await this.claim(offset, length);
    await this.image.zero(offset, length);
  }

  async finish(): Promise<void> {
    await this.image.close();
    // The checksum must not vouch for an inconsistent image.
    await new BackupTool('qemu-img', ['check', '-q', '-f', 'qcow2', this.path]).finish();
    if (this.backing === null) return;
    const headerOnly = ['rebase', '-u', '-f', 'qcow2', '-F', 'qcow2'];
    await new BackupTool('qemu-img', [...headerOnly, '-b', basename(this.backing.path), this.path]).finish();
  }

  async release(): Promise<void> {
    this.backingDisk?.close();
    await this.image.destroy();
  }

  private async apply(action: Action, offset: number, bytes: Buffer): Promise<void> {
    if (action === 'skip') return;
    await this.claim(offset, bytes.length);
    await (action === 'zero' ? this.image.zero(offset, bytes.length) : this.image.write(offset, bytes));
  }

  /**
   * Compression ends at the first cluster that is stored twice, which is in the stream's final rollback. QEMU
   * would keep appending compressed data to a cluster of the file that the overwrite has freed, even once
   * that holds other data.
   */
  private async claim(offset: number, length: number): Promise<void> {
    for (let at = offset; at < offset + length && this.compresses; at += clusterBytes) {
      if (!this.has(at)) continue;
      await this.image.close();
      this.image = await NbdImage.open(this.path, 'qcow2', writeOptions);
      this.compresses = false;
    }
    this.markStored(offset, length);
  }

  /** Completes the first and the last cluster with what the disk has there so far. */
  private async writePadded(offset: number, bytes: Buffer): Promise<void> {
    const start = offset - (offset % clusterBytes);
    const padded = Buffer.alloc(Math.ceil((offset + bytes.length - start) / clusterBytes) * clusterBytes);
    for (const at of [start, start + padded.length - clusterBytes]) {
      const edge = await (this.has(at)
        ? this.image.read(at, clusterBytes)
        : this.readBacking(at, clusterBytes));
      edge.copy(padded, at - start);
    }
    bytes.copy(padded, offset - start);
    await this.write(start, padded);
  }

  private async readBacking(offset: number, length: number): Promise<Buffer> {
    if (this.backing === null) return Buffer.alloc(length);
    this.backingDisk ??= Qcow2Disk.at(this.backing.path);
    return this.backingDisk.read({ start: offset, length });
  }

  private has(offset: number): boolean {
    const index = offset / clusterBytes;
    return (this.stored[index >>> 3]! & (1 << (index & 7))) !== 0;
  }

  private markStored(offset: number, length: number): void {
    for (let index = offset / clusterBytes; index < (offset + length) / clusterBytes; index++)
      this.stored[index >>> 3]! |= 1 << (index & 7);
  }
}

function isAligned(offset: number, length: number): boolean {
  return offset % clusterBytes === 0 && length % clusterBytes === 0;
}
