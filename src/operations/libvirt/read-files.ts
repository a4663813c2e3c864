/** Reads the files that a plan of `falcon protect` names. With a reboot the domain is off by now; otherwise its disks follow later. */
import { readFileSync } from 'node:fs';

import type { ImportContext } from '../../import/context.js';
import { Differences } from '../../import/differences.js';
import { checkImage } from '../../import/image-check.js';
import type { ImageFile } from '../../import/qemu-image.js';
import { refuse } from '../../import/refusal.js';
import { mebibyte } from '../../lib/disks.js';
import { noFlash, ownFlash, tpmImageOf } from '../create/firmware.js';
import { foreignVm } from '../create/foreign-vm.js';
import { fitCdroms } from '../create/import-boot.js';
import { mediumWith, type VmPlan } from '../create/new-vm.js';
import type { ProtectPlan } from './plan.js';

/** Errors: IMAGE_UNUSABLE, DISK_FAILED, USAGE, INTERRUPTED. */
export async function readFiles(plan: ProtectPlan, given: ImportContext): Promise<VmPlan> {
  const { source, machine, disks, tpmFile } = plan;
  // The plan has listed the differences.
  const context = { ...given, differences: new Differences() };
  const { cdroms, media } = await fitCdroms(source, context);
  const definition = await mediumWith(plan.definition, "the domain's XML", context);
  const store = plan.flash?.variables ?? null;
  const variables =
    store === null ? null : await mediumWith(readFileSync(store), 'the UEFI variables', context);
  const flash = plan.flash === null ? noFlash : await ownFlash(plan.flash, variables, context);
  const images: (ImageFile | null)[] = [];
  for (const { from, sizeMiB, label } of disks) {
    const image = 'node' in from ? null : await checkImage(from, context);
    if (image !== null && image.bytes > sizeMiB * mebibyte)
      refuse(`${label} has grown; run the command again`);
    images.push(image);
  }
  if (tpmFile !== null) images.push(tpmImageOf(readFileSync(tpmFile), "the TPM's state", context));
  const sizesMiB = disks.map(({ sizeMiB }) => sizeMiB);
  const { kernel, initrd } = source.directKernel ?? {};
  return {
    vm: { ...foreignVm(source, machine, sizesMiB, { cdroms, ...flash.hardware }), ...plan.vm },
    contents: () => Promise.resolve(images),
    media: [...media, ...flash.media, definition],
    importedCpu: null,
    ...(kernel != null && initrd != null && { bootFiles: { kernel, initrd } }),
  };
}
