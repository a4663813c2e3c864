/** The UEFI flash and the TPM of a new VM. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { secureUefi, uefi, uefiCodeFor } from '../../adapters/qemu/qemu-arguments.js';
import type { ImportContext } from '../../import/context.js';
import { checkImage } from '../../import/image-check.js';
import { type ImageFile, readExtent } from '../../import/qemu-image.js';
import type { DiskFile, SourceVm } from '../../import/source-vm.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { Hardware } from '../../lib/hardware.js';
import { tpmDiskOf } from '../../lib/tpm-state.js';
import { type Medium, mediumOf } from './new-vm.js';

export interface Flash {
  readonly hardware: Partial<Pick<Hardware, 'uefiVariables' | 'uefiCode' | 'secureBoot'>>;
  readonly media: readonly Medium[];
}

export const noFlash: Flash = { hardware: {}, media: [] };

/** Proxmox VE's volume for it has this size. */
const tpmFileMaxBytes = 4 * mebibyte;

/** Of a UEFI VM with Falcon's own devices. Without Secure Boot and a TPM it runs the hosts' OVMF. Errors: as ownFlash. */
export async function fitFlash(
  source: Pick<SourceVm, 'uefiCode' | 'secureBoot'>,
  { secureBoot, tpm }: { readonly secureBoot: boolean; readonly tpm: boolean },
  variables: Medium | null,
  context: ImportContext,
): Promise<Flash> {
  const isOwn = secureBoot || tpm;
  const uefiCode = isOwn && secureBoot === source.secureBoot && variables !== null ? source.uefiCode : null;
  if (uefiCode !== source.uefiCode)
    context.differences.changed(`firmware ${source.uefiCode} becomes the hosts' OVMF`);
  if (secureBoot && !source.secureBoot && variables !== null)
    context.differences.warning(
      'Secure Boot stays off until keys are enrolled in the imported UEFI variables',
    );
  if (isOwn) return ownFlash({ uefiCode, secureBoot }, variables, context);
  return variables === null ? noFlash : { hardware: { uefiVariables: variables.digest }, media: [variables] };
}

/** The content of the TPM's disk, if the VM gets one; null: a new TPM. Errors: as readTpmImage. */
export async function fitTpm(
  { tpm }: SourceVm,
  wanted: boolean,
  context: ImportContext,
): Promise<(ImageFile | null)[]> {
  if (tpm?.state != null && existsSync(tpm.state.path)) return [await readTpmImage(tpm.state, context)];
  if (tpm !== null)
    context.differences.lost(
      'tpm',
      `${wanted ? 'the keys in ' : ''}the TPM: a disk whose key it holds (BitLocker, Clevis) will ask for its recovery key`,
      "name swtpm's state with --disk-file tpm=FILE",
    );
  return wanted ? [null] : [];
}

/**
 * The VM gets its own copy of the firmware: a TPM measures it, so keys that are sealed on one host would not open on a host with
 * another version. `variables` null: the defaults. Errors: USAGE, IMAGE_UNUSABLE, INTERRUPTED.
 */
export async function ownFlash(
  { uefiCode, secureBoot }: Pick<SourceVm, 'uefiCode' | 'secureBoot'>,
  variables: Medium | null,
  context: ImportContext,
): Promise<Flash> {
  const read = (path: string): Promise<Medium> => {
    if (!existsSync(path))
      throw new FalconError('USAGE', `UEFI needs Debian's package ovmf: there is no ${path}`);
    return mediumOf({ path, label: path }, context);
  };
  const store = variables ?? (await read((secureBoot ? secureUefi : uefi).variables));
  const plain = uefiCodeFor(store.path);
  const debians = secureBoot ? plain.replace(/\.fd$/, '.secboot.fd') : plain;
  const isKept = uefiCode !== null && existsSync(uefiCode);
  if (uefiCode !== null && !isKept)
    context.differences.changed(`firmware ${uefiCode} becomes ${debians}, so a TPM measures another one`);
  const code = await read(isKept ? uefiCode : debians);
  return {
    hardware: { uefiVariables: store.digest, uefiCode: code.digest, ...(secureBoot && { secureBoot }) },
    media: [store, code],
  };
}

/** The content of the TPM's disk. `state`: a file of swtpm. Errors: IMAGE_UNUSABLE. */
export function tpmImageOf(state: Buffer, label: string, { scratch }: ImportContext): ImageFile {
  const path = join(scratch.folder(), 'tpm');
  writeFileSync(path, tpmDiskOf(state, label), { mode: 0o600 });
  return { path, label, format: 'raw' };
}

/** As tpmImageOf, also from a block device or an image. Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function readTpmImage(file: DiskFile, context: ImportContext): Promise<ImageFile> {
  return tpmImageOf(await readStart(file, tpmFileMaxBytes, context), file.label, context);
}

/** The first `bytes` of an image, or all of a shorter one. Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED. */
export async function readStart(file: DiskFile, bytes: number, context: ImportContext): Promise<Buffer> {
  const image = await checkImage(file, context);
  const extent = { offset: 0, bytes: Math.min(bytes, image.bytes) };
  return readExtent(image, extent, context.scratch.folder(), context.progress);
}
