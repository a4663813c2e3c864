/** A backup that was verified for a restore. */
import { statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { basename, dirname, resolve } from 'node:path';

import type { Advance } from '../../adapters/archive/qcow2-chain.js';
import { Qcow2Disk } from '../../adapters/archive/qcow2-disk.js';
import { backingOf } from '../../adapters/archive/qcow2-layer.js';
import { differingPieces } from '../../adapters/archive/page-delta.js';
import { chunksOf } from '../../adapters/archive/ranges.js';
import type { BackupManifest, BackupPart, ImageFormat } from '../../api/archive/manifest.js';
import { Progress } from '../../lib/progress.js';
import { convertImage } from '../../import/qemu-image.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError, messageOf } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import { onExit } from '../../lib/on-exit.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { checksumFault, type ExpectedFile, sizeFault } from './archive-files.js';
import { markDamaged } from './damage-markers.js';
import { digestsOf, unlessUnreadable } from './digests.js';
import type { OpenedArchive } from './opened-archive.js';
import { unrecordedWarning } from './point-records.js';
import { chainOf, manifestOf, pointOfName } from './points.js';
import { bytesOf } from './prune-plan.js';
import { Work } from './work.js';

export interface Reader {
  /** The backup's first image. */
  readonly file: string;
  readonly opened: OpenedArchive;
  readonly interrupt: Interrupt;
  readonly output: Output;
}

export interface DiskTarget {
  readonly path: string;
  readonly bytes: number;
}

export interface RestoreSource {
  readonly manifest: BackupManifest;
  /** Where to read a part that is no disk; null: it is lost. It may be fetched to `scratch`, which the caller removes. */
  locate(part: BackupPart, scratch: string): string | null | Promise<string>;
  /** As a sparse raw file. Errors: BACKUP_INVALID, IMAGE_UNUSABLE, INTERRUPTED. */
  writeDisk(index: number, target: DiskTarget): Promise<void>;
}

/** Reads all of it. Errors: BACKUP_INVALID, INTERRUPTED. */
export async function verifiedSource(reader: Reader): Promise<RestoreSource> {
  const { file, opened, output } = reader;
  const manifest = manifestOf(file, opened.locate);
  const chains = manifest.files.map((one) => chainOf(file, one, opened.locate));
  const files = chains.flat();
  const advance = stepOf(reader, 'verifying', bytesOf(files));
  const faults = files.flatMap((one) => sizeFaultAt(opened.locate(one.path), one) ?? []);
  if (faults.length > 0) throw new FalconError('BACKUP_INVALID', faults[0]);
  for (const one of files) if (!(await isIntact(reader, one, advance))) faults.push(checksumFault(one));
  if (faults.length > 0) throw new FalconError('BACKUP_INVALID', faults.join('; '));
  for (const [index, { sizeMiB }] of manifest.vm.disks.entries())
    requireChain(reader, chains[index]!, manifest.format, sizeMiB * mebibyte);
  output.out(
    `the backup of ${manifest.cluster} from ${manifest.createdAt} is intact (${files.length + 1} files)`,
  );
  return {
    manifest,
    locate: ({ suffix }) => opened.locate(`${file}${suffix}`),
    writeDisk(index, target) {
      const chain = chains[index]!;
      if (manifest.format === 'raw') return writeRaw(reader, opened.locate(chain[0]!.path)!, target);
      const images = chain.map(({ path }) => ({ open: () => opened.layer(path) }));
      return writeQcow2(reader, new Qcow2Disk(images), target);
    },
  };
}

export function stepOf({ interrupt, output }: Reader, text: string, ofBytes?: number): Advance {
  return new Work(stepProgress(interrupt, output)).step(text, ofBytes);
}

export function sizeFaultAt(source: string | null, file: ExpectedFile): string | null {
  return sizeFault(file, source === null ? null : statSync(source));
}

/** Of a file that has the right size. If it is a point's and damaged, it is marked, which ends its chain. */
export async function isIntact(
  { opened, output }: Reader,
  file: ExpectedFile,
  advance: Advance,
): Promise<boolean> {
  const digests = await unlessUnreadable(digestsOf({ ...file, path: opened.locate(file.path)! }, advance));
  if (digests?.sha256 === file.sha256) return true;
  const isOfPoint = pointOfName(basename(file.path)) !== null;
  if (isOfPoint && !markDamaged([opened.within(file.path)])) output.say(unrecordedWarning(file.path));
  return false;
}

/**
 * Each image must name the backing file that its manifest does. The format is never guessed: a guest decides what its raw
 * disk looks like. Errors: BACKUP_INVALID.
 */
function requireChain(
  { file, opened }: Reader,
  chain: readonly ExpectedFile[],
  format: ImageFormat,
  bytes: number,
): void {
  for (const [depth, image] of chain.entries()) {
    const layer = format === 'raw' ? null : opened.layer(image.path);
    const named = layer && backingOf(opened.locate(image.path));
    const backing = chain[depth + 1]?.path ?? null;
    const hasSize = depth > 0 || (layer ?? image).bytes === bytes;
    if ((named && resolve(dirname(file), named)) === backing && hasSize) continue;
    const kind = backing === null ? 'a self-contained image' : `an overlay of ${backing}`;
    throw new FalconError('BACKUP_INVALID', `${image.path} is not ${kind} of ${bytes} bytes`);
  }
}

/** `salvage`: what cannot be read is zeros. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export function writeRaw(
  { file, output, interrupt }: Reader,
  path: string,
  target: DiskTarget,
  options: { readonly salvage?: boolean } = {},
): Promise<void> {
  return convertImage({ path, label: file, format: 'raw' }, target, new Progress(output, interrupt), options);
}

/** Writes a sparse raw file, fsyncs it, and closes `disk`. Errors: BACKUP_INVALID, IMAGE_UNUSABLE, INTERRUPTED. */
export async function writeQcow2(reader: Reader, disk: Qcow2Disk, target: DiskTarget): Promise<void> {
  const zeros = Buffer.alloc(mebibyte);
  using _ = onExit(() => disk.close());
  try {
    await using handle = await open(target.path, 'w', 0o600);
    await handle.truncate(target.bytes);
    const ranges = await disk.dataRanges([{ start: 0, length: target.bytes }]);
    const total = ranges.reduce((sum, { length }) => sum + length, 0);
    const advance = stepOf(reader, `copying ${reader.file}`, total);
    for (const chunk of ranges.values().flatMap((range) => chunksOf(range, zeros.length))) {
      const pieces = differingPieces(chunk.start, await disk.read(chunk), zeros.subarray(0, chunk.length));
      for (const { start, length, data } of pieces)
        for (let done = 0; data !== null && done < length;)
          done += (await handle.write(data, done, length - done, start + done)).bytesWritten;
      await advance(chunk.length);
    }
    await new Progress(reader.output, reader.interrupt).during(`syncing ${target.path}`, handle.sync());
  } catch (error) {
    if (error instanceof FalconError) throw error;
    throw new FalconError('IMAGE_UNUSABLE', `copying ${reader.file}: ${messageOf(error)}`, { cause: error });
  }
}
