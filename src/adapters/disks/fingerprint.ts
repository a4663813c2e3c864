/**
 * Takes and checks the fingerprint of a disk image, for all records of a member's disks (disk-identity.ts,
 * crash-record.ts). A raw image has no room for a label.
 *
 * A file is known by its inode and times. A block device has no times, so it is known by its id and by digests of
 * what the guest has written last. A device that was rolled back to a snapshot lacks the newest of those.
 */
import { createHash, subtle } from 'node:crypto';
import { type BigIntStats, readFileSync, readSync, statSync } from 'node:fs';
import { type FileHandle, open, stat } from 'node:fs/promises';

import { bounds } from '../../lib/bounds.js';
import { type DiskPlace, mebibyte } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import { openFile } from '../../lib/open-file.js';
import type { FileState } from '../../ports/disk-notes.js';
import type { Fingerprint, Sample } from '../../state/disk-schemas.js';
import type { DiskHistory } from '../../wire/disk-history.js';
import { deviceNumber } from '../host/host-devices.js';

/** What is known of the last writes of this member and its guest to the images. */
export interface LastWrites {
  /** No daemon has run after this time, and so no guest that ends with its daemon. */
  readonly untilMs: number;
  /** Absent: no guest has outlived its daemon. */
  readonly orphan?: OrphanWrites | undefined;
}

export interface OrphanWrites {
  /** As of its pause; null: it may have written at any time. */
  readonly files: readonly FileState[] | null;
  /** It was the primary's, so no daemon has written checkpoints to its images since. */
  readonly isOnlyWriter: boolean;
}

/** Any part of a fingerprint that a record has. */
export interface Expected extends Partial<Fingerprint> {
  readonly modifiedMs: number;
  /** Extents of a block device that have not been written since. */
  readonly extents?: readonly Sample[];
}

export type ImageChange = 'replaced' | 'rolled back' | 'edited';

const pageBytes = 4096;

/** `before`: an earlier fingerprint. A device keeps those of its samples that it still holds. */
export function takeFingerprint({ name, path }: DiskPlace, before?: Fingerprint): Fingerprint {
  const status = statSync(path, { bigint: true });
  if (status.isFile()) return { name, id: fileId(status), modifiedMs: Number(status.mtimeMs) };
  const samples = withImage(path, (file) => (before?.samples ?? []).filter((one) => holdsPage(file, one)));
  return { name, id: deviceId(status.rdev), modifiedMs: 0, samples };
}

/** Off the event loop: on NFS, stat first writes the file's dirty pages back. */
export async function withPresentTime(before: Fingerprint, path: string): Promise<Fingerprint> {
  const status = await stat(path, { bigint: true });
  const same = status.isFile() && isSameId(fileId(status), before.id);
  return same ? { ...before, modifiedMs: Number(status.mtimeMs) } : before;
}

/** For an image that was in use after `before` was taken. null: only its guest has changed it. Errors: DISK_FAILED. */
export function changeSince(disk: DiskPlace, before: Expected, writes: LastWrites): ImageChange | null {
  const status = statSync(disk.path);
  if (before.id !== undefined && !isSameId(takeFingerprint(disk).id, before.id)) return 'replaced';
  const isOlder = status.isFile()
    ? status.mtimeMs < before.modifiedMs
    : withImage(disk.path, (file) => lacksSamples(file, before));
  if (isOlder) return 'rolled back';
  return isEdited(disk, writes) ? 'edited' : null;
}

/** For an image that has not been used since `before`. A file keeps its time when it is moved. */
export function isUntouched(disk: DiskPlace, before: Fingerprint): boolean {
  const now = takeFingerprint(disk);
  return now.modifiedMs === before.modifiedMs && (now.modifiedMs > 0 || isSameId(now.id, before.id));
}

/** Whether a file was written after all of its rightful writers had stopped. */
export function isEdited({ path, bytes }: DiskPlace, { untilMs, orphan }: LastWrites): boolean {
  const status = statSync(path, { bigint: true });
  if (!status.isFile() || orphan?.files === null) return false;
  const paused = orphan?.files.filter(({ inode }) => inode === status.ino) ?? [];
  if (paused.some(({ modifiedNs }) => modifiedNs === status.mtimeNs)) return false;
  // A daemon has given it the size of the configuration.
  if (paused.some((file) => file.bytes !== status.size) && status.size === BigInt(bytes)) return false;
  return (paused.length > 0 && orphan?.isOnlyWriter === true) || Number(status.ctimeMs) > untilMs;
}

/** Without the device number, which may change with a reboot. */
export function fileId({ ino, birthtimeNs }: BigIntStats): string {
  return `${ino}@${birthtimeNs}`;
}

/**
 * For ids of files and of devices. A birth time of 0 is unknown and matches any, since it depends on the kernel: the NFS
 * client reports one only from Linux 6.17 on.
 */
export function isSameId(one: string, other: string): boolean {
  const [a, b] = [one, other].map((id) => /^(\d+)@(-?\d+)$/.exec(id));
  if (a == null || b == null) return one === other;
  return a[1] === b[1] && (a[2] === b[2] || a[2] === '0' || b[2] === '0');
}

