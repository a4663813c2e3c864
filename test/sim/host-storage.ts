/**
 * A simulated host's directory, with the VM's disk image and whatever the replica records about it.
 *
 * The first MiB of the image holds installed data that no guest writes. Each later MiB has a page of records and a
 * page of scratch data; the rest is holes.
 */
import {
  closeSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';

import { type DiskPlace, mebibyte } from '../../src/lib/disks.js';
import { nodeFile } from '../../src/state/node-files.js';

export const pageBytes = 4096;
export const pagesAMiB = mebibyte / pageBytes;
const slotBytes = 16;
const pageNumberBytes = 4;
export const slotsAPage = pageBytes / slotBytes;
export const firstDiskMiB = 5;
/** More than the memory and all other pages together, so a round of so many pages has read the installed data. */
export const installedPages = 96;

export function recordSlot(mib: number, index: number): number {
  return (mib * mebibyte) / slotBytes + index;
}

export function scratchSlot(mib: number, index: number): number {
  return recordSlot(mib, slotsAPage + index);
}

/** Splits what NativeSimulation.readImage returns, by page number. */
export function pagesOf(image: Buffer): Map<number, Buffer> {
  const pages = new Map<number, Buffer>();
  for (let at = pageNumberBytes; at < image.length; at += pageNumberBytes + pageBytes)
    pages.set(image.readUInt32LE(at - pageNumberBytes), image.subarray(at, at + pageBytes));
  return pages;
}

export function valueAt(pages: ReadonlyMap<number, Buffer>, slot: number): number {
  return pages.get(Math.floor(slot / slotsAPage))?.readUInt32LE((slot % slotsAPage) * slotBytes) ?? 0;
}

export class HostStorage {
  readonly directory: string;
  readonly imagePath: string;
  /** The disk's size in this host's configuration. */
  bytes = firstDiskMiB * mebibyte;
  private readonly hasImage: boolean;

  constructor(directory: string, hasImage: boolean) {
    this.directory = directory;
    this.imagePath = join(directory, 'data.raw');
    this.hasImage = hasImage;
    mkdirSync(directory);
  }

  get places(): DiskPlace[] {
    if (!this.hasImage) return [];
    const beside = join(this.directory, 'data.copy');
    return [{ name: 'data', path: this.imagePath, beside, bytes: this.bytes, bus: 'virtio-blk' }];
  }

  /** Writes the image of a freshly installed VM. Each `fill` is another VM. */
  install(fill: number): void {
    this.writeImage(new Map([[0, Buffer.alloc(installedPages * pageBytes, fill)]]));
  }

  /** Overwrites an existing image in place, as `cp` does. */
  writeImage(pages: ReadonlyMap<number, Buffer>): void {
    const file = openSync(this.imagePath, 'w', 0o600);
    try {
      ftruncateSync(file, this.bytes);
      for (const [page, content] of pages) writeSync(file, content, 0, content.length, page * pageBytes);
    } finally {
      closeSync(file);
    }
    this.noticeForeignWrite();
  }

  /** Every file but the image, by path. */
  readMetadata(): Map<string, Buffer> {
    const paths = readdirSync(this.directory).map((name) => join(this.directory, name));
    const files = paths.filter((path) => path !== this.imagePath && statSync(path).isFile());
    return new Map(files.map((path) => [path, readFileSync(path)]));
  }

  writeMetadata(files: ReadonlyMap<string, Buffer>): void {
    for (const path of this.readMetadata().keys()) rmSync(path);
    for (const [path, content] of files) writeFileSync(path, content);
    this.noticeForeignWrite();
  }

  /** A replica sees it by the image's times, which are those of no simulated clock. */
  private noticeForeignWrite(): void {
    rmSync(nodeFile(this.directory, 'diskHistory'), { force: true });
  }

  /** A new host, whose configuration has a disk of `bytes`. */
  erase(bytes: number): void {
    this.bytes = bytes;
    rmSync(this.directory, { recursive: true });
    mkdirSync(this.directory);
  }
}
