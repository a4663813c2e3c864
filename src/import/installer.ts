/** Checks an ISO image from which a system is to be installed. */
import { isBootableIso } from '../lib/file-kinds.js';
import type { ImportContext } from './context.js';
import { checkImage, inspectBootDisk } from './image-check.js';
import { identify } from './inputs.js';
import { readExtent } from './qemu-image.js';
import { refuse } from './refusal.js';
import type { NamedFile } from './unpack.js';

const isoSectorBytes = 2048;

/** ISO 9660 puts its primary volume descriptor into sector 16, and another descriptor follows. */
const descriptors = { offset: 16 * isoSectorBytes, bytes: 2 * isoSectorBytes };

/** Errors: IMAGE_UNUSABLE if it is not a complete, bootable ISO image for x86; INTERRUPTED. */
export async function checkInstaller(file: NamedFile, context: ImportContext): Promise<void> {
  const { label } = file;
  const found = identify(file);
  if (found.kind === 'other') refuse(`${label} is not an ISO image: it is ${found.what}`);
  if (found.kind === 'compressed' || found.kind === 'archive')
    refuse(`${label} is packed with ${found.format}; unpack it first`);
  if (found.kind !== 'iso') refuse(`${label} is not an ISO image; a disk image goes in place of --iso`);
  const image = await checkImage({ ...file, format: 'raw', companions: [] }, context);
  if (image.bytes < descriptors.offset + descriptors.bytes) refuse(`${label} is incomplete`);
  const sectors = await readExtent(image, descriptors, context.scratch.folder(), context.progress);
  if (!isBootableIso(file.path)) refuse(`${label} is not bootable`);
  const bytes = sectors.readUInt32LE(80) * isoSectorBytes;
  if (image.bytes < bytes) refuse(`${label} is incomplete: it has ${image.bytes} of ${bytes} bytes`);
  await inspectBootDisk(image, context);
}
