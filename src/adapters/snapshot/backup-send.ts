/** Sends a snapshot of a running guest's disks as a backup stream (backup-stream.ts). */
import { statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import type { Writable } from 'node:stream';

import { asBackupError } from './disk-backup.js';
import type { GuestDisk } from './backup-filter.js';
import { BackupSnapshot, mapImage } from './backup-snapshot.js';
import type { BackupSource } from './backup-snapshot.js';
import { BackupSender } from './backup-stream.js';
import { watchEveryMs } from './backup-tool.js';
import { sleep } from '../../lib/time.js';

/** A file beside the disks: its path, or its contents. */
export type Attachment = string | Buffer;

export interface SendOptions {
  /** Called at the instant of the snapshot, with the size of each disk. */
  readonly atSnapshot: (sizes: readonly number[]) => {
    readonly description: unknown;
    readonly attachments: readonly Attachment[];
  };
  /** Throws to abort, as it must if anything but the guest has written to the disks. */
  readonly checkSource: () => Promise<void>;
}

/** The caller holds `lockBackup`. Errors: BACKUP_FAILED, those of QMP and of the callbacks. */
export async function sendBackup(source: BackupSource, sink: Writable, options: SendOptions): Promise<void> {
  const snapshot = new BackupSnapshot(source);
  const sender = new BackupSender(sink);
  try {
    const disks = await snapshot.begin();
    const sizes = disks.map(({ bytes }) => bytes);
    const { description, attachments } = options.atSnapshot(sizes);
    await options.checkSource();
    await whileWatched(
      async (checkAborted) => {
        await sender.begin(description, [...sizes, ...attachments.map(sizeOf)]);
        for (const disk of disks) await sendDisk(sender, source, disk, checkAborted);
      },
      async () => {
        await options.checkSource();
        snapshot.check();
      },
    );
    await options.checkSource();
    await snapshot.end(disks);
    for (const disk of disks) await sendUndo(sender, snapshot.undoImage(disk), disk);
    for (const [index, one] of attachments.entries()) await sendAttachment(sender, disks.length + index, one);
    await sender.end();
  } catch (error) {
    throw asBackupError(error);
  } finally {
    await snapshot.close();
  }
}

/** The undo images grow while the receiver stalls, so the watch cannot wait for `work`. */
async function whileWatched(
  work: (checkAborted: () => void) => Promise<void>,
  watch: () => Promise<void>,
): Promise<void> {
  let aborted = false;
  const done = work(() => {
    if (aborted) throw new Error('aborted');
  }).then(() => true);
  try {
    while ((await Promise.race([done, sleep(watchEveryMs)])) !== true) await watch();
  } finally {
    aborted = true;
  }
}

/** A hole that the guest fills meanwhile was a hole in the snapshot, and one that it makes is in the undo image. */
async function sendDisk(
  sender: BackupSender,
  source: BackupSource,
  { index, bytes }: GuestDisk,
  onChunk: () => void,
): Promise<void> {
  const { path } = source.disks[index]!;
  const extents = (await mapImage(path, 'raw')).filter(({ data, start }) => data && start < bytes);
  await withFile(path, async (handle) => {
    for (const { start, length } of extents) {
      const range = { start, length: Math.min(length, bytes - start) };
      await sender.copy(index, range, { handle, offset: start, fresh: true }, onChunk);
    }
  });
}

async function sendUndo(sender: BackupSender, image: string, { index }: GuestDisk): Promise<void> {
  const extents = (await mapImage(image, 'qcow2')).filter(({ present }) => present);
  await withFile(image, async (handle) => {
    for (const extent of extents) {
      if (extent.zero) await sender.zero(index, extent);
      else if (extent.offset === undefined) throw new Error(`${image} has a cluster without an offset`);
      else await sender.copy(index, extent, { handle, offset: extent.offset, fresh: false });
    }
  });
}

function sendAttachment(sender: BackupSender, file: number, attachment: Attachment): Promise<void> {
  if (typeof attachment !== 'string') return sender.put(file, attachment);
  const range = { start: 0, length: sizeOf(attachment) };
  return withFile(attachment, (handle) => sender.copy(file, range, { handle, offset: 0, fresh: true }));
}

function sizeOf(attachment: Attachment): number {
  return typeof attachment === 'string' ? statSync(attachment).size : attachment.length;
}

async function withFile(path: string, work: (handle: FileHandle) => Promise<void>): Promise<void> {
  const handle = await open(path, 'r');
  await work(handle).finally(() => handle.close());
}
