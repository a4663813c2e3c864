/** Checks a disk image before anything is copied: that it is complete, reads no foreign file, and is for x86. */
import { statSync } from 'node:fs';

import { bounds } from '../lib/bounds.js';
import { imageFormats } from '../lib/file-kinds.js';
import { quoted } from '../lib/shell.js';
import type { ImportContext } from './context.js';
import { identify, plainImage, type PlainImage, realPath } from './inputs.js';
import { type DiskLayout, espScanBytes, layoutBytes, loaderArchitectures, readLayout } from './partitions.js';
import {
  checkLength,
  checkMetadata,
  type ImageFile,
  imageInfo,
  type ImageInfo,
  namedFiles,
  readExtent,
} from './qemu-image.js';
import { refuse } from './refusal.js';
import type { DiskFile } from './source-vm.js';

export interface CheckedImage extends ImageFile {
  /** Of the disk, as a guest sees it. */
  readonly bytes: number;
  readonly layout: DiskLayout;
}

/** One image of a backing chain. */
interface Layer {
  readonly image: ImageFile;
  readonly info: ImageInfo;
}

/** Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function checkImage(file: DiskFile, context: ImportContext): Promise<CheckedImage> {
  // The checks open backing files, so the chain is known to be the operator's first.
  const chain = await readChain(await plainImage(file, context), context);
  for (const layer of chain) {
    await checkLayer(layer, context);
    if (file.isBlank) continue;
    for (const name of [layer.image.label, ...namedFiles(layer.image, layer.info)])
      context.differences.read(name);
  }
  const { image, info } = chain[0]!;
  const { bytes, snapshots } = info;
  if (bytes === 0) refuse(`${image.label} holds a disk of 0 bytes`);
  if (snapshots > 0) context.differences.dropped(`the internal snapshots of ${image.label}`);
  const head = { offset: 0, bytes: Math.min(bytes, layoutBytes) };
  const layout = readLayout(await readExtent(image, head, context.scratch.folder(), context.progress));
  return { ...image, bytes, layout };
}

/** A raw image has no metadata, so only its partition table can reveal a cut. null: it does not. */
export function cutInPartitions({ label, format, bytes, layout }: CheckedImage): string | null {
  if (format !== 'raw' || layout.end <= bytes) return null;
  return `${label} seems incomplete: it has ${bytes} bytes, and its partitions end at byte ${layout.end}`;
}

/**
 * Finds out whether UEFI can boot the disk without a boot entry. An image that names no architecture passes for x86.
 * Errors: IMAGE_UNUSABLE for another architecture, INTERRUPTED.
 */
export async function inspectBootDisk(
  image: CheckedImage,
  { scratch, progress }: ImportContext,
): Promise<{ readonly hasDefaultLoader: boolean }> {
  const { esp, architectures } = image.layout;
  const bytes = esp === null ? 0 : Math.min(esp.bytes, image.bytes - esp.offset, espScanBytes);
  const loaders =
    esp !== null && bytes > 0
      ? loaderArchitectures(await readExtent(image, { ...esp, bytes }, scratch.folder(), progress))
      : [];
  const found = [...architectures, ...loaders];
  if (found.length > 0 && !found.includes('x86'))
    refuse(`${image.label} holds a system for ${found[0]}, and Falcon runs x86 guests only`);
  return { hasDefaultLoader: loaders.includes('x86') };
}

/** The image and its backing files, each linked to the next. */
async function readChain(top: PlainImage, { progress }: ImportContext): Promise<Layer[]> {
  const supplied = new Set(top.companions.map(realPath));
  const chain: Layer[] = [];
  for (let image: ImageFile | null = top; image !== null;) {
    if (chain.length > bounds.importBackingFilesMax)
      refuse(`${top.label} has more than ${bounds.importBackingFilesMax} backing files`);
    const info = await imageInfo(image, progress);
    if (info.bytes > bounds.importDiskMaxBytes) refuse(`${image.label} is larger than the largest disk`);
    const foreign = namedFiles(image, info).find((path) => !supplied.has(realPath(path)));
    if (foreign !== undefined) {
      const role = foreign === info.backing?.path ? 'has the backing file' : 'keeps its data in';
      const merge = `qemu-img convert -O qcow2 ${quoted(top.label)} merged.qcow2`;
      refuse(
        `${image.label} ${role} ${foreign}, which you did not name. If you trust it, add it as a further IMAGE, or merge them: ${merge}`,
      );
    }
    chain.push({ image, info });
    image = backingOf(image, info);
  }
  return chain.reduceRight<Layer[]>((below, { image, info }) => {
    const backing = below[0]?.image;
    return [{ image: backing === undefined ? image : { ...image, backing }, info }, ...below];
  }, []);
}

function backingOf({ label }: ImageFile, { backing }: ImageInfo): ImageFile | null {
  if (backing === null) return null;
  const file = { path: backing.path, label: backing.path };
  const found = identify(file);
  const probed = found.kind === 'image' ? found.format : 'raw';
  const format = imageFormats.find((one) => one === (backing.format ?? probed));
  if (format === undefined) refuse(`${label} has a backing file of the unsupported format ${backing.format}`);
  return { ...file, format };
}

async function checkLayer({ image, info }: Layer, { progress }: ImportContext): Promise<void> {
  if (image.format === 'raw') return;
  await checkMetadata(image, progress);
  await checkLength(image, info, progress);
  // A flat extent has no metadata, and its cut part would be mapped as a hole.
  for (const { path, bytes } of image.format === 'vmdk' ? info.extents : []) {
    const [file, found] = [statSync(path), identify({ path, label: path })];
    const isSparse = found.kind === 'image' && found.format === 'vmdk';
    if (!isSparse && file.isFile() && file.size < bytes)
      refuse(`${path} is incomplete: it has ${file.size} of ${bytes} bytes`);
  }
}
