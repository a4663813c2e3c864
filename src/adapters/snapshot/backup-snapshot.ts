/**
 * A point-in-time snapshot of a running guest's disks. For each disk an undo image in the replica's directory receives the old
 * contents of every cluster that the guest overwrites. qemu-nbd writes it, because the guest's QEMU may open no files.
 */
import { chmodSync, chownSync, mkdirSync, mkdtempSync, rmSync, statfsSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';

import { mebibyte } from '../../lib/disks.js';
import type { DiskPlace } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import {
  addFilter,
  attachFilter,
  clusterBytes,
  detachFilter,
  findDisks,
  removeFilters,
  writtenBytes,
} from './backup-filter.js';
import type { GuestDisk } from './backup-filter.js';
import { BackupTool, serveImage } from './backup-tool.js';
import { QmpClient } from '../qemu/qmp.js';

export interface BackupSource {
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
/** Undo images leave this much room for the log and the guest's disks. */
const spareMiB = 256;

/** Exists from before a backup touches QEMU until it has cleaned up. */
export function undoDirectory({ directory }: BackupSource): string {
  return join(directory, 'backup-undo');
}

/** The caller holds the replica's backup lock. */
export class BackupSnapshot {
  private readonly source: BackupSource;
  private readonly names: readonly string[];
  private readonly monitor: QmpClient;
  private servers: BackupTool[] = [];

  constructor(source: BackupSource) {
    this.source = source;
    this.names = source.disks.map(({ name }) => name);
    this.monitor = new QmpClient(connect(source.qmpSocket));
  }

  undoImage({ index }: GuestDisk): string {
    return join(undoDirectory(this.source), `${index}.qcow2`);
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
      mkdirSync(undoDirectory(this.source), { mode: 0o700 });
      this.check();
      for (const disk of disks) await this.prepare(disk);
      const [, written] = await whileStill(() =>
        Promise.all([
          Promise.all(order.map((disk) => attachFilter(monitor, disk))),
          writtenBytes(monitor, disks),
        ]),
      );
      if (order.slice(0, -1).every(({ index }) => written[index] === 0)) return disks;
      order = order.toSorted((a, b) => written[a.index]! - written[b.index]!);
      await this.clear();
    }
    throw new FalconError('BACKUP_FAILED', 'the guest writes to several disks without a pause; try again');
  }

  /** Errors: BACKUP_FAILED if the snapshot cannot be kept any longer. */
  check(): void {
    const { directory } = this.source;
    const { bavail, bsize } = statfsSync(directory);
    if (bavail * bsize < spareMiB * mebibyte)
      throw new FalconError(
        'BACKUP_FAILED',
        `${directory} has less than ${spareMiB} MiB free for the snapshot`,
      );
    if (this.servers.some(({ running }) => !running))
      throw new FalconError('BACKUP_FAILED', 'the snapshot is lost: qemu-nbd or the guest has exited');
  }

  /** Closes the undo images, and proves that they hold every overwritten cluster. Errors: BACKUP_FAILED, those of QMP. */
  async end(disks: readonly GuestDisk[]): Promise<void> {
    for (const disk of disks) await detachFilter(this.monitor, disk);
    const written = await writtenBytes(this.monitor, disks);
    await removeFilters(this.monitor, this.names);
    for (const server of this.servers) await server.finish();
    for (const disk of disks) {
      if ((await allocatedBytes(this.undoImage(disk))) !== written[disk.index])
        throw new FalconError(
          'BACKUP_FAILED',
          `the snapshot of ${disk.name} could not be written to ${this.source.directory}`,
        );
    }
  }

  /** Removes this snapshot, or a killed backup's. */
  async close(): Promise<void> {
    // A QEMU that has exited needs no cleaning, and one that hangs is cleaned by the next backup.
    await this.clear().catch(() => undefined);
    this.monitor.close();
  }

  private async clear(): Promise<void> {
    for (const server of this.servers.splice(0)) server.kill();
    try {
      await removeFilters(this.monitor, this.names);
    } finally {
      rmSync(undoDirectory(this.source), { recursive: true, force: true });
    }
  }

  private async prepare(disk: GuestDisk): Promise<void> {
    const image = this.undoImage(disk);
    const layout = ['-f', 'qcow2', '-o', `cluster_size=${clusterBytes}`];
    await new BackupTool('qemu-img', ['create', '-q', ...layout, image, String(disk.bytes)]).finish();
    // Under systemd QEMU has a private /tmp, but it shares /dev/shm.
    const meeting = mkdtempSync('/dev/shm/.falcon-backup-');
    const socket = join(meeting, 'nbd');
    try {
      this.servers.push(await serveImage(image, socket, ['--cache=unsafe']));
      const { user } = this.source;
      chmodSync(socket, 0o600);
      if (user !== null) chownSync(socket, user, user);
      chmodSync(meeting, 0o711);
      await addFilter(this.monitor, disk, socket);
    } finally {
      rmSync(meeting, { recursive: true, force: true });
    }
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