/** Errors: DISK_FAILED. */
export function withImage<Result>(path: string, work: (file: number) => Result): Result {
  try {
    using file = openFile(path, 'r');
    return work(file.fd);
  } catch (error) {
    throw new FalconError('DISK_FAILED', `${path}: ${messageOf(error)}`, { cause: error });
  }
}

// ---- extents, chosen by the disks' history

/**
 * The digest of stopped disks: of each one's first extent, where another disk differs, and of the extents that
 * changed last, where an older one does. Every release must choose the same ones.
 */
export function digestOfNewest(disks: readonly DiskPlace[], { sizes, runs }: DiskHistory): string {
  const most = bounds.diskSampleExtents;
  const newest = runs.toSorted((a, b) => b[2] - a[2]).slice(0, most);
  const extents = newest
    .flatMap(([first, count]) => Array.from({ length: Math.min(count, most) }, (_, at) => first + at))
    .slice(0, most);
  const hash = createHash('sha256');
  for (const [index, { path }] of disks.entries()) {
    const first = firstExtentOf(sizes, index);
    const own = extents.map((one) => one - first).filter((one) => one > 0 && one < (sizes[index] ?? 0));
    withImage(path, (file) => {
      for (const extent of [0, ...own]) hash.update(readAt(file, extent * mebibyte, mebibyte));
    });
  }
  return hash.digest('hex');
}

/**
 * Samples a device that is in use: its first extent, and one of each of its newest generations. Some of those will
 * not be written again for a while.
 */
export async function sampleExtents(
  path: string,
  { sizes, runs }: DiskHistory,
  disk: number,
): Promise<Sample[]> {
  const [start, end] = [firstExtentOf(sizes, disk), firstExtentOf(sizes, disk + 1)];
  const byStamp = new Map<number, number>();
  for (const [first, count, stamp] of runs)
    if (first < end && first + count > start) byStamp.set(stamp, Math.max(first, start) - start);
  const stamps = Float64Array.from(byStamp.keys()).sort().reverse();
  // The steps grow, so that some samples are older than the write intents, however many generations those span.
  const ranks = Array.from(
    { length: bounds.diskSampleExtents },
    (_unused, at) => Math.floor(1.5 ** at) + at - 1,
  );
  const extents = ranks.filter((rank) => rank < stamps.length).map((rank) => byStamp.get(stamps[rank]!)!);
  await using device = await open(path, 'r');
  const samples: Sample[] = [];
  for (const extent of new Set([0, ...extents])) {
    const digest = await subtle.digest('SHA-256', await read(device, extent * mebibyte, mebibyte));
    samples.push([extent, Buffer.from(digest).toString('hex')]);
  }
  return samples;
}

/** Extents are numbered through all disks. */
export function firstExtentOf(sizes: readonly number[], disk: number): number {
  return sizes.slice(0, disk).reduce((sum, size) => sum + size, 0);
}

// ---- pages, chosen by watching a device

/**
 * A page becomes a sample when it has changed between two rounds and is still the same in the next, which leaves out
 * the pages that a guest rewrites all the time. A sample that is overwritten is dropped in the next round.
 */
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
    await using device = await open(this.path, 'r');
    const kept: Sample[] = [];
    for (const sample of [...this.candidates, ...samples]) {
      const [offset, digest] = sample;
      if (kept.some(([other]) => other === offset)) continue;
      if (pageDigest(await read(device, offset, pageBytes)) === digest) kept.push(sample);
    }
    await this.compare(device, written);
    return kept.slice(0, bounds.deviceSamplesMax);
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
    pages.push([extent * mebibyte + at, pageDigest(page)]);
  }
  return pages;
}

// ---- reading

/** Fewer pages than the bound prove nothing: the guest may have overwritten them since the last round. */
function lacksSamples(file: number, { samples = [], extents = [] }: Expected): boolean {
  const newest = samples.slice(0, bounds.deviceSamplesJudged);
  if (newest.length === bounds.deviceSamplesJudged && !newest.some((one) => holdsPage(file, one)))
    return true;
  return extents.some(([extent, digest]) => sha256(readAt(file, extent * mebibyte, mebibyte)) !== digest);
}

function holdsPage(file: number, [offset, digest]: Sample): boolean {
  return pageDigest(readAt(file, offset, pageBytes)) === digest;
}

/** One for all reads. A stop or start reads tens of extents, whose buffers would stay until a full garbage collection. */
const readBuffer = Buffer.allocUnsafeSlow(mebibyte);

/** The result is valid until the next call. */
function readAt(file: number, offset: number, length: number): Buffer {
  return readBuffer.subarray(0, readSync(file, readBuffer, 0, length, offset));
}

async function read(device: FileHandle, offset: number, bytes: number): Promise<Buffer<ArrayBuffer>> {
  return (await device.read(Buffer.alloc(bytes), 0, bytes, offset)).buffer;
}

function sha256(bytes: Buffer): string {
  return createHash('sha256').update(bytes).digest('hex');
}

function pageDigest(page: Buffer): string {
  return sha256(page).slice(0, 16);
}

function deviceId(device: bigint): string {
  for (const name of ['dm/uuid', 'md/uuid', 'wwid', 'device/wwid', 'loop/backing_file']) {
    try {
      return readFileSync(`/sys/dev/block/${deviceNumber(device)}/${name}`, 'utf8').trim();
    } catch {
      // Each kind of device has at most one of them.
    }
  }
  return '';
}
