/** Creating a cluster for an existing VM, from disk images, an OVA or a libvirt domain. */
import { existsSync } from 'node:fs';

import { newHardware } from '../../api/config/hardware-config.js';
import type { ImportContext } from '../../import/context.js';
import { type CheckedImage, checkImage, cutInPartitions } from '../../import/image-check.js';
import { readImages } from '../../import/inputs.js';
import type { DiskOverrides } from '../../import/libvirt-disks.js';
import { readDomain } from '../../import/libvirt.js';
import { refuse } from '../../import/refusal.js';
import type { Firmware, SourceVm } from '../../import/source-vm.js';
import { readXml } from '../../import/xml.js';
import { bounds } from '../../lib/bounds.js';
import { mebibyte } from '../../lib/disks.js';
import { FalconError } from '../../lib/errors.js';
import type { ImageFormat } from '../../lib/file-kinds.js';
import { tpmDisk } from '../../lib/tpm-state.js';
import type { ClusterSpec } from './create.js';
import { fitFlash, fitTpm, noFlash } from './firmware.js';
import { fitBoot, fitCdroms } from './import-boot.js';
import { type DeviceChoices, fitDisk, fitMachine, fitNics } from './import-devices.js';
import { makeVm, type VmPlan } from './new-vm.js';
import type { Review } from './review.js';
import type { Output } from '../output.js';

/** What the operator asks of a new or imported VM. null: the source's value, or a default. */
export interface VmChoices extends DeviceChoices {
  readonly memoryMiB: number | null;
  readonly cpus: number | null;
  readonly firmware: Firmware | null;
  /** These two add to what the source has. Secure Boot comes with `uefi` and `q35`. */
  readonly secureBoot: boolean;
  readonly tpm: boolean;
  /** Further fields of the configuration's `vm` section. */
  readonly vm: { readonly ready: string | null };
}

export interface ImportParams extends VmChoices {
  /** Exactly one of these: disk images with the boot disk first, or the path of a libvirt domain's XML. */
  readonly images: readonly string[];
  readonly libvirt: string | null;
  /** Of all `images`; null: their content decides. */
  readonly format: ImageFormat | null;
  readonly diskFiles: DiskOverrides;
  readonly cluster: ClusterSpec;
  readonly review: Review;
}

export const defaultMemoryMiB = 1024;

/** Leaves the images unchanged. Errors: USAGE, IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED, those of makeCluster. */
export async function importVm(directory: string, params: ImportParams, output: Output): Promise<void> {
  const { images, libvirt } = params;
  if ((images.length === 0) === (libvirt === null))
    throw new FalconError('USAGE', 'either IMAGE or --libvirt FILE is needed (falcon import --help)');
  if (libvirt === null && params.diskFiles.size > 0)
    throw new FalconError('USAGE', '--disk-file needs --libvirt');
  if (libvirt !== null && params.format !== null)
    throw new FalconError('USAGE', '--format is for IMAGE; a domain declares the formats of its disks');
  const plan = async (context: ImportContext): Promise<VmPlan> => {
    const source = await readSource(params, context);
    const declared = libvirt !== null || params.format !== null;
    const planned = await planVm(source, await checkDisks(source, declared, context), params, context);
    const direct = params.firmware === null ? source.directKernel : null;
    if (direct !== null)
      context.differences.warning(
        `every host needs ${direct.kernel} and ${direct.initrd}; they are not copied`,
      );
    return planned;
  };
  await makeVm(directory, params.cluster, plan, output, { review: params.review });
}

async function readSource(params: ImportParams, context: ImportContext): Promise<SourceVm> {
  const { images, libvirt: path } = params;
  if (path !== null)
    return readDomain(
      readXml({ path, label: path }, 'a libvirt domain'),
      params.diskFiles,
      context.differences,
    );
  // `falcon backup` of earlier releases wrote further disks to FILE.1, FILE.2 and so on.
  const next = `${images[0]}.${images.length}`;
  if (!images.includes(next) && existsSync(next))
    context.differences.warning(`${next} was not imported; if it is a further disk, name it too`);
  return readImages(images, params.format, context);
}

