/** Creating a cluster for a new VM, from a cloud image with cloud-init or from an installer's ISO image. */
import { resolve } from 'node:path';

import { newHardware } from '../../api/config/hardware-config.js';
import type { ClusterConfig } from '../../api/config/config.js';
import type { DiskConfig } from '../../api/config/vm-config.js';
import { packSeed, seedFiles, seedMiB } from '../../import/cloud-init-seed.js';
import type { ImportContext } from '../../import/context.js';
import { readImages } from '../../import/inputs.js';
import { checkIso, requireBootable } from '../../import/iso-image.js';
import type { ImageFile } from '../../import/qemu-image.js';
import type { Firmware } from '../../import/source-vm.js';
import { checkUserData } from '../../import/user-data.js';
import { assert } from '../../lib/assert.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { Hardware } from '../../lib/hardware.js';
import { tpmDisk } from '../../lib/tpm-state.js';
import { type CloudInitRequest, reservationText } from './cloud-init.js';
import type { ClusterSpec } from './create.js';
import { fitFlash, type Flash, noFlash } from './firmware.js';
import { fitBoot } from './import-boot.js';
import { checkDisks, defaultMemoryMiB, type VmChoices } from './import.js';
import { makeVm, mediumOf, type VmPlan } from './new-vm.js';
import type { Output } from '../output.js';

export interface CreateParams extends VmChoices {
  readonly source:
    | { readonly kind: 'image'; readonly path: string; readonly cloudInit: CloudInitRequest }
    | { readonly kind: 'iso'; readonly path: string };
  /** The first is the system disk, to which a cloud image grows; none: the image's own size. */
  readonly diskSizesMiB: readonly number[];
  readonly cluster: ClusterSpec;
  /** Only rehearses. */
  readonly check?: boolean;
}

/** Errors: USAGE, IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED, those of makeCluster. */
export async function createVm(directory: string, params: CreateParams, output: Output): Promise<void> {
  const { source } = params;
  const plan = (context: ImportContext): Promise<VmPlan> =>
    source.kind === 'iso'
      ? planInstaller(source.path, params, context)
      : planCloudImage(source.path, source.cloudInit, params, context);
  const review = { check: params.check ?? false, consent: null };
  const { vm } = await makeVm(directory, params.cluster, plan, output, { review });
  if (review.check) return;
  if (source.kind === 'iso') output.out('after falcon up, run the installer with falcon console --vnc');
  else if (source.cloudInit.network.kind === 'dhcp') output.out(reservationText(vm));
}

async function planCloudImage(
  path: string,
  { userData, ...settings }: CloudInitRequest,
  params: CreateParams,
  context: ImportContext,
): Promise<VmPlan> {
  if (userData !== null) await checkUserData(userData, settings.sshKeys, context);
  const cloudInit = { ...settings, userData: userData?.bytes ?? null };
  const source = await readImages([path], null, context);
  const [image, ...others] = await checkDisks(source, false, context);
  if (image === undefined || others.length > 0)
    throw new FalconError('USAGE', `${path} has several disks; use falcon import`);
  const { vm: boot } = await fitBoot(source, image, params.firmware, context);
  const imageMiB = Math.ceil(image.bytes / mebibyte);
  const [systemMiB = imageMiB, ...dataMiB] = params.diskSizesMiB;
  if (systemMiB < imageMiB)
    throw new FalconError('USAGE', `--disk is ${systemMiB} MiB, and the disk in ${path} has ${imageMiB} MiB`);
  const seed = { name: 'seed', sizeMiB: seedMiB, bus: busOf(params) };
  const disks = [...disksOf([systemMiB, ...dataMiB], params), seed];
  const contents = async ({ cluster, vm }: ClusterConfig): Promise<(ImageFile | null)[]> => {
    assert(vm.kind === 'qemu', 'the plan describes a QEMU VM');
    const target = { instanceId: cluster, mac: vm.mac, address: vm.address, prefix: vm.prefix };
    return [image, ...dataMiB.map(() => null), await packSeed(seedFiles(cloudInit, target), context)];
  };
  const firmware = boot.firmware === 'uefi' ? 'uefi' : 'bios';
  const { hardware, media } = await newFlash(firmware, params, context);
  const vm = vmSection(params, firmware, disks, { ...hardware, bootOrder: ['disk0'] });
  return { vm, contents, images: [image], media, importedCpu: null };
}

async function planInstaller(path: string, params: CreateParams, context: ImportContext): Promise<VmPlan> {
  if (params.diskSizesMiB.length === 0)
    throw new FalconError('USAGE', '--iso needs --disk SIZE: the disk to install on');
  const iso = checkIso({ path: resolve(path), label: path });
  const needsUefi = params.firmware === null && iso.firmwares.join() === 'uefi';
  if (needsUefi) context.differences.changed(`the VM gets UEFI, because ${path} cannot boot by BIOS`);
  const firmware = params.firmware ?? (needsUefi ? 'uefi' : 'bios');
  requireBootable(iso, firmware);
  const medium = await mediumOf(iso, context);
  const { hardware, media } = await newFlash(firmware, params, context);
  // The firmware skips the empty disk, so the installer boots only until there is a system.
  const vm = vmSection(params, firmware, disksOf(params.diskSizesMiB, params), {
    ...hardware,
    cdroms: [{ name: 'cdrom0', bus: 'sata', image: medium.digest }],
    bootOrder: ['disk0', 'cdrom0'],
  });
  return { vm, contents: () => Promise.resolve([]), media: [medium, ...media], importedCpu: null };
}

async function newFlash(firmware: Firmware, choices: VmChoices, context: ImportContext): Promise<Flash> {
  return firmware === 'uefi'
    ? fitFlash({ uefiCode: null, secureBoot: false }, choices, null, context)
    : noFlash;
}

function busOf({ diskBus }: VmChoices): DiskConfig['bus'] {
  return diskBus ?? 'virtio-blk';
}

function disksOf(sizesMiB: readonly number[], choices: VmChoices): DiskConfig[] {
  return sizesMiB.map((sizeMiB, index) => ({ name: `disk${index}`, sizeMiB, bus: busOf(choices) }));
}

function vmSection(
  choices: VmChoices,
  firmware: Firmware,
  disks: readonly DiskConfig[],
  drives: Partial<Hardware>,
): object {
  const { machine, nicModel, mac } = choices;
  return {
    kind: 'qemu',
    ...choices.vm,
    firmware,
    memoryMiB: choices.memoryMiB ?? defaultMemoryMiB,
    cpus: choices.cpus ?? 1,
    onPoweroff: 'stop',
    disks: choices.tpm ? [...disks, tpmDisk] : disks,
    // The guest may add addresses of its own, and has none while it asks for a lease.
    moreAddresses: null,
    ...(mac !== null && { mac }),
    hardware: newHardware(firmware, {
      cdroms: [{ name: 'cdrom0', bus: 'sata', image: null }],
      ...drives,
      ...(machine !== null && { machine }),
      ...(nicModel !== null && { nicModels: [nicModel] }),
    }),
  };
}
