/** Copies a point into another repository, as a backup stream. The copy builds on the newest point there if it can. */
import type { Writable } from 'node:stream';

import type { Range } from '../../adapters/archive/archive-filter.js';
import { BackupSender } from '../../adapters/archive/archive-stream.js';
import { chunksOf } from '../../adapters/archive/ranges.js';
import { type DiskHistory, extentsBetween, unknownHistory } from '../../guest/disk-changes.js';
import type { DiskOrigin } from '../../guest/schedule.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { onExitAsync } from '../../lib/on-exit.js';
import { formatBytes } from '../../lib/units.js';
import { pump } from './archive-store.js';
import type { RepositoryPlace } from './point-commands.js';
import { pointChunkBytes, type PointReader, sizeOfFile } from './point-reader.js';
import { openTarget } from './repository-link.js';
import { addPoint, type Base } from './repository.js';
import type { Context } from './verifier.js';

type PointHistory = DiskHistory & DiskOrigin;

/** The copy has the point's `createdAt`, and no label. `neededBytes`: the room that it needs at least. Errors: BACKUP_FAILED, those of PointReader and of addPoint. */
export async function copyPoint(
  point: PointReader,
  { target, host }: RepositoryPlace,
  context: Context,
  interrupt: Interrupt,
  neededBytes = 0,
): Promise<void> {
  const order = { cluster: point.manifest.cluster, id: null, full: false, retention: null };
  await addPoint(
    () => openTarget({ ...target, host }, order, context, interrupt),
    async ({ base, receive, freeBytes }) => {
      if ((freeBytes ?? Infinity) < neededBytes)
        throw new FalconError(
          'BACKUP_FAILED',
          `${formatBytes(freeBytes!)} is free, and the copy needs ${formatBytes(neededBytes)}`,
        );
      return pump((sink) => sendPoint(point, sink, base), receive);
    },
    context.warn,
  );
}

async function sendPoint(point: PointReader, sink: Writable, base: Base | null): Promise<void> {
  const { manifest } = point;
  const { files, vm } = manifest;
  const history = (await point.history()) ?? unknownHistory(vm.disks.map(({ sizeMiB }) => sizeMiB));
  const historyFile = Buffer.from(JSON.stringify(history));
  const changes = base && changesFrom(base, point, history);
  const isKept = (file: number): boolean =>
    file >= vm.disks.length &&
    base?.files.some(
      ({ suffix, sha256 }) => suffix === files[file]!.suffix && sha256 === files[file]!.sha256,
    ) === true;
  const sizes = files.map((_file, index) => (isKept(index) ? 0 : sizeOfFile(manifest, index)));
  const sender = new BackupSender(sink);
  await sender.begin({
    // The receiver takes the description, and ignores the rest.
    description: manifest,
    sizes: [...sizes, historyFile.length],
    incremental: changes !== null,
    kept: [...files.keys()].filter(isKept),
  });
  for (const [file, length] of sizes.entries()) {
    const changed = changes?.[file];
    for await (const [chunk, bytes] of wholeChunks(point, file, changed ?? [{ start: 0, length }])) {
      if (bytes !== null) await sender.put(file, bytes, chunk.start);
      else if (changed !== undefined) await sender.zero(file, chunk);
    }
  }
  await sender.put(files.length, historyFile);
  await sender.end();
}

/** For each disk, where the point may differ from `base`; null: it cannot build on that. */
function changesFrom(base: Base, { manifest: { vm } }: PointReader, history: PointHistory): Range[][] | null {
  const earlier: PointHistory = base.history;
  const sizes = vm.disks.map(({ sizeMiB }) => sizeMiB);
  const fits =
    base.disks.join('/') === vm.disks.map(({ name }) => name).join('/') &&
    earlier.sizes.every((size, disk) => size <= sizes[disk]!) &&
    earlier.diskDamageAt === history.diskDamageAt &&
    earlier.readFrom === history.readFrom;
  const extents = fits ? extentsBetween(history, earlier, sizes) : null;
  return (
    extents &&
    extents.map((runs) =>
      runs.map(([first, count]) => ({ start: first * mebibyte, length: count * mebibyte })),
    )
  );
}

/** An image stays compressed only while each of its clusters is written once. A chunk without bytes is zeros. */
async function* wholeChunks(
  point: PointReader,
  file: number,
  ranges: readonly Range[],
): AsyncGenerator<[Range, Buffer | null]> {
  const pieces = point.read(file, ranges);
  await using _ = onExitAsync(() => pieces.return(undefined));
  let piece = await pieces.next();
  for (const chunk of ranges.values().flatMap((range) => chunksOf(range, pointChunkBytes))) {
    const end = chunk.start + chunk.length;
    let bytes: Buffer | null = null;
    // Only a piece of zeros is longer than a chunk.
    for (; piece.done !== true && piece.value.start + piece.value.length <= end; piece = await pieces.next())
      piece.value.data?.copy((bytes ??= Buffer.alloc(chunk.length)), piece.value.start - chunk.start);
    yield [chunk, bytes];
  }
}
