/**
 * Sends the disks of a replica as a backup stream (backup-stream.ts). Those of a running guest are read while it writes to them, and
 * the snapshot's undo images then roll the result back to the instant at which it began.
 *
 * The guest's QEMU never touches the target. Each checkpoint drains all of QEMU's I/O, so a block job with a slow target would stall the VM.
 */
import { statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import type { Writable } from 'node:stream';

import { asBackupError } from './disk-backup.js';
import { clusterBytes } from './backup-filter.js';
import { BackupSnapshot, mapImage } from './backup-snapshot.js';
import type { BackupSource, WhileStill } from './backup-snapshot.js';
import { BackupSender } from './backup-stream.js';
import type { Range } from './backup-stream.js';
import { watchEveryMs } from './backup-tool.js';
import { sleep } from '../../lib/time.js';

/** A file beside the disks: its path, or its contents. null: the receiver's newest point has it. */
export type Attachment = string | Buffer | null;

export interface SendPlan {
  readonly description: unknown;
  readonly attachments: readonly Attachment[];
  /** For each disk what may differ from the receiver's newest point, in whole MiB and ascending order. Absent: all is sent. */
  readonly changes?: readonly (readonly Range[])[];
}

export interface SendOptions {
  /** No guest runs, so there is no snapshot. */
  readonly stopped?: boolean;
  readonly whileStill?: WhileStill;
  /** Called just after the snapshot, with the size of each disk. */
  readonly plan: (sizes: readonly number[]) => Promise<SendPlan>;
  /** Throws to abort, as it must if anything but the guest has written to the disks. */
  readonly checkSource: () => Promise<void>;
}

/** The caller holds `lockBackup`. Errors: BACKUP_FAILED, those of QMP and of the callbacks. */
export async function sendBackup(source: BackupSource, sink: Writable, options: SendOptions): Promise<void> {
  const { stopped = false, whileStill = (attach) => attach(), checkSource } = options;
  const snapshot = stopped ? null : new BackupSnapshot(source);
  const sender = new BackupSender(sink);
  try {
    const filtered = await (snapshot?.begin(whileStill) ?? whileStill(() => Promise.resolve(null)));
    const sizes = (filtered ?? source.disks).map(({ bytes }) => bytes);
    const plan = await options.plan(sizes);
    await checkSource();
    const watch = (): Promise<void> => checkSource().then(() => snapshot?.check());
    await whileWatched((checkAborted) => sendDisks(sender, source, { ...plan, sizes }, checkAborted), watch);
    await checkSource();
    if (snapshot !== null && filtered !== null) {
      await snapshot.end(filtered);
      for (const disk of filtered) await sendUndo(sender, snapshot.undoImage(disk), disk.index);
    }
    for (const [index, one] of plan.attachments.entries())
      if (one !== null) await sendAttachment(sender, sizes.length + index, one);
    await sender.end();
  } catch (error) {
    throw asBackupError(error);
  } finally {
    await snapshot?.close();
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
async function sendDisks(
  sender: BackupSender,
  { disks }: BackupSource,
  { description, attachments, changes, sizes }: SendPlan & { readonly sizes: readonly number[] },
  onChunk: () => void,
): Promise<void> {
  const wanted = changes ?? sizes.map((length) => [{ start: 0, length }]);
  const pieces: Piece[][] = [];
  for (const [index, { path }] of disks.entries()) pieces.push(piecesOf(wanted[index]!, await dataOf(path)));
  await sender.begin({
    description,
    sizes: [...sizes, ...attachments.map((one) => (one === null ? 0 : sizeOf(one)))],
    readBytes: pieces.flat().reduce((sum, { data, length }) => sum + (data ? length : 0), 0),
    incremental: changes !== undefined,
    kept: attachments.flatMap((one, index) => (one === null ? [sizes.length + index] : [])),
  });
  const fresh = changes === undefined;
  for (const [index, { path }] of disks.entries()) {
    await withFile(path, async (handle) => {
      for (const piece of pieces[index]!) {
        if (piece.data) await sender.copy(index, piece, { handle, offset: piece.start, fresh }, onChunk);
        else if (!fresh) await sender.zero(index, piece);
      }
    });
  }
}

interface Piece extends Range {
  /** false: a hole. */
  readonly data: boolean;
}

/** In whole clusters: an overlay is written without its backing file, and could not complete a part of one. */
async function dataOf(path: string): Promise<Range[]> {
  return (await mapImage(path, 'raw'))
    .filter(({ data }) => data)
    .map(({ start, length }) => {
      const first = Math.floor(start / clusterBytes) * clusterBytes;
      return { start: first, length: Math.ceil((start + length) / clusterBytes) * clusterBytes - first };
    });
}

/** Divides `wanted` into what `data` covers, and the rest. Both are in ascending order. */
function piecesOf(wanted: readonly Range[], data: readonly Range[]): Piece[] {
  const pieces: Piece[] = [];
  let next = 0;
  for (const { start, length } of wanted) {
    for (let at = start; at < start + length;) {
      while (next < data.length && data[next]!.start + data[next]!.length <= at) next++;
      const { start: from, length: bytes } = data[next] ?? { start: Infinity, length: 0 };
      const until = Math.min(from <= at ? from + bytes : from, start + length);
      pieces.push({ start: at, length: until - at, data: from <= at });
      at = until;
    }
  }
  return pieces;
}

async function sendUndo(sender: BackupSender, image: string, index: number): Promise<void> {
  const extents = (await mapImage(image, 'qcow2')).filter(({ present }) => present);
  await withFile(image, async (handle) => {
    for (const extent of extents) {
      if (extent.zero) await sender.zero(index, extent);
      else if (extent.offset === undefined) throw new Error(`${image} has a cluster without an offset`);
      else await sender.copy(index, extent, { handle, offset: extent.offset, fresh: false });
    }
  });
}

function sendAttachment(
  sender: BackupSender,
  file: number,
  attachment: NonNullable<Attachment>,
): Promise<void> {
  if (typeof attachment !== 'string') return sender.put(file, attachment);
  const range = { start: 0, length: sizeOf(attachment) };
  return withFile(attachment, (handle) => sender.copy(file, range, { handle, offset: 0, fresh: true }));
}

function sizeOf(attachment: NonNullable<Attachment>): number {
  return typeof attachment === 'string' ? statSync(attachment).size : attachment.length;
}

async function withFile(path: string, work: (handle: FileHandle) => Promise<void>): Promise<void> {
  const handle = await open(path, 'r');
  await work(handle).finally(() => handle.close());
}
