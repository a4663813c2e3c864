/** A backup that was verified for a restore. */
import { rmSync, statSync } from 'node:fs';
import { basename, dirname, resolve } from 'node:path';

import { mergeLayers } from '../../adapters/snapshot/qcow2-chain.js';
import type { Advance } from '../../adapters/snapshot/qcow2-chain.js';
import { withLayers } from '../../adapters/snapshot/qcow2-layer.js';
import type { BackupManifest, BackupPart, ImageFormat } from '../../api/archive/manifest.js';
import { Progress } from '../../import/progress.js';
import { convertImage, imageInfo } from '../../import/qemu-image.js';
import type { ImageFile } from '../../import/qemu-image.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { Interrupt } from '../../lib/interrupt.js';
import type { Output } from '../output.js';
import { stepProgress } from '../progress.js';
import { checksumFault, sizeFault } from './archive-files.js';
import type { ExpectedFile } from './archive-files.js';
import { markDamaged } from './damage-markers.js';
import { digestsOf, unlessUnreadable } from './digests.js';
import type { OpenedArchive } from './opened-archive.js';
import { unrecordedWarning } from './point-records.js';
import { backingOf, chainOf, manifestOf, pointOfName } from './points.js';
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
  /** As a sparse raw file. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
  writeDisk(index: number, target: DiskTarget): Promise<void>;
}

/** Reads all of it. Errors: BACKUP_INVALID, IMAGE_UNUSABLE, INTERRUPTED. */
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
  const disks: ImageFile[][] = [];
  for (const [index, { sizeMiB }] of manifest.vm.disks.entries())
    disks.push(await checkedImages(reader, chains[index]!, manifest.format, sizeMiB * mebibyte));
  output.out(
    `the backup of ${manifest.cluster} from ${manifest.createdAt} is intact (${files.length + 1} files)`,
  );
  return {
    manifest,
    locate: ({ suffix }) => opened.locate(`${file}${suffix}`),
    writeDisk: (index, target) => writeChain(reader, disks[index]!, target),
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
 * With the backing files that the manifests name; no image may name another. The format is never guessed: a guest decides
 * what its raw disk looks like. Errors: BACKUP_INVALID, IMAGE_UNUSABLE.
 */
async function checkedImages(
  { file, opened, output, interrupt }: Reader,
  chain: readonly ExpectedFile[],
  format: ImageFormat,
  bytes: number,
): Promise<ImageFile[]> {
  const images = chain.map(({ path }) => opened.image(path, format));
  const info = await imageInfo(images[0]!, new Progress(output, interrupt));
  for (const [depth, { path }] of chain.entries()) {
    const named = format === 'raw' ? null : backingOf(opened.locate(path));
    const backing = chain[depth + 1]?.path ?? null;
    if ((named && resolve(dirname(file), named)) === backing && info.bytes === bytes) continue;
    const kind = backing === null ? 'a self-contained image' : `an overlay of ${backing}`;
    throw new FalconError('BACKUP_INVALID', `${path} is not ${kind} of ${bytes} bytes`);
  }
  return images;
}

/** Earlier releases made chains that are too long for qemu-img. Their overlays are first merged, beside the target. */
async function writeChain(reader: Reader, images: readonly ImageFile[], target: DiskTarget): Promise<void> {
  const progress = new Progress(reader.output, reader.interrupt);
  if (images.length <= bounds.backupChainMax)
    return convertImage(
      images.reduceRight((backing, image) => ({ ...image, backing })),
      target,
      progress,
    );
  const [backing, path] = [images.at(-1)!, `${target.path}.merged`];
  const overlays = images.slice(0, -1).map(({ label }) => reader.opened.locate(label)!);
  try {
    await withLayers(overlays, (layers) => {
      const layout = {
        bytes: target.bytes,
        clusterBytes: layers[0]!.clusterBytes,
        backing: '',
      };
      return mergeLayers(layers, path, layout, stepOf(reader, `merging ${layers.length} overlays`));
    });
    await convertImage({ path, label: images[0]!.label, format: 'qcow2', backing }, target, progress);
  } finally {
    rmSync(path, { force: true });
  }
}
