/**
 * Evidence of how new a block device is. A device has no modification time and no room for a label, so its record keeps the
 * digests of pages that the guest has recently changed. A device that was rolled back to a snapshot lacks all of the newest.
 *
 * A page becomes a sample when it has changed between two rounds and is still the same in the next, which leaves out the pages
 * that a guest rewrites all the time. A sample that is overwritten is dropped in the next round.
 */
import { createHash } from 'node:crypto';
import { readSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';

import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';

export type Sample = readonly [offset: number, digest: string];

const pageBytes = 4096;

export function areSamples(value: unknown): value is readonly Sample[] {
  return (
    Array.isArray(value) &&
    value.every((one) => Array.isArray(one) && Number.isSafeInteger(one[0]) && typeof one[1] === 'string')
  );
}

export function holdsSample(file: number, [offset, digest]: Sample): boolean {
  const page = Buffer.alloc(pageBytes);
  readSync(file, page, 0, pageBytes, offset);
  return digestOf(page) === digest;
}

/** `samples`: newest first. Fewer than the bound prove nothing: the guest may have overwritten them since the last round. */
export function lacksNewest(file: number, samples: readonly Sample[]): boolean {
  const newest = samples.slice(0, bounds.deviceSamplesJudged);
  return newest.length === bounds.deviceSamplesJudged && !newest.some((one) => holdsSample(file, one));
}

export class DeviceSampler {
  private readonly path: string;
  /** By extent: its content in the last round. */
  private watched = new Map<number, Buffer>();
  private writtenBefore = new Set<number>();
  private candidates: readonly Sample[] = [];

  constructor(path: string) {
    this.path = path;
  }

  /** One round. `written`: the device's extents of 1 MiB that changed last. Returns the samples to record, newest first. */
  async next(samples: readonly Sample[], written: readonly number[]): Promise<readonly Sample[]> {
    const device = await open(this.path, 'r');
    try {
      const kept: Sample[] = [];
      for (const sample of [...this.candidates, ...samples]) {
        const [offset, digest] = sample;
        if (kept.some(([other]) => other === offset)) continue;
        if (digestOf(await read(device, offset, pageBytes)) === digest) kept.push(sample);
      }
      await this.compare(device, written);
      return kept.slice(0, bounds.deviceSamplesMax);
    } finally {
      await device.close();
    }
  }

  private async compare(device: FileHandle, written: readonly number[]): Promise<void> {
    const changed = new Map<number, Sample[]>();
    for (const [extent, before] of this.watched) {
      const pages = changedPages(extent, before, await read(device, extent * mebibyte, mebibyte));
      if (pages.length > 0) changed.set(extent, pages);
    }
    // From each extent in turn, so that the newest samples do not all belong to one file.
    this.candidates = Array.from({ length: bounds.deviceSamplesJudged }, (_, at) =>
      [...changed.values()].flatMap((pages) => pages.slice(at, at + 1)),
    ).flat();

    // Journals and logs are written round after round.
    const repeated = written.filter((extent) => this.writtenBefore.has(extent));
    const extents = [...new Set([...changed.keys(), ...repeated, ...written])];
    this.writtenBefore = new Set(written);
    this.watched = new Map();
    for (const extent of extents.slice(0, bounds.deviceExtentsWatched))
      this.watched.set(extent, await read(device, extent * mebibyte, mebibyte));
  }
}

function changedPages(extent: number, before: Buffer, now: Buffer): Sample[] {
  const pages: Sample[] = [];
  for (let at = 0; at < mebibyte && pages.length < bounds.deviceSamplesJudged; at += pageBytes) {
    const page = now.subarray(at, at + pageBytes);
    // An older state is likely to have zeros there, too.
    if (page.equals(before.subarray(at, at + pageBytes)) || page.every((byte) => byte === 0)) continue;
    pages.push([extent * mebibyte + at, digestOf(page)]);
  }
  return pages;
}

async function read(device: FileHandle, offset: number, bytes: number): Promise<Buffer> {
  return (await device.read(Buffer.alloc(bytes), 0, bytes, offset)).buffer;
}

function digestOf(page: Buffer): string {
  return createHash('sha256').update(page).digest('hex').slice(0, 16);
}
