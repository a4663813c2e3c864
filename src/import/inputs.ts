/** From the files that the operator names to plain disk images: unpacks them, and refuses what is not a disk. */
import { realpathSync, rmSync, statSync } from 'node:fs';
import { basename, resolve } from 'node:path';

import { bounds } from '../lib/bounds.js';
import { asFalconError, FalconError, messageOf } from '../lib/errors.js';
import { type FileKind, identifyFile, type ImageFormat } from '../lib/file-kinds.js';
import { quoted } from '../lib/shell.js';
import type { ImportContext } from './context.js';
import { dropFile, readOvf } from './ovf.js';
import { imageInfo, namedFiles } from './qemu-image.js';
import { refuse } from './refusal.js';
import { type DiskFile, type SourceVm, vmOfImages } from './source-vm.js';
import { decompress, extract, type NamedFile } from './unpack.js';

export type PlainImage = DiskFile & { readonly format: ImageFormat };

type Unwrapped = { readonly image: PlainImage } | { readonly ovf: NamedFile };

/**
 * A VM from image files, or from one OVA or OVF. A file that is a backing file or an extent of another is a part of that disk.
 * `format`: of all images; null: each one's content decides. Errors: IMAGE_UNUSABLE, USAGE, DISK_FAILED, INTERRUPTED.
 */
export async function readImages(
  paths: readonly string[],
  format: ImageFormat | null,
  context: ImportContext,
): Promise<SourceVm> {
  const companions = paths.map((path) => resolve(path));
  const given = paths.map((label) => ({ path: resolve(label), label, format, companions }));
  for (const file of given) identify(file);
  if (new Set(companions.map(realPath)).size < paths.length)
    throw new FalconError('USAGE', 'the same image is named twice');
  const images: PlainImage[] = [];
  for (const file of await withoutParts(given, context)) {
    const found = await unwrap(file, context, 0);
    if ('image' in found) images.push(found.image);
    else if (paths.length === 1) return readPackage(found.ovf, context);
    else throw new FalconError('USAGE', `${file.label} describes a whole VM, so it must be the only IMAGE`);
  }
  if (images.length === 0) refuse('the images name each other as backing files');
  return vmOfImages(images);
}

/** Unpacks the file if it is packed. Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function plainImage(file: DiskFile, context: ImportContext): Promise<PlainImage> {
  const found = await unwrap(file, context, 0);
  return 'image' in found ? found.image : refuse(`${file.label} is an OVF package, not a disk image`);
}

/** Errors: IMAGE_UNUSABLE, also for a folder or a pipe. */
export function identify({ path, label }: NamedFile): FileKind {
  let kind: FileKind | null;
  try {
    const status = statSync(path);
    kind = status.isFile() || status.isBlockDevice() ? identifyFile(path) : null;
  } catch (error) {
    refuse(`${label} cannot be read: ${messageOf(error)}`, error);
  }
  return kind ?? refuse(`${label} is not a file or a block device`);
}

/** Without symbolic links; a name that does not exist stays as it is. */
export function realPath(path: string): string {
  try {
    return realpathSync(path);
  } catch {
    return path;
  }
}

async function readPackage(descriptor: NamedFile, context: ImportContext): Promise<SourceVm> {
  const { vm, unclaimed } = await readOvf(descriptor, context);
  if (unclaimed.length === 0) return vm;
  for (const file of await withoutParts([...vm.disks.map(({ file }) => file), ...unclaimed], context))
    if (unclaimed.includes(file)) dropFile(file, vm, context.differences);
  return vm;
}

async function unwrap(file: DiskFile, context: ImportContext, layers: number): Promise<Unwrapped> {
  const found = identify(file);
  const { label } = file;
  if (found.kind === 'image' || file.format !== null) {
    const format = file.format ?? (found.kind === 'image' ? found.format : 'raw');
    if (found.kind === 'image' && found.format !== format)
      context.differences.warning(
        `${label} is read as ${format}, as declared, but it looks like ${found.format}`,
      );
    return { image: { ...file, format } };
  }
  if (found.kind === 'ovf') return { ovf: file };
  if (found.kind !== 'compressed' && found.kind !== 'archive') refuse(`${label} is ${notADisk(found, file)}`);
  if (layers >= bounds.importLayersMax)
    refuse(`${label} is packed more than ${bounds.importLayersMax} times`);
  const folder = context.scratch.folder();
  const content =
    found.kind === 'compressed'
      ? { ...file, ...(await decompress(file, found.format, folder, context.progress)) }
      : await mainMember(file, await extract(file, found.format, folder, context.progress), context);
  // Only files in the scratch folder are inside another.
  if (layers > 0) rmSync(file.path);
  return unwrap(content, context, layers + 1);
}

function notADisk(found: FileKind, { label }: NamedFile): string {
  if (found.kind === 'other') return `not a disk image: it is ${found.what}`;
  if (found.kind === 'domain') return `a libvirt domain; import it with --libvirt ${quoted(label)}`;
  return `an ISO image; install from it with falcon create DIR --iso FILE, or pass --format raw if it is a disk`;
}

/** The OVF descriptor of an archive, or its one disk. */
async function mainMember(
  archive: NamedFile,
  members: readonly NamedFile[],
  context: ImportContext,
): Promise<DiskFile> {
  const companions = members.map(({ path }) => path);
  const files = members.map((member) => ({ ...member, format: null, companions }));
  const descriptors = files.filter((file) => identify(file).kind === 'ovf');
  const roots = descriptors.length > 0 ? descriptors : await withoutParts(files, context);
  const candidates = roots.filter((file) => !['other', 'domain'].includes(identify(file).kind));
  const [main] = candidates;
  if (main === undefined) refuse(`${archive.label} holds no disk image`);
  if (candidates.length > 1) {
    const names = candidates.map(({ path }) => basename(path)).join(', ');
    refuse(`${archive.label} holds several images (${names}); unpack it and name them, the boot disk first`);
  }
  for (const { label } of roots.filter((file) => file !== main))
    context.differences.dropped(`${label}, which is not a disk image`);
  return main;
}

/** Leaves out the files that others among them use as backing files or extents. */
async function withoutParts(files: readonly DiskFile[], { progress }: ImportContext): Promise<DiskFile[]> {
  const parts = new Set<string>();
  for (const file of files.length > 1 ? files : []) {
    const found = identify(file);
    const format = file.format ?? (found.kind === 'image' ? found.format : 'raw');
    if (format === 'raw') continue;
    const image = { ...file, format };
    try {
      for (const path of namedFiles(image, await imageInfo(image, progress))) parts.add(realPath(path));
    } catch (error) {
      // An extent cannot be read on its own. A file that is not one is read again, and refused then.
      if (asFalconError(error).code !== 'IMAGE_UNUSABLE') throw error;
    }
  }
  return files.filter(({ path }) => !parts.has(realPath(path)));
}
