/** Proves that volumes complete requests and have room, off the event loop. */
import { randomBytes } from 'node:crypto';
import { constants, existsSync, realpathSync, statSync } from 'node:fs';
import { type FileHandle, open, statfs, unlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import type { DiskPlace } from '../../lib/disks.js';
import { errnoOf } from '../../lib/errors.js';
import type { VolumeProbes, VolumeState } from '../../ports/volumes.js';

declare const WebAssembly: { Memory: new (size: { initial: number }) => { buffer: ArrayBuffer } };

const blockBytes = 4096;

interface Probe {
  /** Resolves to the free bytes. */
  run(): Promise<number>;
  close(): Promise<void>;
}

/** Opens a file at its first use, and again after that has failed. */
class LazyFile {
  private readonly openFile: () => Promise<FileHandle>;
  private file: Promise<FileHandle> | null = null;
  private isClosed = false;

  constructor(openFile: () => Promise<FileHandle>) {
    this.openFile = openFile;
  }

  async get(): Promise<FileHandle> {
    if (this.isClosed) throw new Error('the probe is closed');
    this.file ??= this.openFile().catch((error: unknown) => {
      this.file = null;
      throw error;
    });
    return this.file;
  }

  /** Also closes a file that is still being opened. */
  async close(): Promise<void> {
    this.isClosed = true;
    await (await this.file)?.close();
  }
}

async function openUnnamed(directory: string): Promise<FileHandle> {
  const path = join(directory, `.falcon-probe-${randomBytes(4).toString('hex')}`);
  const file = await open(path, 'wx', 0o600);
  await unlink(path).catch(async (error: unknown) => {
    await file.close();
    throw error;
  });
  return file;
}

/** Overwrites one block of a file without a name, so that no crash leaves anything behind. */
class FileSystemProbe implements Probe {
  private readonly directory: string;
  private readonly file = new LazyFile(() => openUnnamed(this.directory));
  private running: Promise<number> | null = null;

  constructor(directory: string) {
    this.directory = directory;
  }

  /** The log and the images share one write if they share the file system. */
  run(): Promise<number> {
    return (this.running ??= this.write().finally(() => (this.running = null)));
  }

  close(): Promise<void> {
    return this.file.close();
  }

  private async write(): Promise<number> {
    const file = await this.file.get();
    await file.write(randomBytes(blockBytes), 0, blockBytes, 0);
    await file.datasync();
    const { bavail, bsize } = await statfs(this.directory);
    return bavail * bsize;
  }
}

/** Every block of a device is the guest's, so the probe reads, past the page cache. */
class DeviceProbe implements Probe {
  private readonly path: string;
  /** O_DIRECT needs aligned memory, which no Buffer is known to be. */
  private readonly block = new Uint8Array(new WebAssembly.Memory({ initial: 1 }).buffer, 0, blockBytes);
  private readonly file = new LazyFile(() => open(this.path, constants.O_RDONLY | constants.O_DIRECT));

  constructor(path: string) {
    this.path = path;
  }

  async run(): Promise<number> {
    const file = await this.file.get();
    await file.read(this.block, 0, blockBytes, 0);
    return Infinity;
  }

  close(): Promise<void> {
    return this.file.close();
  }
}

export interface Volumes {
  readonly logDirectories: readonly string[];
  readonly disks: readonly DiskPlace[];
}

export class HostVolumes implements VolumeProbes {
  private readonly probes = new Map<string, Probe>();
  private readonly ofLog: readonly Probe[];
  private readonly ofImages: readonly Probe[];

  /** The images exist. */
  constructor({ logDirectories, disks }: Volumes) {
    const places = disks.flatMap(({ path, beside }) => [
      statSync(path).isBlockDevice() ? path : dirname(realpathSync(path)),
      dirname(beside),
    ]);
    this.ofLog = logDirectories.map((path) => this.probeOf(path));
    this.ofImages = places.filter((path) => existsSync(path)).map((path) => this.probeOf(path));
  }

  log(): Promise<VolumeState> {
    return stateOf(this.ofLog);
  }

  images(): Promise<VolumeState> {
    return stateOf(this.ofImages);
  }

  /** Does not wait: a volume may hang. */
  close(): void {
    for (const probe of this.probes.values()) void probe.close().catch(() => undefined);
  }

  private probeOf(path: string): Probe {
    const status = statSync(path);
    const key = status.isBlockDevice() ? path : String(status.dev);
    if (!this.probes.has(key))
      this.probes.set(key, status.isBlockDevice() ? new DeviceProbe(path) : new FileSystemProbe(path));
    return this.probes.get(key)!;
  }
}

async function stateOf(probes: readonly Probe[]): Promise<VolumeState> {
  try {
    const free = await Promise.all([...new Set(probes)].map((probe) => probe.run()));
    return free.every((bytes) => bytes >= bounds.volumeReserveBytes) ? 'ok' : 'full';
  } catch (error) {
    return errnoOf(error) === 'ENOSPC' || errnoOf(error) === 'EDQUOT' ? 'full' : 'failed';
  }
}
