/**
 * A point-in-time snapshot of a running guest's disks. For each disk an undo image in the replica's directory receives the old
 * contents of every cluster that the guest overwrites before it is released. qemu-nbd writes it, because
 * the guest's QEMU may open no files.
 */
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempDisposableSync,
  rmSync,
  statSync,
} from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { bounds } from '../../lib/bounds.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import { onExit } from '../../lib/on-exit.js';
import {
  addFilter,
  allowRelease,
  attachFilter,
  clusterBytes,
  detachFilter,
  filterCounts,
  type FilteredDisk,
  findDisks,
  type GuestDisk,
  type Range,
  releaseRange,
  removeFilters,
} from './archive-filter.js';
import { BackupTool, serveImage } from './archive-tool.js';
import { SnapshotFiles } from './snapshot-files.js';
import { QmpClient } from '../qemu/qmp.js';

export interface ArchiveSource {
  /** The replica's directory. */
  readonly directory: string;
  /** Of the guest's monitor. */
  readonly qmpSocket: string;
  /** User of the guest's QEMU; null: that of this process. */
  readonly user: number | null;
  readonly disks: readonly DiskPlace[];
}

/** Runs `attach`, which is the instant of the snapshot, with whatever has to happen just before and after. */
export type WhileStill = <T>(attach: () => Promise<T>) => Promise<T>;

const attemptsMax = 50;

/** The caller holds the replica's backup lock. */
export class ArchiveSnapshot {
  readonly files: SnapshotFiles;
  private readonly source: ArchiveSource;
  private readonly names: readonly string[];
  private readonly monitor: QmpClient;
  private servers: BackupTool[] = [];
  /** Empty before `begin` and after `end`. */
  private attached: readonly FilteredDisk[] = [];

  constructor(source: ArchiveSource) {
    this.source = source;
    this.names = source.disks.map(({ name }) => name);
    this.files = new SnapshotFiles(source.directory);
    this.monitor = new QmpClient(connect(source.qmpSocket), { requestMs: bounds.backupReplyMs });
  }

  /**
   * QEMU attaches one filter at a time. The snapshots are of one instant if no earlier disk was written until the last had its
   * filter; otherwise it starts over with the busy disks last. `whileStill` wraps each attempt. Errors: BACKUP_FAILED, those of QMP.
   */
  async begin(whileStill: WhileStill): Promise<readonly GuestDisk[]> {
    const { monitor } = this;
    await this.clear();
    const disks = await findDisks(monitor, this.names);
    let order = disks;
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      mkdirSync(this.files.directory, { mode: 0o700 });
      await this.requireRoom();
      const filtered: FilteredDisk[] = [];
      for (const disk of disks) filtered.push(await this.prepare(disk));
      await this.files.recordUsers(
        process.pid,
        this.servers.flatMap(({ pid }) => pid ?? []),
      );
      const [, counts] = await whileStill(() =>
        Promise.all([
          Promise.all(order.map((disk) => attachFilter(monitor, disk))),
          filterCounts(monitor, filtered),
        ]),
      );
      if (order.slice(0, -1).every(({ index }) => counts[index]!.written === 0)) {
        for (const disk of disks) await allowRelease(monitor, disk);
        this.attached = filtered;
        return disks;
      }
      order = order.toSorted((a, b) => counts[a.index]!.written - counts[b.index]!.written);
      await this.clear();
    }
    throw new FalconError('BACKUP_FAILED', 'the guest writes to several disks without a pause; try again');
  }

  /** The backup has read `range` of a disk, or does not need it. Errors: those of QMP. */
  release(disk: number, range: Range): Promise<void> {
    return releaseRange(this.monitor, disk, range);
  }

  /** Errors: BACKUP_FAILED if the snapshot is lost, or cannot be kept any longer; those of QMP. */
  async check(): Promise<void> {
    if (this.names.some((_name, disk) => !existsSync(this.files.undoImage(disk))))
      throw new FalconError('BACKUP_FAILED', 'the snapshot was removed; see falcon events');
    if (this.attached.length === 0) return;
    await this.requireRoom();
    if (this.servers.some(({ running }) => !running))
      throw new FalconError('BACKUP_FAILED', 'the snapshot is lost: qemu-nbd or the guest has exited');
    const counts = await filterCounts(this.monitor, this.attached);
    for (const [disk, { written, done }] of counts.entries()) if (written > done) throw this.lost(disk);
  }

  /** Closes the undo images, and proves that they hold every cluster that was overwritten before its release. Errors: as `check`. */
  async end(): Promise<void> {
    for (const disk of this.attached) await detachFilter(this.monitor, disk);
    const counts = await filterCounts(this.monitor, this.attached);
    this.attached = [];
    await removeFilters(this.monitor, this.names);
    for (const server of this.servers) await server.finish();
    for (const [disk, { written, done, copied }] of counts.entries())
      if (written !== done || copied !== (await allocatedBytes(this.files.undoImage(disk))))
        throw this.lost(disk);
  }

  /** Removes this snapshot, or a killed backup's. */
  async close(): Promise<void> {
    // A QEMU that has exited needs no cleaning, and one that hangs is cleaned by the next backup.
    await this.clear().catch(() => undefined);
    this.monitor.close();
  }

  private async requireRoom(): Promise<void> {
    const why = await this.files.whyNoRoom();
    if (why !== null) throw new FalconError('BACKUP_FAILED', why);
  }

  private lost(disk: number): FalconError {
    const causes = `it could not be written to ${this.source.directory}, or the guest zeroed too much at once`;
    return new FalconError('BACKUP_FAILED', `the snapshot of ${this.names[disk]} is lost: ${causes}`);
  }

  private async clear(): Promise<void> {
    for (const server of this.servers.splice(0)) server.kill();
    using _ = onExit(() => rmSync(this.files.directory, { recursive: true, force: true }));
    await removeFilters(this.monitor, this.names);
  }

  private async prepare(disk: GuestDisk): Promise<FilteredDisk> {
    const image = this.files.undoImage(disk.index);
    const layout = ['-f', 'qcow2', '-o', `cluster_size=${clusterBytes}`];
    await new BackupTool('qemu-img', ['create', '-q', ...layout, image, String(disk.bytes)]).finish();
    // Under systemd QEMU has a private /tmp, but it shares /dev/shm.
    using socketDirectory = mkdtempDisposableSync('/dev/shm/.falcon-backup-');
    const socket = join(socketDirectory.path, 'nbd');
    this.servers.push(await serveImage(image, socket, ['--cache=unsafe']));
    const { user } = this.source;
    chmodSync(socket, 0o600);
    if (user !== null) chownSync(socket, user, user);
    chmodSync(socketDirectory.path, 0o711);
    const discards = !statSync(this.source.disks[disk.index]!.path).isBlockDevice();
    return await addFilter(this.monitor, disk, { socket, discards });
  }
}

/** As `qemu-img map` lists it. */
export interface Extent {
  readonly start: number;
  readonly length: number;
  readonly present: boolean;
  readonly zero: boolean;
  readonly data: boolean;
  /** Of its data in the image file. */
  readonly offset?: number;
}

export async function mapImage(image: string, format: 'qcow2' | 'raw'): Promise<readonly Extent[]> {
  let json = '';
  await new BackupTool(
    'qemu-img',
    ['map', '--force-share', '-f', format, '--output=json', image],
    (text) => (json += text),
  ).finish();
  return JSON.parse(json) as readonly Extent[];
}

async function allocatedBytes(image: string): Promise<number> {
  const extents = await mapImage(image, 'qcow2');
  return extents.reduce((sum, { length, present }) => sum + (present ? length : 0), 0);
}