/**
 * `declared`: the operator or a domain vouches that these are disks, and a member of a RAID may show the whole array's
 * partitions. Errors: IMAGE_UNUSABLE, DISK_FAILED, INTERRUPTED.
 */
export async function checkDisks(
  { disks }: SourceVm,
  declared: boolean,
  context: ImportContext,
): Promise<CheckedImage[]> {
  if (disks.length > bounds.guestDisksMax)
    refuse(`there are ${disks.length} disks, and a VM can have ${bounds.guestDisksMax}`);
  const images: CheckedImage[] = [];
  for (const { file } of disks) {
    const image = await checkImage(file, context);
    const cut = cutInPartitions(image);
    if (cut !== null && !declared) refuse(`${cut}; falcon import --format raw takes it anyway`);
    if (cut !== null) context.differences.warning(cut);
    images.push(image);
  }
  return images;
}

async function planVm(
  source: SourceVm,
  images: readonly CheckedImage[],
  choices: VmChoices,
  context: ImportContext,
): Promise<VmPlan> {
  const { differences } = context;
  const diskNames = source.disks.map(({ name }) => name);
  const bootIndex = source.bootOrder.map((name) => diskNames.indexOf(name)).find((index) => index >= 0) ?? 0;
  const boot = await fitBoot(source, images[bootIndex]!, choices.firmware, context);
  const disks = source.disks.map((disk, index) => {
    const { bytes, label } = images[index]!;
    const sizeMiB = Math.ceil(bytes / mebibyte);
    if (bytes % mebibyte !== 0) differences.changed(`${label} grows from ${bytes} bytes to ${sizeMiB} MiB`);
    return { name: `disk${index}`, sizeMiB, ...fitDisk(disk, choices, differences) };
  });
  const { cdroms, media } = await fitCdroms(source, context);
  const drives = new Map([
    ...disks.map(({ name }, index) => [diskNames[index], name] as const),
    ...cdroms.map(({ name }, index) => [source.cdroms[index]?.name, name] as const),
  ]);
  const machine = fitMachine(source, choices, differences);
  const { mac, moreCards, ...nics } = fitNics(source, machine, choices, differences);
  if (source.guestAgent && choices.vm.ready !== 'agent')
    differences.dropped("the guest agent's channel (--ready agent keeps it)");
  const tpm = await fitTpm(source, choices.tpm, context);
  const isUefi = boot.vm.firmware === 'uefi';
  const secureBoot = (source.secureBoot || choices.secureBoot) && isUefi && machine === 'q35';
  if (source.secureBoot && !secureBoot) differences.dropped('Secure Boot, which needs UEFI and q35');
  const flash = isUefi
    ? await fitFlash(source, { secureBoot, tpm: tpm.length > 0 }, boot.uefiVariables, context)
    : noFlash;
  const hardware = newHardware('bios', {
    machine,
    ...nics,
    ...(source.uuid === null ? {} : { uuid: source.uuid }),
    rtc: source.rtc,
    cdroms,
    bootOrder: source.bootOrder.flatMap((name) => drives.get(name) ?? []),
    ...flash.hardware,
  });
  const vm = {
    kind: 'qemu',
    ...choices.vm,
    ...boot.vm,
    memoryMiB: choices.memoryMiB ?? source.memoryMiB ?? defaultMemoryMiB,
    cpus: choices.cpus ?? source.cpus ?? 1,
    onPoweroff: source.onPoweroff,
    watchdog: source.watchdog,
    disks: [...disks, ...tpm.map(() => tpmDisk)],
    // The guest configures its own network.
    moreAddresses: null,
    ...(mac === null ? {} : { mac }),
    moreCards,
    ...(source.mtu === null ? {} : { mtu: source.mtu }),
    hardware,
  };
  return {
    vm,
    contents: () => Promise.resolve([...images, ...tpm]),
    images,
    media: [...media, ...flash.media],
    importedCpu: source.cpuModel,
  };
}
