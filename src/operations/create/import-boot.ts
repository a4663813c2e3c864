/** How an imported VM boots: its firmware, its UEFI variables, and the media in its CD-ROM drives. */
import { statSync } from 'node:fs';
import { join } from 'node:path';

import type { ImportContext } from '../../import/context.js';
import { type CheckedImage, checkImage, inspectBootDisk } from '../../import/image-check.js';
import { convertImage } from '../../import/qemu-image.js';
import { refuse } from '../../import/refusal.js';
import type { DirectKernel, DiskFile, Firmware, SourceVm } from '../../import/source-vm.js';
import { bounds } from '../../lib/bounds.js';
import { FalconError } from '../../lib/errors.js';
import type { Cdrom } from '../../lib/hardware.js';
import { type Medium, mediumOf } from './new-vm.js';

export interface FittedBoot {
  /** Fields of the `vm` section. */
  readonly vm: { readonly firmware: Firmware } | ({ readonly firmware: 'kernel' } & DirectKernel);
  readonly uefiVariables: Medium | null;
}

/** Sizes of the variable stores of OVMF's 4 MiB and 2 MiB builds. */
export const variableStoreBytes = { current: 528 * 1024, small: 128 * 1024 } as const;

/** `chosen`: by the operator. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function fitBoot(
  source: SourceVm,
  disk: CheckedImage,
  chosen: Firmware | null,
  context: ImportContext,
): Promise<FittedBoot> {
  const { differences } = context;
  const { hasDefaultLoader } = await inspectBootDisk(disk, context);
  if (source.directKernel !== null) {
    if (chosen === null) {
      if (source.uefiVariables !== null)
        differences.lost(
          'nvram',
          'its UEFI variables, as a kernel boots without UEFI',
          'pass --firmware uefi',
        );
      return { vm: fitKernel(source.directKernel, context), uefiVariables: null };
    }
    differences.dropped(`the kernel ${source.directKernel.kernel}: the VM boots from its disk`);
  }
  const { esp, biosCode } = disk.layout;
  const declared = chosen ?? source.firmware;
  const firmware = declared ?? (esp !== null && !biosCode ? 'uefi' : 'bios');
  if (firmware === 'bios') {
    if (source.uefiVariables !== null) differences.lost('nvram', 'its UEFI variables, as it gets a BIOS');
    if (!biosCode) differences.warning(`${disk.label} has no boot code for a BIOS, so the VM may not boot`);
    return { vm: { firmware }, uefiVariables: null };
  }
  if (declared === null) differences.changed(`the VM gets UEFI, because ${disk.label} cannot boot by BIOS`);
  const uefiVariables =
    source.uefiVariables === null ? null : await fitVariables(source.uefiVariables, context);
  if (uefiVariables === null && !hasDefaultLoader)
    differences.warning(
      `UEFI starts without boot entries, and found no \\EFI\\BOOT\\BOOTX64.EFI on ${disk.label}, so the VM may not boot`,
    );
  return { vm: { firmware }, uefiVariables };
}

/** The drives are named `cdrom0` and so on, in their order. Errors: IMAGE_UNUSABLE, INTERRUPTED. */
export async function fitCdroms(
  source: SourceVm,
  context: ImportContext,
): Promise<{ readonly cdroms: Cdrom[]; readonly media: Medium[] }> {
  const { differences } = context;
  const [cdroms, media]: [Cdrom[], Medium[]] = [[], []];
  for (const { name, path } of source.cdroms.slice(bounds.guestCdromsMax)) {
    if (path === null) differences.dropped(`CD-ROM drive ${name}`);
    else differences.lost(name, `CD-ROM drive ${name} and its medium`);
  }
  for (const { name, bus, path } of source.cdroms.slice(0, bounds.guestCdromsMax)) {
    if (bus !== 'sata' && bus !== 'virtio-scsi')
      differences.changed(`CD-ROM drive ${name}: ${bus} becomes SATA`);
    const medium = path !== null && isFile(path) ? await mediumOf({ path, label: path }, context) : null;
    if (medium !== null) media.push(medium);
    else if (path !== null)
      differences.dropped(`the medium in CD-ROM drive ${name}: there is no file ${path}`);
    cdroms.push({
      name: `cdrom${cdroms.length}`,
      bus: bus === 'virtio-scsi' ? bus : 'sata',
      image: medium?.digest ?? null,
    });
  }
  return { cdroms, media };
}

function fitKernel(direct: DirectKernel, { differences }: ImportContext): FittedBoot['vm'] {
  const remedy = 'if its disk has a boot loader, pass --firmware bios or --firmware uefi';
  if (direct.initrd === null)
    refuse(`the domain boots the kernel ${direct.kernel} without an initrd, which Falcon cannot; ${remedy}`);
  const missing = [direct.kernel, direct.initrd].find((path) => !isFile(path));
  if (missing !== undefined)
    refuse(`the domain boots a kernel directly, and ${missing} is missing; ${remedy}`);
  differences.changed("falcon.ip=ADDRESS is added to the kernel's command line");
  return { firmware: 'kernel', ...direct };
}

/** The VM can do without them, so a store that cannot be used is a loss and no error. */
async function fitVariables(file: DiskFile, context: ImportContext): Promise<Medium | null> {
  const { differences, scratch, progress } = context;
  try {
    const image = await checkImage(file, context);
    if (image.bytes !== variableStoreBytes.current && image.bytes !== variableStoreBytes.small)
      refuse(`${file.label} has ${image.bytes} bytes, which fits no OVMF build of the hosts`);
    const path = join(scratch.folder(), 'variables');
    await convertImage(image, { path, bytes: image.bytes }, progress);
    if (image.bytes === variableStoreBytes.small)
      differences.warning("the UEFI variables need OVMF's 2 MiB build, which Debian 13 hosts do not have");
    return await mediumOf({ path, label: file.label }, context);
  } catch (error) {
    if (!(error instanceof FalconError) || error.code !== 'IMAGE_UNUSABLE') throw error;
    differences.lost('nvram', `UEFI variables: ${error.detail}`);
    return null;
  }
}

function isFile(path: string): boolean {
  try {
    const status = statSync(path);
    return status.isFile() && status.size > 0;
  } catch {
    return false;
  }
}
